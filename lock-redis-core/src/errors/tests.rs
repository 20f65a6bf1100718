use super::*;

fn server(text: &str) -> Failure {
    Failure::new(FailureKind::ServerError, text)
}

/// If the client may have sent the request before, its failure describes only the last copy. An
/// earlier one may have met another server, or a password that was valid.
#[test]
fn an_error_is_known_not_applied_only_if_the_server_refused_to_begin() {
    use BackendErrorKind::{Permanent, Transient, Unknown};
    let transient = [
        "OOM command not allowed when used memory > 'maxmemory'",
        "MISCONF Redis is configured to save RDB snapshots",
        "LOADING Redis is loading the dataset in memory",
        "READONLY You can't write against a read only replica.",
        "CLUSTERDOWN The cluster is down",
        "MASTERDOWN Link with MASTER is down",
        "ASK 1 127.0.0.1:1",
        "MOVED 1 127.0.0.1:1",
        "TRYAGAIN Multiple keys request during rehashing of slot",
        "NOREPLICAS Not enough good replicas to write.",
        "BUSY Redis is busy running a script.",
        "ERR max number of clients reached",
        "ERR max concurrent connections exceeded",
    ];
    let credentials = [
        "NOAUTH Authentication required.",
        "WRONGPASS invalid username-password pair or user is disabled.",
    ];
    let permanent = [
        "NOPERM this user has no permissions to run the 'evalsha' command",
        "CROSSSLOT Keys in request don't hash to the same slot",
        "ERR unknown command 'EVALSHA', with args beginning with: 'secret'",
    ];
    let unknown = [
        "ERR Error running script: something",
        "WHATEVER next year's error",
    ];
    let check = |failure: &Failure, kinds: [BackendErrorKind; 2]| {
        let error = request_failed(failure);
        assert!(!format!("{error:?} {error}").contains("secret"));
        let resent = request_failed(&failure.clone().resent());
        assert_eq!([error.kind(), resent.kind()], kinds, "{failure:?}");
    };
    for (texts, kinds) in [
        (&transient[..], [Transient, Unknown]),
        (&credentials, [Permanent, Unknown]),
        (&permanent, [Permanent, Permanent]),
        (&unknown, [Unknown, Unknown]),
    ] {
        for text in texts {
            check(&server(text), kinds);
        }
    }
    for (failure, kinds) in [
        (FailureKind::Auth, [Permanent, Unknown]),
        (FailureKind::NotSent, [Transient, Unknown]),
        (FailureKind::Rejected, [Permanent, Permanent]),
        (FailureKind::Config, [Unknown, Unknown]),
        (FailureKind::Timeout, [Unknown, Unknown]),
        (FailureKind::Disconnected, [Unknown, Unknown]),
        (FailureKind::Protocol, [Unknown, Unknown]),
    ] {
        check(&Failure::new(failure, "the client's text"), kinds);
    }
}

#[test]
fn a_refusal_inside_a_script_was_not_applied_however_the_server_words_it() {
    use BackendErrorKind::{Permanent, Transient};
    for (text, kind) in [
        ("OOM command not allowed", Transient),
        ("@user_script: 12: OOM command not allowed", Transient),
        ("user_script:12: -OOM command not allowed", Transient),
        ("READONLY You can't write against a replica", Transient),
        ("ERR The user executing the script can't run", Permanent),
        ("@user_script: 7: executing the script can't", Permanent),
        ("NOPERM ACL failure in script: User x", Permanent),
        ("ERR invalid expire time in 'set' command", Permanent),
    ] {
        let error = refused_in_script("SET", text);
        assert_eq!(error.kind(), kind, "{text}");
        let said = error.to_string();
        assert!(said.contains("SET"), "{said}");
        assert!(!said.contains("user_script"), "{said}");
    }
}

