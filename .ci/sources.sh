# shellcheck shell=bash disable=SC2016,SC2154
# The steps of `.ci/run` that read the sources and the dependencies.

# query PROGRAM [ARGUMENT..]: prints what jq finds in the workspace's metadata. Finding nothing is
# an error. The program can use `$ours`, `crate(NAME)` and `stores`. A store is a crate that a
# feature of fencelock brings, and that depends on lock-core.
query() {
    local answer
    scripts/need jq jq
    [ -s "$work/metadata.json" ] || cargo metadata --locked --all-features --format-version 1 >"$work/metadata.json"
    answer=$(jq --raw-output "${@:2}" "
        (.workspace_members) as \$members
        | ([.packages[] | select(.id as \$id | \$members | index(\$id))]) as \$ours
        | def crate(\$name): \$ours[] | select(.name == \$name);
        def needs: [.dependencies[] | select(.kind != \"dev\") | .name];
        def stores: crate(\"fencelock\").features | to_entries[]
            | {feature: .key, name: (.value[] | capture(\"^dep:(?<name>.*)\").name)}
            | select(crate(.name) | needs | index(\"lock-core\"));
        $1" "$work/metadata.json")
    [ -n "$answer" ] || die "nothing in the metadata for: $1"
    printf '%s\n' "$answer"
}

formatting() {
    cargo fmt --version || rustup component add rustfmt
    cargo fmt --all --check
    cargo fmt --manifest-path benches/compare/Cargo.toml --check
    cargo fmt --manifest-path tests/fred-features/Cargo.toml --check
    # rustfmt does not wrap comments. Table rows may be longer, and so may a single word, such as a
    # link. Chinese characters are wider, so that README is wrapped by hand.
    local kind status text='\s*+([-*] )?+[^|\s]\S*+\s+\S'
    for kind in '*.rs //[/!]?+' '*.lua (--)?+' '*.md '; do
        status=0
        LC_ALL=C.UTF-8 grep -rnP --include="${kind%% *}" --exclude=README.zh-CN.md \
            --exclude-dir={.git,target} "^(?=.{101})\s*+${kind#* }$text" . || status=$?
        [ "$status" -eq 1 ] || die 'comments, Markdown and Lua have at most 100 columns'
    done
    # The compiler does not warn of an example that stands in a function that nobody calls.
    scripts/examples | grep ' '
}

# depends PACKAGE [ARGUMENT..]: the names of all that PACKAGE depends on, itself included.
depends() {
    local tree
    tree=$(cargo tree --locked --target all --prefix none --package "$@")
    awk 'NF { print $1 }' <<<"$tree" | sort -u >"$work/depends"
    grep -qx "$1" "$work/depends" || die "cargo tree does not even name $1 itself"
}

has() {
    grep -qx -- "$1" "$work/depends" || die "$1 should be in this tree: the check or the layering is broken"
}

lacks() {
    local found
    if found=$(grep -xP -- "$1" "$work/depends"); then
        die "must not be in this tree: $found"
    fi
}

# deny.toml says which crate may use which client library.
layers() {
    local wrong stores feature store has_tls
    echo 'Published crates depend on lower layers only'
    wrong=$(query '[stores.name] as $stores
        | def layer: if . == "lock-cli" then 4 elif . == "fencelock" then 3 elif IN($stores[]) then 2
            elif IN("lock-core", "lock-macros", "lock-tls") then 0 else 1 end;
        [$ours[] | select(.publish != []) | .name as $user | needs[] | select(IN($ours[].name))
            | select(layer >= ($user | layer) or . == "lock-testkit" or ($user == "lock-cli" and . != "fencelock"))
            | "\($user) depends on \(.)"]
        | if length == 0 then "none" else .[] end')
    [ "$wrong" = none ] || die "$wrong"
    echo 'lock-core opens no connection'
    depends lock-core --all-features --edges normal,build
    has tokio
    lacks 'mio|socket2|rustls'
    stores=$(query '[stores.name] | join("|")')
    echo 'fencelock without features has no store'
    depends fencelock --no-default-features --edges normal,build
    has lock-core
    lacks "$stores|lock-macros|mockall"
    query 'stores | "\(.feature) \(.name) \(crate(.name).features | has("tls"))"' >"$work/stores"
    while read -r feature store has_tls; do
        echo "The feature $feature brings $store alone"
        depends fencelock --no-default-features --features "$feature" --edges normal,build
        has "$store"
        lacks "(?!$store\$)($stores)|lock-tls|mockall|deadpool.*|sqlx|kube|reqwest"
        [[ $feature != @(redis|postgres) ]] || lacks 'lock-record|http|object_store'
        [ "$feature" = etcd ] || lacks tonic
        if "$has_tls"; then
            depends fencelock --no-default-features --features "$feature,tls" --edges normal,build
            has lock-tls
            has ring
        fi
    done <"$work/stores"
    for feature in {etcd,mysql,postgres,redis}-tls; do
        echo "The feature $feature brings no crypto provider"
        depends fencelock --no-default-features --features "$feature" --edges normal,build
        has lock-tls
        lacks 'ring|aws-lc-rs'
    done
    echo 'The command has what TLS needs'
    depends lock-cli --edges normal,build
    has ring
}

# The minimum Rust version is not lower than that of any dependency. clippy's `incompatible_msrv`
# checks our own code.
rust_version() {
    local ours newer
    ours=$(query '[$ours[].rust_version // "none"] | unique | join(" ")')
    [[ $ours =~ ^[0-9]+\.[0-9]+(\.[0-9]+)?$ ]] || die "not one rust-version in the workspace but: $ours"
    newer=$(query '
        def version: split("-")[0] | split(".") | map(tonumber) | . + [0, 0] | .[:3];
        [.packages[] | select(.rust_version and (.rust_version | version) > ($least | version))
            | "\(.name) \(.version) wants Rust \(.rust_version)"]
        | if length == 0 then "none" else .[] end' --arg least "$ours")
    [ "$newer" = none ] || die "we say Rust $ours, but: $newer"
    echo "Rust $ours is enough for all of them"
}

# suite_calls CRATE: the arguments of each `backend_tests!` in the test targets of that store.
suite_calls() {
    local name=${1#lock-} roots
    name=${name/%redis/redis_rs}
    roots=$(query 'crate($crate), crate("conformance"), crate("redis-tests") | .targets[]
        | select(.kind == ["test"]) | .src_path' --arg crate "$1")
    # rustfmt names the files that a target consists of.
    grep -E "/($1|conformance)/tests/|/${name}_\w+\.rs\$" <<<"$roots" |
        xargs -d '\n' rustfmt --edition 2024 --emit stdout | sed -n 's|^\(/[^/].*\.rs\):$|\1|p' |
        grep -vP "/conformance/tests/it/(?!$name\.rs)" |
        xargs -d '\n' grep -hzoP '(?m)^ *lock_testkit::backend_tests!\(\s*\K[^)]*' | tr '\n\0' ' \n'
}

# Each store runs every group of cases, also a future one: it has a call without `only`, and another
# call for each group after its `except`. This reads the sources, because the gate does not build
# the tests of all stores.
all_groups_run() {
    local stores store calls kind group
    stores=$(query 'stores.name')
    for store in $stores; do
        calls=$(suite_calls "$store")
        for kind in '(fixture|server)' deployment; do
            [[ $kind != deployment || $store != lock-@(files|memory) ]] || continue
            grep -qP "^$kind = (?!.* only )" <<<"$calls" || die "$store has no backend_tests!($kind = ..) without only"
        done
        for group in $(sed -n 's/.* except //p' <<<"$calls" | tr , ' '); do
            [ "$group" != network ] || ! grep -qP '^server = (?!.* only )' <<<"$calls" || continue
            grep -qP " only .*\b$group\b" <<<"$calls" || die "no target of $store runs the group $group"
        done
    done
}

# actionlint checks the `run` steps only if it finds shellcheck.
workflows() {
    command -v micromamba >/dev/null || skip 'actionlint is installed with micromamba'
    PATH=$(scripts/server actionlint=1.7):$PATH
    PATH=$(scripts/server shellcheck=0.11):$PATH
    actionlint .github/workflows/*.yml
    shellcheck scripts/archive
}

cargo_deny() {
    # Building it would take minutes.
    cargo deny --version 2>/dev/null || PATH=$(scripts/server cargo-deny=0.19):$PATH
    cargo deny --locked check "$@"
}

deny() { cargo_deny bans licenses sources; }

advisories() {
    [ -n "${FENCELOCK_ADVISORIES:-}" ] || skip 'set FENCELOCK_ADVISORIES=1 where their database can be downloaded'
    cargo_deny advisories
}
