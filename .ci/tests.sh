# shellcheck shell=bash disable=SC2016,SC2154
# The steps of `.ci/run` that run tests.

# A small number that follows from the seed.
export choice=$((10#$FENCELOCK_SEED & 0xfffff))

# selecting FUNCTION COMMAND..: `scripts/test` passes its list of tests through that function.
selecting() {
    export -f "${1?}"
    FENCELOCK_SELECT=$1 "${@:2}"
}

# The README's command, as on a new machine: it sees only the programs of a minimal Debian, Rust, and
# what it installs itself.
first_tests() {
    local packages
    install_system_servers
    mkdir "$work/bin"
    packages=$(dpkg-query -Wf '${db:Status-Status} ${Priority} ${Essential} ${binary:Package}\n' |
        awk '$1 == "installed" && / (required|yes) | (binutils|gcc|postgresql|redis)/ { print $NF }')
    { xargs dpkg -L <<<"$packages" | grep -E '^(/usr)?/s?bin/.' && which awk cc cargo rustc rustdoc redis-server; } |
        xargs -I % ln -sf % "$work/bin"
    # The kit also looks for this server outside the path.
    ln -s /bin/false "$work/bin/pgbouncer"
    unset "${!FENCELOCK_REDIS@}" "${!FENCELOCK_POSTGRES@}" "${!FENCELOCK_VALKEY@}"
    export tested=$work/tested
    PATH=$work/bin selecting all_and_remember scripts/test
}

all_and_remember() { tee "$tested"; }

build() { scripts/test --gate --locked --no-run; }

# Of the first tests, this repeats only the direct cases, on the newest Redis and PostgreSQL.
tests() {
    export tested=$work/tested
    touch "$tested"
    selecting not_tested scripts/test --gate
}

not_tested() {
    matching -v "$(direct_cases | sed 's,^,^lock-(fred|postgres|redis)/.*,')" "$tested" >"$tested.once"
    grep -vxFf "$tested.once" | matching -v "$simulated"
}

# The cases in real time that the gate leaves to the simulation of connections.
connections() { selecting of_simulated scripts/test --gate --test it --test gate; }

of_simulated() { matching "$simulated"; }

# variants PACKAGES [OPTION..]: their targets `full`, with the conformance suite on other deployments.
variants() { selecting sample_of_variants scripts/test --gate --only="$1" --test full "${@:2}"; }

# Each deployment gets the cases of the protocol. The seed chooses one deployment for the whole
# suite, and the Redis client for each.
sample_of_variants() {
    cases=$(protocol_cases | paste -sd'|' -) awk -v seed="$choice" '
        # Each suite has one test `report`, beside its tests `promise::case`.
        { line[NR] = $0 }
        sub(/::report$/, "", $2) && !number[$2] { number[$2] = ++count }
        END { for (i = 1; i <= NR; i++) {
            $0 = line[i]
            variant = sub(/::[^:]+::[^:]+$/, "", $2) ? number[$2] : 0
            if (variant && / suite::/ && (variant + int(seed / count)) % 2 == ($1 ~ /fred/)) continue
            if (!variant || variant == seed % count + 1 || line[i] ~ ENVIRON["cases"]) print line[i]
        } }'
}

versions() { scripts/test --versions --only="$1"; }

# nemesis STORE: a minute of faults for each test of that store.
nemesis() { FENCELOCK_NEMESIS_SECONDS=${FENCELOCK_NEMESIS_SECONDS:-60} scripts/test --gate --only=tools --test gate "stores::$1"; }

# `nemesis mysql` runs on MariaDB.
nemesis_on_mysql() {
    use_servers 'mysql-server=9.6 FENCELOCK_MYSQL_BIN'
    nemesis mysql
}

# Galera, and the login plugin ed25519.
mariadb_plugins() {
    scripts/need /usr/sbin/mariadbd mariadb-server-core mariadb
    use_servers 'mariadb-plugins FENCELOCK_MARIADB_PLUGINS'
    PATH=$PATH:$PWD/scripts scripts/test --gate --only=lock-mysql --test it plugins::
}

# batches always | never: each request to Redis is in a batch, or none.
batches() {
    export FENCELOCK_BATCHES=$1 FENCELOCK_NEMESIS_SECONDS=20
    selecting of_batches scripts/test --gate --only=lock-redis,tools
}

of_batches() { matching '/it |^tools' | matching -e "$(protocol_cases)" -e 'proxied::soak|with_both_clients'; }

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
with_all_clients() { scripts/test --all --package={fencelock,lock-{cli,kubernetes,mongodb,object-store,postgres},released,tools} "$@"; }

# other_client NAME: the tests of one of them.
other_client() {
    export client=$1 FENCELOCK_NEMESIS_SECONDS=${FENCELOCK_NEMESIS_SECONDS:-60}
    selecting of_client with_all_clients --tests --test={gate,full} --without=manual::
}

other_doctests() { with_all_clients --doc; }

# The targets `full` of the slow stores have their whole suite, of which `it` has a part.
of_client() {
    case $client in
        kubernetes) matching 'kubernetes|stored::leases|^lock-cli/it records::' ;;
        buckets) matching 'object.store|buckets|stored::objects' ;;
        mongodb) matching mongodb ;;
        sqlx) matching 'sqlx|bank|^lock-postgres/gate .*serializable_default' ;;
        facade) matching '^(fencelock|lock-cli)/fencelock |^released/released |^fencelock/it connect::' ;;
    esac | matching -v '^lock-(kubernetes|object-store)/it conformance::'
}