#[test]
fn without_a_connection_nothing_was_applied() {
    use BackendErrorKind::{Permanent, Transient};
    for (failure, kind) in [
        (Failure::new(FailureKind::Timeout, ""), Transient),
        (Failure::new(FailureKind::Disconnected, ""), Transient),
        (Failure::new(FailureKind::Auth, ""), Permanent),
        (Failure::new(FailureKind::Config, ""), Permanent),
        (server("ERR max number of clients reached"), Transient),
        (server("ERR DB index is out of range"), Permanent),
        (server("WRONGPASS"), Permanent),
        // The next ones may be right.
        (server("WRONGPASS").with_new_credentials(), Transient),
    ] {
        let said = format!("{failure:?}");
        assert_eq!(cannot_connect("host:1", &failure).kind(), kind, "{said}");
    }
}

#[test]
fn refused_credentials_lead_to_the_way_to_write_a_password() {
    let error = cannot_connect("host:1", &server("WRONGPASS"));
    assert!(error.to_string().contains("`:password@`"), "{error}");
}

/// Every server has it, so the address is that of a sentinel.
#[test]
fn a_missing_command_to_select_a_database_leads_to_the_url_for_sentinels() {
    for (command, is_sentinel) in [("SELECT", true), ("HELLO", false)] {
        let text = format!("ERR unknown command '{command}', with args beginning with: '1' ");
        let error = cannot_connect("host:1", &server(&text));
        assert_eq!(error.kind(), BackendErrorKind::Permanent);
        let said = error.to_string();
        assert_eq!(said.contains("redis-sentinel://"), is_sentinel, "{said}");
    }
}

#[test]
fn keys_are_shown_only_if_the_user_may_not_access_them() {
    for (text, is_shown) in [
        ("NOPERM no permissions to access one of the keys", true),
        ("NOPERM No permissions to access a channel", true),
        ("NOPERM no permissions to run the 'get' command", false),
        ("OOM command not allowed", false),
    ] {
        let error = request_failed(&server(text).about(&["a", "b\n"]));
        let said = error.to_string();
        assert_eq!(said.contains(r#": "a", "b\n""#), is_shown, "{said}");
        assert_eq!(said.contains("--prefix"), is_shown, "{said}");
    }
}

/// Native commands get these errors, because they check the permissions without a script.
#[test]
fn only_a_denied_channel_leads_to_the_pattern_for_channels() {
    for (text, is_channel) in [
        ("NOPERM No permissions to access a channel", true),
        ("NOPERM no permissions to access one of the channels", true),
        ("NOPERM No permissions to access a key", false),
    ] {
        let said = request_failed(&server(text).about(&["channel"])).to_string();
        assert_eq!(said.contains("`&*`"), is_channel, "{said}");
    }
}

#[test]
fn a_missing_tls_feature_is_named_as_applications_enable_it() {
    for client in ["redis", "fred"] {
        let error = tls_is_disabled(client);
        assert_eq!(error.kind(), BackendErrorKind::Invalid);
        let feature = format!("`{client}-tls` of fencelock");
        assert!(error.to_string().contains(&feature), "{error}");
    }
}

#[test]
fn the_servers_text_is_one_short_line() {
    let text = sanitize(&format!("ERR a\r\nb{}", "x".repeat(1000)));
    assert!(text.len() <= MAX_SERVER_TEXT, "{text}");
    assert!(!text.contains('\n'), "{text}");
}

#[test]
fn an_error_before_sending_stays_unchanged_unless_an_earlier_copy_was_sent() {
    let message = "cannot connect to h:1: refused";
    let not_connected = || Err(Failure::from(BackendError::transient(message)));
    let [first, second] = [false, true].map(|is_resent| {
        let failure = failure::after_earlier_copy(is_resent, not_connected()).unwrap_err();
        request_failed(&failure)
    });
    assert_eq!(first.summary(), message);
    assert!(!first.may_have_been_applied() && second.may_have_been_applied());
}
