//! The tools of lock-testkit. This file has those that the second release added. `deployment` has
//! the tools for stores behind a network.

mod checks;
mod doubles;
mod helpers;
#[cfg(all(unix, feature = "mongodb"))]
mod mongodb_servers;
#[cfg(target_os = "linux")]
mod nemesis;
mod proxy;
#[cfg(unix)]
mod redis_servers;
#[cfg(unix)]
mod tcp_fixture;

use std::io;

use lock_core::FencingToken;
use lock_testkit::nemesis::Writer;
use lock_testkit::{Ability, Attempted, Case, Faulty, Fixture, History, Hold, Violation};

use crate::implemented::Outside;
use crate::{is, sends};

types! {
    Ability: Copy, Eq, std::hash::Hash;
}

const _: &[Ability] = Ability::ALL;
const _: [Ability; 5] = [
    Ability::Shared,
    Ability::Counted,
    Ability::Mending,
    Ability::EachHolder,
    Ability::PastLoss,
];

functions! {
    Attempted {
        at_most: fn(Attempted, u32) -> Attempted,
    }
    Case {
        ability: fn(&Case) -> Option<Ability>,
    }
    Faulty<Outside> {
        pass_straight: fn(&Faulty<Outside>, bool),
    }
    History {
        add_with_limit: fn(&History, Hold, u32),
        limits: fn(&History) -> Vec<u32>,
    }
}

fn run<F: Fixture>(case: Case) -> &'static [Ability] {
    case.run::<F>();
    F::ALSO
}

fn violation(violation: Violation) {
    if let Violation::TooManyHolders { at_most, holds, .. } = violation {
        is::<(u32, Vec<Hold>)>((at_most, holds));
    }
}

fn write(writer: &mut Writer, token: FencingToken) {
    sends::<io::Result<bool>>(writer.write("key", "name", token));
}

#[cfg(unix)]
mod servers {
    use lock_testkit::server::{Authority, Identity, PgBouncer, PostgresServer};

    functions! {
        Authority {
            named: fn(&Authority, &str) -> Identity,
        }
        PgBouncer {
            start: fn(&PostgresServer) -> PgBouncer,
            url: fn(&PgBouncer) -> String,
        }
        PostgresServer {
            start: fn() -> PostgresServer,
            start_with: fn(&[&str]) -> PostgresServer,
            start_with_tls: fn(&Identity) -> PostgresServer,
            url: fn(&PostgresServer) -> String,
            url_for: fn(&PostgresServer, &str, &str) -> String,
            port: fn(&PostgresServer) -> u16,
            sql: fn(&PostgresServer, &str) -> String,
            cut_connections: fn(&PostgresServer),
            stop: fn(&mut PostgresServer),
            restart: fn(&mut PostgresServer),
            pause: fn(&PostgresServer),
            resume: fn(&PostgresServer),
        }
    }
}