# The suite on quorums, the lock libraries of others, and the messages of the compiler.
other_packages() {
    scripts/interop
    variants fencelock,lock-macros --without=alerts::
}

# The alert rules, on the series that the example `service` exports.
alerts() {
    want_without_service promtool prometheus
    scripts/test --gate --only=fencelock --test full alerts::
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

# The simulations in virtual time, at full size and optimized.
simulations() {
    CARGO_PROFILE_DEV_OPT_LEVEL=1 scripts/test --long --test it --package=lock-{core,record} -- \
        capacity:: clocks:: families:: harsh:: property:: simulation::
    scripts/test --gate --long --only=fencelock --test it -- once::{repeat,simulation,windows,years}
}

# The parsers on damaged input, which follows from the seed.
mutations() {
    scripts/test --gate --long --tests \
        --only=fencelock,lock-cli,lock-etcd,lock-mysql,lock-postgres,lock-record,lock-redis-core -- damaged_
}

# The same for the stores that the gate only lints.
other_mutations() {
    with_all_clients --long --tests --only=lock-kubernetes,lock-mongodb,lock-object-store -- damaged_
}

at_full_size() { scripts/test --gate --long --test it --only=fencelock,lock-redis,lock-postgres,lock-etcd,lock-files -- "$@"; }

# Minutes of random faults, on the store that the seed chooses.
soaks() {
    local stores=(lock-{redis,fred,postgres,etcd,files})
    scripts/test --gate --long --test it --only="${stores[choice % 5]}" -- \
        give_no_overlap_and_leave_nothing_behind proxied::soak twelve_processes
}

# Ten thousand locks. Beside other tests, they would delay the renewal thread that all tests of a
# process share, and saturate a shared server.
many_locks() { at_full_size many_locks_are_held_at_once; }

# The other tests that `--long` changes.
long() {
    at_full_size do_not_overlap the_shortest_ttls a_hundred_waiters dead_waiters_delay while_its_holder_computes \
        answers_of_the_model locks_outlast outlasts_refused_logins suite::scale proxied::network election:: \
        pollers:: --skip=twelve_processes
    scripts/test --gate --long --only=lock-postgres --test gate stalls::
}

# in_a_copy NAME: goes to a copy of the sources, which has this folder for its build.
in_a_copy() {
    export CARGO_TARGET_DIR=$CARGO_TARGET_DIR/$1
    mkdir "$work/$1"
    tar -c --exclude=.git --exclude=target . | tar -x -C "$work/$1"
    cd "$work/$1" || return
    # The rival in the benchmark would bring other versions of kube and k8s-openapi.
    sed -i '/^kube-leader-election/d' lock-kubernetes/Cargo.toml
}

# Users do not get our Cargo.lock. This tests the stores that have a client library with the newest
# dependencies, whatever Rust they need.
updated_dependencies() {
    in_a_copy newest
    export CARGO_RESOLVER_INCOMPATIBLE_RUST_VERSIONS=allow
    sed -i -E 's/^(kube = \{ version = )"[^"]*"/\1"5"/; s/^(k8s-openapi = \{ version = )"[^"]*"/\1"*"/' Cargo.toml
    cargo update
    cargo pkgid kube@5
    test_clients
}

# The same with the lowest versions of tokio, uuid and the clients that our manifest allows.
lowest_dependencies() {
    local names='fred|kube|mongodb|object_store|redis|sqlx-0_[89]|tokio|tokio-postgres|uuid'
    in_a_copy lowest
    sed -i -E "s/^($names) = (.*version = )?\"/&=/" Cargo.toml
    rm Cargo.lock
    test_clients
}

test_clients() {
    selecting of_protocol scripts/test --gate --test it \
        --package=lock-{redis,fred,postgres,mysql,mongodb,etcd,kubernetes,object-store}
}

of_protocol() { matching -e "$(protocol_cases)" -e suite::security::; }
