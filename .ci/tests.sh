# shellcheck shell=bash disable=SC2016,SC2154
# The steps of `.ci/run` that run tests. PROGRAMS are packages or `package/target`, with commas.

# A small number that follows from the seed.
export choice=$((10#$FENCELOCK_SEED & 0xfffff))

# The README's command, as on a new machine: it sees only the programs of a minimal Debian, Rust, and
# what it installs itself.
first_tests() {
    local packages
    install_system_servers
    mkdir "$work/bin"
    packages=$(dpkg-query -Wf '${db:Status-Status} ${Priority} ${Essential} ${binary:Package}\n' |
        awk '$1 == "installed" && / (required|yes) | (binutils|faketime|gcc|postgresql|redis)/ { print $NF }')
    { xargs dpkg -L <<<"$packages" | grep -E '^(/usr)?/s?bin/.' && which awk cc cargo rustc rustdoc redis-server; } |
        xargs -I % ln -sf % "$work/bin"
    unset "${!FENCELOCK_REDIS@}" "${!FENCELOCK_POSTGRES@}" "${!FENCELOCK_VALKEY@}"
    PATH=$work/bin scripts/test
}

build() { scripts/test --gate --locked --no-run; }

# Each test target runs in the gate, or a step of another part names it.
all_targets_run() {
    local run named target pattern missing=()
    run=$(scripts/test --gate -- --list 2>&1 | grep -oP '^\S+/\S+(?= )' | uniq)
    named=$(grep -oP '\b(variants|all_clients|slow_store|manual|with_other_libraries) \K[^ ;]+' <<<"$parts" | tr , '\n')
    # A library may have no unit test, so any program of its package stands for it.
    query '$ours[] | .name as $package | .targets[] | select(.kind == ["test"] or .test)
        | "\($package)/\(if .kind == ["test"] then .name else "*" end)"' >"$work/targets"
    while read -r target; do
        while read -r pattern; do
            # shellcheck disable=SC2053
            [[ $target != $pattern && $target != $pattern/* && $pattern != $target ]] || continue 2
        done <<<"$run"$'\n'"$named"
        missing+=("$target")
    done <"$work/targets"
    [ -z "${missing[*]}" ] || die "no step runs a test of: ${missing[*]}"
}

# The programs of the steps `slow`, as a pattern. They mostly wait, and must run one at a time.
slow_programs=$(grep -oP '; slow \K[^ ;]+' <<<"$parts" | paste -sd, | tr , '|')

# The packages that the first tests leave out.
tests() { scripts/test --gate --exclude={lock-core,conformance} --except="$slow_programs"; }

core_doctests() { scripts/test --only=lock-core --doc; }

# The first tests ran a part of these, on the servers of the system.
core_and_suite() { scripts/test --gate --only=lock-core,conformance; }

# slow PROGRAMS: those that `tests` leaves out.
slow() { scripts/test --gate --only="$1"; }

# variants PROGRAMS: targets `full`, with the conformance suite on other deployments. Each deployment
# gets the cases of the protocol, and the seed chooses one of them for the whole suite.
variants() {
    local full=(scripts/test --gate --test '*full') suites program module
    FENCELOCK_CASES=protocol "${full[@]}" --only="$1"
    # Each suite has one test `report`.
    mapfile -t suites < <("${full[@]}" --only="$1" -- --list ::report 2>&1 | sed -n 's/::report$//p')
    [ "${#suites[@]}" -gt 0 ] || return 0
    read -r program module <<<"${suites[choice % ${#suites[@]}]}"
    "${full[@]}" --only="$program" "$module::"
}

versions() { scripts/test --versions --only="$1"; }

# nemesis STORE: a minute of faults for each test of that store.
nemesis() { FENCELOCK_NEMESIS_SECONDS=${FENCELOCK_NEMESIS_SECONDS:-60} scripts/test --gate --only=tools/alone "stores::$1"; }

# `nemesis mysql` runs on MariaDB.
nemesis_on_mysql() {
    use_servers 'mysql-server=9.6 FENCELOCK_MYSQL_BIN'
    nemesis mysql
}

# Galera, and the login plugin ed25519.
mariadb_plugins() {
    scripts/need /usr/sbin/mariadbd mariadb-server-core mariadb
    use_servers 'mariadb-plugins FENCELOCK_MARIADB_PLUGINS'
    PATH=$PATH:$PWD/scripts scripts/test --gate --only=lock-mysql/it plugins::
}

# batches always | never: each request to Redis is in a batch, or none.
batches() {
    export FENCELOCK_BATCHES=$1 FENCELOCK_CASES=protocol FENCELOCK_NEMESIS_SECONDS=20
    scripts/test --gate --only='conformance,redis-tests/redis_rs_it,redis-tests/redis_rs_network' redis_rs:: one_server:: soak::
    nemesis redis_keeps
}

# An application that turns on more features of fred. It needs a build of its own, with the versions
# of our Cargo.lock.
fred_features() {
    local package=(--manifest-path tests/fred-features/Cargo.toml)
    use_servers "${newest_servers[@]}"
    cp Cargo.lock tests/fred-features
    # Lints and builds in one pass.
    RUSTC_WORKSPACE_WRAPPER=clippy-driver CLIPPY_ARGS=-Dwarnings cargo test "${package[@]}"
}

# One build for the clients that the gate only lints.
with_all_clients() { scripts/test --all --package={fencelock,lock-{cli,kubernetes,mongodb,object-store,postgres},tools,upgrade} "$@"; }

# all_clients PROGRAMS [ARGUMENT..]: runs them from that build.
all_clients() { FENCELOCK_NEMESIS_SECONDS=${FENCELOCK_NEMESIS_SECONDS:-60} with_all_clients --only="$1" "${@:2}"; }

# slow_store PACKAGE: its target `full` has the whole suite, of which `it` has a part.
slow_store() {
    all_clients "$1" --tests --test=alone --without=conformance::
    all_clients "$1/full"
}

other_doctests() { with_all_clients --doc; }

# with_other_libraries PROGRAM: its variants, and the lock libraries of others.
with_other_libraries() {
    scripts/interop
    variants "$1"
}

# The alert rules, on the series that the example `service` exports.
alerts() {
    want_without_service promtool prometheus
    scripts/test --gate --only=fencelock --test full alerts::
}

# manual PROGRAM: the counter, and programs in new projects, on the newest Redis.
manual() {
    install_protoc
    scripts/test --gate --only="$1" --test full -- --test-threads 1
}

# A new project with the newest driver of MongoDB, and with Redis over TLS.
two_crypto_providers() { scripts/test --mongodb --only=tools --test full mongodb; }

# Conformance cases in a process each, as cargo-nextest runs them.
processes() {
    cargo nextest --version 2>/dev/null || skip 'cargo-nextest is not installed'
    # The packages and features of the first tests, so that nothing is built again.
    cargo nextest run --locked --status-level fail --test-threads 8 --package={lock-core,conformance} --all-features \
        --test it memory::
}

# The simulations in virtual time, at full size and optimized.
simulations() {
    CARGO_PROFILE_DEV_OPT_LEVEL=1 scripts/test --long --test it --package=lock-{core,record}
    scripts/test --gate --long --only=fencelock/it once::
}

# The parsers on damaged input, which follows from the seed.
mutations() { scripts/test --gate --long --tests --exclude={lock-core,conformance} damaged_; }

# The same for the stores that the gate only lints.
other_mutations() { all_clients lock-kubernetes,lock-mongodb,lock-object-store --long --tests damaged_; }

at_full_size() { scripts/test --gate --long --only='conformance,lock-etcd/it,redis-tests/*_it' --without=memory:: -- "$@"; }

# Minutes of random faults, on the store that the seed chooses. `conformance` is etcd's module.
soaks() {
    local stores=(redis_rs fred postgres files conformance)
    at_full_size "${stores[choice % 5]}::scale::" --skip=many_locks
}

# Ten thousand locks. Beside other tests, they would delay the renewal thread that all tests of a
# process share, and saturate a shared server.
many_locks() { at_full_size --test-threads=1 scale::many_locks suite::scale::; }

# The other tests on servers, at full size.
long() {
    scripts/test --gate --long --only='conformance,fencelock,lock-etcd,lock-postgres,redis-tests/*_it,redis-tests/*_network' \
        --without={::scale,once,memory}::
}

# in_a_copy NAME: goes to a copy of the sources, which has this folder for its build.
in_a_copy() {
    export CARGO_TARGET_DIR=$CARGO_TARGET_DIR/$1
    mkdir "$work/$1"
    tar -c --exclude=.git --exclude=target . | tar -x -C "$work/$1"
    cd "$work/$1" || return
}

# Users do not get our Cargo.lock. This tests the stores that have a client library with the newest
# dependencies, whatever Rust they need.
updated_dependencies() {
    in_a_copy newest
    export CARGO_RESOLVER_INCOMPATIBLE_RUST_VERSIONS=allow
    cargo update
    test_clients
}

# The same with the lowest versions of tokio, uuid and the clients that our manifest allows.
lowest_dependencies() {
    local names='fred|kube|mongodb|object_store|redis|sqlx-0_[89]|tokio|tokio-postgres|uuid'
    in_a_copy lowest
    sed -i -E "s/^($names) = (.*version = )?\"/&=/" Cargo.toml
    rm Cargo.lock
    cargo generate-lockfile
    test_clients
}

test_clients() {
    local stores=(--package={conformance,redis-tests,lock-{postgres,mysql,mongodb,etcd,kubernetes,object-store}})
    FENCELOCK_CASES=protocol scripts/test --gate --tests "${stores[@]}" \
        redis_rs:: fred:: postgres:: conformance:: late_copies:: security::
}
