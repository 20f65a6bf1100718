# shellcheck shell=bash disable=SC2016,SC2154
# The steps of `.ci/run` that compile.

clippy() {
    cargo clippy --version >/dev/null || rustup component add clippy
    echo "+ cargo clippy $*"
    cargo clippy --quiet --locked "$@" -- -D warnings </dev/null
}

# `--all-targets` lacks those with `test = false`.
lints() {
    clippy --workspace --all-features --all-targets
    clippy --workspace --all-features --test '*'
}

documentation() {
    RUSTDOCFLAGS=-Dwarnings cargo doc --quiet --locked --workspace --no-deps --all-features --document-private-items
}

no_features() {
    # Without kube and tonic a second time. The command with each store alone checks these two.
    # The tests of Redis would turn on the features of its clients.
    clippy --workspace --all-targets --no-default-features --exclude={lock-kubernetes,lock-etcd,redis-tests}
    RUSTDOCFLAGS=-Dwarnings cargo doc --quiet --locked --package fencelock --no-deps --no-default-features
}

# The features of fencelock turn on those of the other libraries. The same feature of all stores is
# checked at once, so that fewer builds of tokio and the clients are needed than with cargo-hack. `s3`
# stands for the three clouds, and lock-kubernetes has no other feature than its client.
each_feature() {
    local some=(--package fencelock --no-default-features) stores features
    # Only this run has the command, because it turns on `calendar` and `tracing`.
    clippy "${some[@]}" --package lock-cli --package lock-testkit
    stores=$(query 'stores | .feature')
    features=$(query 'crate("fencelock").features | keys - ["default", "azure", "gcs", "kubernetes-client"]
        | group_by(sub($stores | split("\n") | join("|"); "store"))[] | join(",")' --arg stores "$stores")
    for features in $features; do
        clippy "${some[@]}" --features "$features"
    done
    # The command with each store alone.
    for features in $stores; do
        clippy --package lock-cli --no-default-features --features "fencelock/$features"
    done
    # The examples as the README runs them.
    clippy --package fencelock --features redis --examples
}

# Only an optimized build exceeds the compiler's recursion limit if futures are nested too deeply.
optimized() { cargo build --quiet --locked --release --package fencelock --features files,fred,memory,postgres,redis; }

# rustdoc does not check the links in pages that it inlines from other crates.
links() {
    local features page link file anchor dead=0 pages=$CARGO_TARGET_DIR/doc
    for features in --all-features --features=postgres; do
        rm -rf "$pages"
        RUSTDOCFLAGS=-Dwarnings cargo doc --quiet --locked --no-deps --package fencelock "$features"
        # Blanket implementations have the documentation of foreign crates.
        find "$pages/fencelock" -name '*.html' -exec sed -zi 's/id="blanket-implementations-list".*//' {} +
        # An unresolved link stays in its brackets.
        grep -roP '<a [^>]*href="\K(?!https?:)[^"]+|\[<code>[^<]*</code>\]|\]\[[a-zA-Z][\w:-]+\]' "$pages/fencelock" |
            sort -u >"$work/links"
        while IFS=: read -r page link; do
            IFS='#' read -r file anchor <<<"$link"
            file=${page%/*}/${file:-${page##*/}}
            # Only the anchors of headings are written by hand.
            [[ -e $file ]] && { [[ $anchor != [a-z]*([a-z0-9_-]) ]] || grep -q "id=\"$anchor\"" "$file"; } && continue
            echo "with $features, $page has the dead link $link"
            dead=1
        done <"$work/links"
    done
    rm -r "$pages"
    # The default members, all at once, so that none of them finds the pages of lock-core.
    cargo check --quiet --locked
    cargo doc --quiet --locked --no-deps --jobs 8
    if grep -rP '\[<code>[^<]*</code>\]' "$pages"/lock_* --files-with-matches; then
        echo 'these pages have an unresolved link'
        dead=1
    fi
    rm -r "$pages"
    return "$dead"
}

platforms() {
    command -v micromamba >/dev/null || skip 'scripts/platforms needs micromamba'
    scripts/platforms
}

# Each crate builds from its published files alone.
packages() {
    local folder=$work/packages names name
    names=$(query '$ours[] | select(.publish == []) | "--exclude=\(.name)"')
    cargo package --quiet --locked --workspace $names --allow-dirty --no-verify
    mkdir "$folder"
    names=$(query '$ours[] | select(.publish != []) | "\(.name)-\(.version)"')
    {
        printf '[workspace]\nresolver = "3"\nmembers = ["*"]\n[patch.crates-io]\n'
        for name in $names; do
            tar -xf "$CARGO_TARGET_DIR/package/$name.crate" -C "$folder"
            printf '%s = { path = "%s" }\n' "${name%-*}" "$name"
        done
        sed -n '/^\[profile/,$p' Cargo.toml
    } >"$folder/Cargo.toml"
    cp Cargo.lock "$folder"
    released_programs "$last_release" "$folder"
    # With the features and profiles of the documentation, so that no dependency is built again.
    cargo check --quiet --offline --manifest-path "$folder/Cargo.toml" --workspace --all-features --lib --bins \
        --examples
}

