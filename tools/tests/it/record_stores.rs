//! Leases and objects keep their promises under the nemesis.

use fixtures::{bucket, cluster};

use crate::runs::{ALL_KINDS, assert_sound, command};

/// The nemesis gets only dummy keys, so it finds no real credentials. One server has one clock, and
/// needs no margin.
fn run_soundly(url: &str) {
    let mut nemesis = command("--processes 3", &[format!("{url}&margin=0s")]);
    nemesis.env_clear().envs(bucket::KEYS);
    assert_sound(nemesis, &ALL_KINDS);
}

fn run_in_bucket(kind: bucket::Kind) {
    if kind.is_here() {
        let server = bucket::Server::start(kind);
        run_soundly(&server.url(server.port(), "folder"));
    }
}

#[test]
fn kubernetes_keeps_its_promises() {
    if cluster::is_here() {
        let server = cluster::ApiServer::start("");
        run_soundly(&server.url("admin", server.port(), &server.new_namespace()));
    }
}

#[test]
fn buckets_on_minio_keep_their_promises() {
    run_in_bucket(bucket::Kind::Minio);
}

#[test]
fn buckets_on_azurite_keep_their_promises() {
    run_in_bucket(bucket::Kind::Azurite);
}
