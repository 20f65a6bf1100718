//! The deployment cases of lock-testkit, with their proxy and servers, and related tools. The
//! `Deployment` has each item that has no default, and no other.

use std::net::SocketAddr;
use std::time::Duration;

use lock_core::force::{ForceCondition, ForceOutcome, LockDetails};
use lock_core::{BackendError, LockBackend};
use lock_testkit::deployment::{Case, Deployment, Password, Servers, User, UserChange};
use lock_testkit::tcp_proxy::{LateCopy, TcpProxy};
use lock_testkit::wrong_clocks::{WallClock, clients_with_wrong_clocks_never_overlap};
use lock_testkit::{Fixture, Gap, Honest};

use crate::implemented::Outside;
use crate::{is, returns, sends};

struct Network;

impl Deployment for Network {
    type Backend = Outside;

    async fn start() -> Self {
        Self
    }

    fn ports(&self) -> Vec<u16> {
        Vec::new()
    }

    async fn client(&self, _: &[u16]) -> Result<Outside, BackendError> {
        Err(BackendError::permanent("no server"))
    }
}

types! {
    Case: Copy;
    LateCopy: ;
    Password: Clone;
    Servers: ;
    TcpProxy: ;
    User: Clone, Default;
    UserChange: Copy, Eq;
}

const _: [u32; 2] = [Network::ROUND_TRIPS, Network::WRITES_PER_RENEWAL];
const _: bool = Network::TOKENS_OUTLAST_A_RESTORE;
const _: bool = Network::HAS_COSTLY_REQUESTS;
const _: &[(&str, &str)] = Network::TOPIC_GAPS;
const _: [Gap; 2] = [Gap::Clock, Gap::HolderAge];
const _: WallClock = || Duration::ZERO;
const _: fn(Case) = Case::run::<Network>;

