//! The proxy that understands Redis.

use std::net::SocketAddr;
use std::time::Duration;

use lock_testkit::proxy::{Action, Gate, Match, Matched, On, Proxy};

use crate::{is, sends};

types! {
    Action: Clone;
    Gate: Clone, Default;
    Match: Clone, Default;
    Matched: Clone;
    Proxy: ;
}

functions! {
    Proxy {
        url: fn(&Proxy) -> String,
        clear: fn(&Proxy),
        set_latency: fn(&Proxy, Duration),
        slice: fn(&Proxy, usize),
        lose_messages: fn(&Proxy, bool),
        blackhole: fn(&Proxy),
        reset_all: fn(&Proxy),
        open_connections: fn(&Proxy) -> usize,
        connections: fn(&Proxy) -> usize,
    }
    Match {
        any: fn() -> Match,
        acquire: fn() -> Match,
        renew: fn() -> Match,
        release: fn() -> Match,
        inspect: fn() -> Match,
    }
    On<'static> {
        action: fn(On<'static>, Action) -> Matched,
        count: fn(On<'static>) -> Matched,
    }
    Matched {
        count: fn(&Matched) -> u64,
    }
    Action {
        hold_request: fn(&Gate) -> Action,
        hold_request_and_cut: fn(&Gate) -> Action,
        hold_replies: fn(&Gate) -> Action,
        and_stall: fn(Action) -> Action,
        and_cut: fn(Action) -> Action,
    }
    Gate {
        new: fn() -> Gate,
        open: fn(&Gate),
    }
}

constant! {
    Proxy {
        address(it: &Proxy) -> SocketAddr;
        port(it: &Proxy) -> u16;
        on(it: &Proxy, requests: Match) -> On<'_>;
    }
    On<'static> {
        nth(it: On<'static>, n: u64) -> On<'static>;
        from(it: On<'static>, n: u64) -> On<'static>;
        always(it: On<'static>) -> On<'static>;
    }
    Action {
        pass() -> Action;
        stall_replies() -> Action;
        cut_after_forwarding() -> Action;
        cut_before_forwarding() -> Action;
        blackhole() -> Action;
    }
}

fn proxy(proxy: &Proxy, matched: &Matched) {
    sends::<Proxy>(Proxy::start(proxy.port()));
    sends::<Proxy>(Proxy::start_to(proxy.address()));
    sends::<()>(proxy.refuse_new());
    sends::<()>(proxy.ignore_new());
    sends::<()>(proxy.serve_new());
    sends::<()>(matched.reach(1_u64));
}

fn rules(key: impl AsRef<[u8]>, reply: Vec<u8>) {
    is::<Match>(Match::command(["GET"]).key(key));
    is::<Match>(Match::request(|_: &[Vec<u8>]| true).and(|_: &[Vec<u8>]| true));
    is::<Match>(Match::script(|_: &[Vec<u8>], _: &[Vec<u8>]| true));
    is::<[Action; 2]>([Action::inject("+OK"), Action::replace_reply(reply)]);
}
