//! The servers of MongoDB.

use std::time::Duration;

use lock_testkit::server::{Identity, MongodbReplicaSet, MongodbServer};
use mongodb::bson::Document;

types! { MongodbReplicaSet: ; MongodbServer: ; }

functions! {
    MongodbReplicaSet {
        start: fn() -> MongodbReplicaSet,
        url: fn(&MongodbReplicaSet) -> String,
        primary: fn(&MongodbReplicaSet) -> usize,
        make_primary: fn(&MongodbReplicaSet, usize),
        set_election_timeout: fn(&MongodbReplicaSet, Duration),
    }
    MongodbServer {
        is_here: fn() -> bool,
        start: fn() -> MongodbServer,
        start_secure: fn(&Identity) -> MongodbServer,
        url: fn(&MongodbServer) -> String,
        run: fn(&MongodbServer, &str, Document) -> Document,
        try_run: fn(&MongodbServer, &str, Document) -> mongodb::error::Result<Document>,
        stop: fn(&mut MongodbServer),
        restart: fn(&mut MongodbServer),
        set_paused: fn(&MongodbServer, bool),
        is_primary: fn(&MongodbServer) -> bool,
    }
}

constant! { MongodbServer { port(it: &MongodbServer) -> u16; } }

/// This struct is exhaustive.
const fn replica_set(members: [MongodbServer; 3]) -> MongodbReplicaSet {
    MongodbReplicaSet { members }
}