fields! { lock_testkit::Case { test: &'static str, } }

functions! {
    Case { named: fn(&str) -> Case, }
    Honest {
        details: fn(&Honest, &str) -> LockDetails,
        force_release_if: fn(&mut Honest, &str, &ForceCondition) -> ForceOutcome,
    }
    LateCopy { is_kept: fn(&LateCopy) -> bool, }
    Network {
        is_here: fn() -> bool,
        unknown_error: fn(&[u8]) -> Vec<u8>,
    }
    Password { get: fn(&Password) -> String, }
    TcpProxy {
        start: fn(u16) -> TcpProxy,
        start_to: fn(SocketAddr) -> TcpProxy,
        set_delay: fn(&TcpProxy, Duration),
        silence: fn(&TcpProxy),
        cut: fn(&TcpProxy),
        redirect: fn(&TcpProxy, SocketAddr),
        connections: fn(&TcpProxy) -> usize,
        round_trips: fn(&TcpProxy) -> usize,
        set_handshake_time: fn(&TcpProxy, Duration),
        set_service_time: fn(&TcpProxy, Duration),
        answer_with: fn(&TcpProxy, fn(&[u8]) -> Vec<u8>),
        writes: fn(&TcpProxy) -> usize,
        bytes_from_server: fn(&TcpProxy) -> usize,
    }
}

constant! {
    TcpProxy {
        address(it: &TcpProxy) -> SocketAddr;
        port(it: &TcpProxy) -> u16;
    }
}

fn hooks<D: Deployment>(deployment: &D, ports: &[u16], password: Password) {
    sends::<()>(deployment.demote());
    sends::<()>(deployment.set_password(&password.get()));
    sends::<Result<D::Backend, BackendError>>(deployment.client_with_password(ports, password));
    is::<Result<D::Backend, BackendError>>(deployment.lazy_client(ports));
    sends::<Vec<(D::Backend, &'static str)>>(deployment.misconfigured_clients(ports));
    sends::<()>(deployment.back_up());
    sends::<()>(deployment.restore());
}

fn users<D: Deployment>(deployment: &D, ports: &[u16], user: User) {
    for change in [UserChange::Create, UserChange::Revoke, UserChange::Drop] {
        sends::<()>(deployment.change_user("name", change));
    }
    crate::spawns::<Result<(String, String), std::convert::Infallible>>(user.credentials());
    sends::<Result<D::Backend, BackendError>>(deployment.client_with_user(ports, user));
}

fn late_copy(proxy: &TcpProxy, needle: impl AsRef<[u8]>) {
    let mut copy: LateCopy = proxy.keep_next(needle);
    sends::<()>(copy.kept());
    sends::<()>(copy.deliver());
}

fn stall(proxy: &TcpProxy, needle: impl AsRef<[u8]>) -> LateCopy {
    proxy.stall_next(needle)
}

fn opt_in() -> impl Iterator<Item = Case> {
    Case::opt_in()
}

fn of_every_topic() -> impl Iterator<Item = Case> {
    Case::of_every_topic()
}

fn tools<F: Fixture, B: LockBackend>(
    why: impl std::fmt::Display,
    client: impl AsyncFn(WallClock) -> B,
) {
    is::<(bool, Option<Case>)>((F::SLOW, Case::all().next()));
    lock_testkit::not_applicable(&why);
    lock_testkit::skip(why);
    returns::<()>(clients_with_wrong_clocks_never_overlap(client));
}

#[cfg(target_os = "linux")]
mod nemesis {
    use lock_testkit::nemesis::{Done, Processes, Schedule, now, unleash_on_processes};

    fn unleash(schedule: &Schedule, processes: &mut Processes) -> (u64, bool) {
        crate::returns::<std::io::Result<Vec<Done>>>(unleash_on_processes(schedule, processes));
        (now(), processes.are_running())
    }
}

#[cfg(unix)]
mod servers {
    use std::path::{Path, PathBuf};
    use std::process::Command;

    use lock_testkit::server::{
        Authority, Directory, EtcdCluster, EtcdServer, Identity, MysqlServer, PgBouncer, Port,
        PostgresServer, Process, RedisServer, is_installed,
    };

    types! { Directory: ; EtcdCluster: ; EtcdServer: ; MysqlServer: ; Port: ; Process: ; }

    const _: fn(&str) -> bool = is_installed;
    const _: fn(&EtcdCluster) -> &[EtcdServer; 3] = |cluster| &cluster.members;

    functions! {
        Authority { self_signed: fn(&[&str]) -> Identity, }
        Directory {
            new: fn() -> Directory,
            path: fn(&Directory) -> &Path,
        }
        EtcdCluster {
            start: fn() -> EtcdCluster,
            url: fn(&EtcdCluster, usize) -> String,
            leader: fn(&EtcdCluster) -> usize,
            cut_off: fn(&EtcdCluster, Option<usize>),
        }
        EtcdServer {
            is_here: fn() -> bool,
            start: fn() -> EtcdServer,
            start_with: fn(&[&str]) -> EtcdServer,
            url: fn(&EtcdServer) -> String,
            etcdctl: fn(&EtcdServer) -> Command,
            cli: fn(&EtcdServer, &[&str]) -> String,
            metric: fn(&EtcdServer, &str) -> Option<f64>,
            stop: fn(&mut EtcdServer),
            restart: fn(&mut EtcdServer),
            pause: fn(&EtcdServer),
            resume: fn(&EtcdServer),
            grpc_proxy: fn(&EtcdServer) -> EtcdServer,
            back_up: fn(&mut EtcdServer),
            restore: fn(&mut EtcdServer),
        }
        MysqlServer {
            start_with: fn(&[&str]) -> MysqlServer,
            install: fn(u16, &Path) -> Command,
            socket: fn(&MysqlServer) -> PathBuf,
            url: fn(&MysqlServer) -> String,
            sql: fn(&MysqlServer, &str) -> String,
            stop: fn(&mut MysqlServer),
            restart: fn(&mut MysqlServer),
            set_paused: fn(&MysqlServer, bool),
        }
        PgBouncer { start_with_password: fn(&PostgresServer, &str) -> PgBouncer, }
        Port { free: fn() -> Port, }
        PostgresServer {
            is_here: fn() -> bool,
            start_standby: fn(&PostgresServer) -> PostgresServer,
            switch_over_to: fn(&PostgresServer, &PostgresServer),
            set_password: fn(&PostgresServer, &str, &str),
            add_login_rule: fn(&PostgresServer, &str),
        }
        Process {
            start: fn(&Command, &Path, &str) -> std::io::Result<Process>,
            id: fn(&Process) -> u32,
            is_running: fn(&mut Process) -> bool,
            output: fn(&Process) -> String,
            set_paused: fn(&Process, bool),
        }
        RedisServer { is_before_redis_7: fn(&RedisServer) -> bool, }
    }

    constant! {
        EtcdServer { port(it: &EtcdServer) -> u16; }
        MysqlServer { port(it: &MysqlServer) -> u16; }
        Port { number(it: &Port) -> u16; }
    }

    fn behind(proxy: impl FnMut(u16) -> u16) -> EtcdCluster {
        EtcdCluster::start_behind(proxy)
    }

    fn wait(process: &mut Process, is_ready: impl FnMut() -> bool) -> bool {
        process.wait_until(is_ready)
    }
}

/// Each case is a public function, and `deployment_cases!` accepts each topic.
macro_rules! cases {
    ($($topic:ident { $($case:ident)* })*) => {
        #[allow(unnameable_test_items, reason = "tests in a function compile, and do not run")]
        fn cases(servers: fn() -> Servers) {
            mod generated {
                lock_testkit::deployment_cases!(crate::deployment::Network: $($topic),*);
            }
            mod selected {
                lock_testkit::backend_tests!(deployment = crate::deployment::Network, only network);
            }
            mod excluded {
                lock_testkit::backend_tests!(
                    deployment = crate::deployment::Network, except $($topic),*
                );
            }
            mod all {
                lock_testkit::backend_tests!(deployment = crate::deployment::Network);
            }
            $($(returns::<()>(lock_testkit::deployment::$topic::$case(servers()));)*)*
        }
    };
}

cases! {
    addresses {
        a_first_address_that_refuses_is_skipped
        a_first_address_that_stays_silent_is_skipped
    }
    broken_node {
        a_client_leaves_a_node_that_answers_with_unknown_errors
    }
    capacity {
        many_locks_outlast_a_store_that_serves_one_write_at_a_time
    }
    connections {
        a_held_lock_outlives_a_silent_connection
        wakeups_arrive_again_after_a_silent_connection
        calls_work_after_an_idle_connection_was_closed
        a_request_that_was_never_sent_is_not_unknown
    }
    demotion {
        a_demoted_server_grants_no_lock
    }
    distance {
        near_and_distant_waiters_are_all_served
        a_distant_waiter_is_served_in_its_turn
    }
    failover {
        all_connections_leave_a_demoted_server
    }
    interruptions {
        a_lost_reply_is_not_reported_as_not_applied
        a_delayed_request_leaves_the_next_holder_alone
    }
    late_copies {
        a_late_attempt_does_not_shorten_an_extended_entry
        a_late_attempt_leaves_the_next_holder_alone
        a_late_attempt_for_a_free_lock_ends_with_its_ttl
        a_late_hand_over_takes_the_lock_from_no_holder
        a_late_request_to_leave_the_queue_changes_no_held_lock
        a_late_release_leaves_the_next_holder_alone
        a_late_renewal_neither_shortens_nor_creates_an_entry
        a_late_renew_for_ends_no_entry_before_its_guard
        a_late_extension_does_not_undo_a_later_one
        a_late_keep_for_keeps_the_entry_for_its_period
    }
    latency {
        locks_outlast_a_round_trip_of_more_than_a_fifth_of_their_ttl
    }
    misconfiguration {
        a_wrong_setting_fails_at_once_and_is_rarely_tried_again
    }
    passwords {
        new_connections_use_the_rotated_password
    }
    refusals {
        a_waiter_outlasts_refused_logins
    }
    restore {
        tokens_grow_after_a_restart_with_older_data
    }
    silence {
        locks_of_3_s_and_of_30_s_outlast_a_silent_connection
    }
    slowness {
        locks_outlast_slow_answers
        a_stalled_write_does_not_block_its_own_process
        a_held_lock_outlasts_logins_that_hang
    }
    users {
        a_holder_and_a_candidate_outlast_three_dropped_users
        a_missing_permission_causes_few_logins
    }
}
