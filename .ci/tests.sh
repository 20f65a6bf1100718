# shellcheck shell=bash disable=SC2016,SC2154
# The steps of `.ci/run` that run tests.

build() { scripts/test --gate --locked --no-run; }

tests() {
    FENCELOCK_SEED=${FENCELOCK_SEED:-1} scripts/test --gate
}

# matrix PACKAGES: all their test targets, on the Redis and PostgreSQL of the system.
matrix() { scripts/test --all --only="$1"; }

versions() { scripts/test --versions --only="$1"; }

# nemesis STORE: a minute of faults for each test of that store.
nemesis() {
    FENCELOCK_NEMESIS_SECONDS=60 scripts/test --all --only=tools -- --nocapture "stores::$1"
}

# `nemesis mysql` runs on MariaDB.
nemesis_on_mysql() {
    use_servers 'mysql-server=9.6 FENCELOCK_MYSQL_BIN'
    nemesis mysql
}

# The gate only lints this store. The nemesis gets a minute.
on_mongodb() { FENCELOCK_NEMESIS_SECONDS=${FENCELOCK_NEMESIS_SECONDS:-60} scripts/test --mongodb; }

# Galera, and the login plugin ed25519.
mariadb_plugins() {
    scripts/need /usr/sbin/mariadbd mariadb-server-core mariadb
    use_servers 'mariadb-plugins FENCELOCK_MARIADB_PLUGINS'
    PATH=$PATH:$PWD/scripts scripts/test --all --only=lock-mysql --test it plugins::
}

# batches always | never: each request to Redis is in a batch, or none.
batches() {
    export FENCELOCK_BATCHES=$1 FENCELOCK_NEMESIS_SECONDS=20
    scripts/test --all --only=lock-redis,lock-fred --test it -- suite::{conformance,proxied::soak}
    scripts/test --all --only=tools --test gate stores::redis_keeps
}

# The packages that no store's part has.
other_packages() {
    local names
    names=$(query '[$ours[].name] - [stores.name] + ["lock-memory"] - ["tools"] | join(",")')
    matrix "$names"
    scripts/test --all --only=tools --without=stores:: --without=manual::
}

# The README's first program and the counter, on the newest Redis.
manual() { scripts/test --gate --only=tools --test full -- --test-threads 1 manual::; }

# A new project with the newest driver of MongoDB, and with Redis over TLS.
two_crypto_providers() { scripts/test --mongodb --only=tools --test full -- connects_to_mongodb; }

# Conformance cases in a process each, as cargo-nextest runs them.
processes() {
    cargo nextest --version 2>/dev/null || skip 'cargo-nextest is not installed'
    cargo nextest run --locked --status-level fail --test-threads 8 --package lock-memory --all-features \
        --test it --filterset 'test(/conformance/)'
}

# The tests in virtual time, at full size. Without optimization they would take half an hour.
simulations() { CARGO_PROFILE_DEV_OPT_LEVEL=1 scripts/test --long --tests --package=lock-{core,record}; }

stores_at_full_size='lock-redis lock-fred lock-postgres lock-etcd lock-files'

# The tests that saturate the cores for minutes. They have no bounds for latency, unlike the others.
soak_tests=(give_no_overlap_and_leave_nothing_behind proxied::soak twelve_processes)

soaks() { at_full_size "$stores_at_full_size" "${soak_tests[@]}"; }

# Ten thousand locks. Beside other tests, they would delay the renewal thread that all tests of a
# process share, and saturate a shared server.
many_locks() { at_full_size "$stores_at_full_size" many_locks_are_held_at_once; }

# long PACKAGE..: their other tests.
long() { at_full_size "$*" "${soak_tests[@]/#/--skip=}" --skip=many_locks_are_held_at_once; }

# at_full_size PACKAGES FILTER..: the packages run at the same time, as load for each other.
at_full_size() {
    local status=0
    build
    tr ' ' '\n' <<<"$1" | xargs -P 0 -I % sh -c 'scripts/test --gate --long --tests --only=% -- "$@" >"$0" 2>&1' \
        "$work/%.long" "${@:2}" || status=1
    cat "$work"/*.long
    rm "$work"/*.long
    return "$status"
}

# Users do not get our Cargo.lock. This tests the stores that have a client library with the newest
# dependencies, whatever Rust they need.
updated_dependencies() {
    export CARGO_TARGET_DIR=$CARGO_TARGET_DIR/newest CARGO_RESOLVER_INCOMPATIBLE_RUST_VERSIONS=allow
    mkdir "$work/copy"
    tar -c --exclude=.git --exclude=target . | tar -x -C "$work/copy"
    cd "$work/copy" || return
    sed -i -E 's/^(kube = \{ version = )"[^"]*"/\1"5"/; s/^(k8s-openapi = \{ version = )"[^"]*"/\1"*"/' Cargo.toml
    # The rival in the benchmark needs kube 4.
    sed -i '/^kube-leader-election/d' lock-kubernetes/Cargo.toml
    cargo update
    cargo pkgid kube@5
    scripts/test --gate --package=lock-{redis,fred,postgres,mysql,mongodb,etcd,kubernetes,object-store}
}