# released_programs COMMIT FOLDER: a package there with the examples and the README's code of that
# release, after the upgrade steps.
released_programs() {
    local release=$1 folder=$2/programs-$1 example
    require_commit "$release"
    mkdir -p "$folder/src"
    git archive "$release" README.md ':(glob)examples/**/*.rs' | tar -x -C "$folder"
    git archive "$release" ':(glob)lock-*/examples/**' | tar -x -C "$folder" --strip-components 1
    git -C "$folder" apply --allow-empty <.ci/upgrade-steps.patch
    # These examples have tests, and no `main`.
    for example in "$folder"/examples/{memcached,payment_traits,testing}.rs; do
        echo 'fn main() {}' >>"$example"
    done
    # This recipe is a library.
    { cat "$folder/examples/two_locks/mod.rs" && echo 'fn main() {}'; } >"$folder/examples/two_locks/main.rs"
    mv "$folder"/examples/quickstart/{quickstart,main}.rs
    awk '/^```rust/ { print "mod code" ++n " {"; on = 1; next } /^```$/ && on { print "}"; on = 0 } on' \
        "$folder/README.md" >"$folder/src/lib.rs"
    cat >"$folder/Cargo.toml" <<TOML
[package]
name = "programs-$release"
edition = "2024"

[dependencies]
async-trait = "*"
axum = { version = "*", default-features = false, features = ["http1", "json", "query", "tokio"] }
fastrand = "*"
fencelock = { version = "*", features = ["calendar", "files", "fred", "macros", "memory", "postgres-sqlx-0_9", "redis"] }
lexopt = "*"
lock-core = "*"
lock-record = "*"
lock-testkit = "*"
metrics-exporter-prometheus = { version = "0.18", default-features = false }
rustix = { version = "*", features = ["fs", "time"] }
serde_json = "*"
sha1_smol = "*"
sqlx = { version = "0.9", default-features = false }
tokio = { version = "*", features = ["io-util", "macros", "net", "process", "rt-multi-thread", "signal", "time"] }
tracing-subscriber = { version = "*", default-features = false, features = ["fmt"] }
TOML
}

# describe_api FOLDER: writes rustdoc's JSON for the crates of the current directory there.
describe_api() {
    RUSTDOC=$work/rustdoc cargo doc --quiet --locked --workspace --lib --no-deps --all-features
    mkdir "$1"
    mv "$CARGO_TARGET_DIR"/doc/*.json "$1"
}

# The breaks of the API since the last release are exactly those in .ci/breaks.txt.
api() {
    local crates crate status
    require_commit "$last_release"
    PATH=$(scripts/server cargo-semver-checks=0.52):$PATH
    # The JSON format is unstable. For the whole build, this variable would rebuild the dependencies.
    printf '#!/bin/sh\nRUSTC_BOOTSTRAP=1 exec rustdoc "$@" %s\n' \
        '-Zunstable-options --output-format=json --document-private-items --document-hidden-items --cap-lints=allow' \
        >"$work/rustdoc"
    chmod +x "$work/rustdoc"
    mkdir "$work/release"
    git archive "$last_release" | tar -x -C "$work/release"
    (cd "$work/release" && describe_api "$work/released_api")
    describe_api "$work/api"
    crates=$(query '$ours[] | select(.publish != []) | .targets[] | select(.kind == ["lib"]) | .name')
    for crate in $crates; do
        # The tool would allow any break in a new minor version of 0.x.
        status=0
        cargo semver-checks --release-type minor --baseline-rustdoc "$work/released_api/$crate.json" \
            --current-rustdoc "$work/api/$crate.json" >"$work/report" || status=$?
        [[ $status == 0 ]] || grep -q '^--- failure' "$work/report" || die "cannot compare the API of $crate"
        # Each break, without its position in the sources.
        awk -v crate="$crate" '/^--- / { lint = $3 } /^Failed in:/ { on = 1; next } !NF { on = 0 }
            on { sub(/,? (previously )?(in|at) (file )?[^ ]+:[0-9]+$/, ""); $1 = $1; print crate, lint, $0 }' "$work/report"
    done >"$work/breaks"
    diff <(grep -v '^#' .ci/breaks.txt | sort -u) <(sort -u "$work/breaks") ||
        die 'list each deliberate break in .ci/breaks.txt, and undo the others'
}

examples() {
    cargo run --quiet --locked -p quickstart --example quickstart
    cargo run --quiet --locked --example quickstart
    cargo build --quiet --locked --package={fencelock,lock-record} --features files --example={fenced_file,table_store}
    "$CARGO_TARGET_DIR/debug/examples/fenced_file"
    "$CARGO_TARGET_DIR/debug/examples/table_store" | grep '^held, with fencing token Some'
}

# Checks that everything runs. The figures of a debug build mean nothing.
benchmarks() {
    local compare=(--manifest-path benches/compare/Cargo.toml)
    install_system_servers
    scripts/interop
    # The PostgreSQL client of distributed-lock uses OpenSSL.
    scripts/need /usr/include/openssl/ssl.h libssl-dev
    scripts/need pkg-config pkg-config
    # Lints and builds at once. After `cargo clippy`, which only checks, all dependencies would be
    # compiled again. Programs that clippy's compiler builds are slower, which does not matter here.
    export RUSTC_WORKSPACE_WRAPPER=clippy-driver CLIPPY_ARGS=-Dwarnings
    cargo build --quiet --locked "${compare[@]}" --all-targets
    cargo test --quiet --locked "${compare[@]}" --all-targets
    # The program that the tests have built. `cargo run` would build the clients again.
    "$CARGO_TARGET_DIR/debug/fencelock-compare" --quick --plots "$work/plots" \
        --workload redis-one --workload redis-many-network --workload redis-work-16 --workload postgres-one \
        --workload postgres-many --workload postgres-crowd --workload quorum-3 --workload memory --workload files-one
    cargo build --quiet --locked -p breadth -p lock-cli --no-default-features --features breadth/all
    "$CARGO_TARGET_DIR/debug/breadth" --size 2 >/dev/null
}
