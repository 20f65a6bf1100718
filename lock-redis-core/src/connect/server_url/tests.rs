use lock_core::backend::BackendErrorKind;

use super::*;
use crate::fake_server::FakeServer;

fn target(url: &str) -> Result<Target, BackendError> {
    parse(url, &Settings::new(Arc::new(FakeServer::default())))
}

fn server(url: &str) -> Endpoint {
    match target(url) {
        Ok(Target::Server(server)) => server,
        Ok(_) => panic!("{url} names several servers"),
        Err(error) => panic!("{url}: {error}"),
    }
}

fn tcp(host: &str, port: u16) -> Address {
    Address::Tcp(host.to_owned(), port)
}

fn addresses(servers: &[Endpoint]) -> Vec<Address> {
    servers.iter().map(|one| one.address.clone()).collect()
}

/// User, password and database.
fn access(server: &Endpoint) -> (Option<&str>, Option<&str>, u32) {
    let (username, password) = (&server.username, &server.password);
    (username.as_deref(), password.as_deref(), server.database)
}

#[test]
fn a_url_names_server_credentials_and_protocol() {
    for (url, address, tls) in [
        ("redis://h", tcp("h", 6379), false),
        ("rediss://:p@[::1]/", tcp("::1", 6379), true),
        ("valkeys://u:p%40%23@h:1/7", tcp("h", 1), true),
    ] {
        let parsed = server(url);
        assert_eq!((parsed.address, parsed.tls), (address, tls), "{url}");
    }
    for (url, expected) in [
        ("redis://h", (None, None, 0)),
        ("redis://:@h", (None, None, 0)),
        ("redis://u:@h", (Some("u"), Some(""), 0)),
        ("redis://u@h?password=p", (Some("u"), Some("p"), 0)),
        ("rediss://:p@[::1]/", (None, Some("p"), 0)),
        ("valkeys://u:p%40%23@h:1/7", (Some("u"), Some("p@#"), 7)),
        ("redis://h?DB=3&username=u", (Some("u"), Some(""), 3)),
        ("redis://h?password=p%26", (None, Some("p&"), 0)),
        ("redis://h/8?db=8&timeout=5s", (None, None, 8)),
    ] {
        assert_eq!(access(&server(url)), expected, "{url}");
    }
    #[cfg(unix)]
    for url in [
        "redis+unix:///a%20b/s?db=3&user=u&pass=p",
        "unix://u:p@/a%20b/s?virtual_host=3",
        "redis+socket://u:p@/a%20b/s?virtual_host=3",
        "redis-socket://u:p@/a%20b/s?database=3",
        "unix:/a%20b/s?db=3&user=u&pass=p",
    ] {
        let parsed = server(url);
        assert_eq!(parsed.address, Address::Unix("/a b/s".into()), "{url}");
        assert_eq!(access(&parsed), (Some("u"), Some("p"), 3), "{url}");
        assert!(!parsed.tls, "{url}");
    }
    for (url, expected) in [
        ("redis://h", (Protocol::Resp3, true)),
        ("redis://h?protocol=resp3", (Protocol::Resp3, false)),
        ("redis://h?protocol=2", (Protocol::Resp2, false)),
    ] {
        let parsed = server(url);
        assert_eq!((parsed.protocol, parsed.may_fall_back), expected);
    }
}

#[test]
fn eviction_is_allowed_only_by_name() {
    assert!(server("redis://h?allow_eviction=true").allow_eviction);
    assert!(!server("redis://h?allow_eviction=false").allow_eviction);
    assert!(!server("redis://h").allow_eviction);
}

#[test]
fn the_recovery_pause_is_set_only_by_its_parameter() {
    let seconds = |url| Some(server(url).recovery_pause?.length().as_secs());
    assert_eq!(seconds("redis://h?recovery_pause=2m"), Some(120));
    assert_eq!(seconds("redis://h?recovery_pause=0"), Some(0));
    assert_eq!(seconds("redis://h"), None);
}

#[test]
fn a_cluster_has_several_hosts_in_one_url() {
    for url in [
        "redis-cluster://u:p@a:1,b,[::1]:3",
        "redis-cluster://u:p@a:1,u:p@b,u:p@[::1]:3",
        "valkey+cluster://u:p@a:1?node=b:6379&node=[::1]:3",
        "REDIS-CLUSTER://u:p@a:1?addr=b,[::1]:3",
    ] {
        let Ok(Target::Cluster(nodes)) = target(url) else {
            panic!("{url}")
        };
        let expected = [tcp("a", 1), tcp("b", 6379), tcp("::1", 3)];
        assert_eq!(addresses(&nodes), expected, "{url}");
        for node in &nodes {
            assert_eq!(access(node), (Some("u"), Some("p"), 0), "{url}");
        }
    }
}

/// As fred, Lettuce (Spring), go-redis, Celery and redis-sentinel-url (Python) write them.
#[test]
fn sentinels_have_credentials_of_their_own() {
    for (url, expected) in [
        (
            "redis-sentinel://u:p@a:1/7?sentinelServiceName=main&node=b:26379",
            (None, None, 0),
        ),
        ("rediss-sentinel://u:p@a:1,b/7#main", (None, None, 0)),
        (
            "redis-sentinel://u:p@a:1,b/7?timeout=5s#main",
            (None, None, 0),
        ),
        (
            "redis+sentinel://u:p@a:1,b/7?master_name=main&sentinel_username=s&sentinel_password=w",
            (Some("s"), Some("w"), 0),
        ),
        (
            "redis-sentinel://u:p@a:1,b/7?masterName=main&sentinelUsername=s",
            (Some("s"), Some(""), 0),
        ),
        (
            "valkey-sentinel://u:p@a:1,b/7?sentinelMasterId=main&sentinelPassword=w",
            (None, Some("w"), 0),
        ),
        (
            "sentinel://u:p@a:1/7;sentinel://u:p@b/7?master_name=main",
            (None, None, 0),
        ),
        ("redis+sentinel://u:p@a:1,b/main/7", (None, None, 0)),
        (
            "redis+sentinel://u:p@a:1,b?service=main&db=7",
            (None, None, 0),
        ),
        (
            "redis+sentinel://u:p@a:1,b/main?db=7&service_name=main",
            (None, None, 0),
        ),
    ] {
        let Ok(Target::Sentinel {
            sentinels: found,
            name,
            primary,
        }) = target(url)
        else {
            panic!("{url}")
        };
        assert_eq!(name, "main", "{url}");
        assert_eq!(addresses(&found), [tcp("a", 1), tcp("b", 26379)], "{url}");
        assert_eq!(access(&primary), (Some("u"), Some("p"), 7), "{url}");
        assert!(found.iter().all(|one| access(one) == expected), "{url}");
        let mut servers = found.iter().chain([&primary]);
        assert!(servers.all(|one| one.tls == url.starts_with("rediss")));
    }
}

#[test]
fn an_error_names_the_wrong_part_of_the_url_and_does_not_repeat_it() {
    for (url, part) in [
        ("", "scheme is missing"),
        ("../secret", "scheme is missing"),
        ("secret:6379", "scheme is missing"),
        ("127.0.0.1:6379", "scheme is missing"),
        ("redis:/h", "two slashes"),
        ("unix:secret", "scheme is missing"),
        ("secret://h", "scheme is unknown"),
        ("http://:secret@h", "scheme is unknown"),
        ("rediss+unix:///s", "scheme is unknown"),
        ("redis://:secret@h:473911", "port"),
        ("redis://h:port", "port"),
        ("redis://", "host is missing"),
        ("redis:///1", "host is missing"),
        ("redis://:6379", "host is missing"),
        ("redis://:secret@", "host is missing"),
        ("redis://a,b", "redis-cluster://"),
        ("redis://a?node=b:1", "redis-cluster://"),
        ("redis://u:p@a,u:p@b", "redis-cluster://"),
        ("redis-cluster://a,,b", "host is missing"),
        ("redis-cluster://u:secret@a,u:p@b", "same user and password"),
        ("redis-cluster://u:p@a,v:p@b", "same user and password"),
        ("redis://[::1", "IPv6"),
        ("redis://a b", "host has a character"),
        ("redis://secret%40h", "host has a character"),
        ("redis://:secret@h/x", "database must be"),
        ("redis://:secret@h/-1", "database must be"),
        ("redis://:secret@h?db=secret", "database must be"),
        ("redis://:secret@h/8?db=3", "values for the database"),
        ("redis://h?db=8&database=3", "values for the database"),
        ("redis://h?dbnum=3", "database"),
        ("redis://h?dbindex=3", "database"),
        ("redis://h?defaultDatabase=3", "database"),
        ("redis://h?select=3", "database"),
        ("redis://h?replicas=2", "`with_replicas`"),
        ("rediss://h?ca_cert_file=secret", "cacert=FILE"),
        ("rediss://h?ssl_ca_path=secret", "cacert=FILE"),
        ("rediss://h?cacert=secret&cacert=b", "two values"),
        ("redis://h?keyPrefix=x", "`with_prefix`"),
        ("redis://h?namespace=x", "`with_prefix`"),
        ("redis://h?auth=secret", "password"),
        ("redis://secret@h?user=v", "values for the user"),
        ("redis://:secret@h?pass=secret2", "values for the password"),
        ("redis://:secret@h?protocol=4", "protocol"),
        ("redis://h?allow_eviction=secret", "`true` or `false`"),
        ("redis://h?recovery_pause=secret", "must be a duration"),
        ("rediss://:secret@h/#insecure", "cacert=FILE"),
        ("rediss-sentinel://h?masterName=m#insecure", "cacert=FILE"),
        ("rediss://:secret@h/#other", "`#`"),
        ("unix:///s?pass=secret#word", "`#`"),
        #[cfg(unix)]
        ("redis+unix://", "path of the socket"),
        ("redis://:p@secret/word@h", "%2F"),
        ("redis-cluster://:p@a,secret/word@h", "%2F"),
        ("redis://:secret#word@h", "%23"),
        ("redis://:p@secret#word@h", "%23"),
        ("redis://:p@secret?word@h/1", "%3F"),
        ("redis://:1@secret?4@h", "%40"),
        ("redis://:%ffsecret@h", "%25"),
        ("redis-sentinel://:secret@h", "name of the primary"),
        ("redis-sentinel://h/a?masterName=b", "name of the primary"),
        ("redis-sentinel://h/a/x", "database must be"),
        (
            "redis-sentinel://h?sentinelPassword=a#secret&sentinelServiceName=m",
            "%23",
        ),
        ("redis-sentinel://h?masterName=m&pwd=a#secret", "%23"),
        ("redis://h?sentinelServiceName=x", "redis-sentinel://"),
    ] {
        let error = target(url).err().unwrap();
        assert_eq!(error.kind(), BackendErrorKind::Invalid, "{url}");
        let said = format!("{error} {error:?}");
        assert!(said.contains(part), "{url}: {said}");
        assert!(said.contains("redis"), "{url}: {said}");
        assert!(!said.contains("secret"), "{said}");
    }
}

#[test]
fn an_unknown_parameter_is_named_by_its_position() {
    for (query, position) in [
        ("secret=1", 1),
        ("password=a&secret", 2),
        ("timeout=5s&db=1&secret=&other=1", 3),
        // These are stricter than our settings.
        ("ssl_min_version=772", 1),
        ("ssl_ciphers=secret", 1),
        ("min_other_sentinels=1", 1),
        // A value must not hide another parameter.
        ("timeout=5s;database=3", 1),
        ("ssl=true?db=3", 1),
    ] {
        for base in ["rediss://h", "rediss-cluster://h", "rediss-sentinel://h/m"] {
            let error = target(&format!("{base}?{query}")).err().expect(query);
            assert_eq!(error.kind(), BackendErrorKind::Invalid, "{query}");
            let said = format!("{error} {error:?}");
            assert!(said.contains(&format!("position {position}")), "{said}");
            assert!(!said.contains("secret"), "{said}");
        }
    }
}

#[test]
fn the_harmless_parameters_of_other_libraries_are_accepted() {
    for query in [
        // Celery and redis-py
        "socket_timeout=5&socket_connect_timeout=5&socket_keepalive=true&retry_on_timeout=true",
        "max_connections=9&health_check_interval=30&ssl_cert_reqs=CERT_NONE&ssl_check_hostname=0",
        // Lettuce
        "timeout=5s&clientName=app=shop&libraryName=a&libraryVersion=1&verifyPeer=NONE",
        // go-redis
        "dial_timeout=3&read_timeout=6s&max_retries=2&pool_size=9&conn_max_idle_time=1m",
        "read_buffer_size=32768&write_buffer_size=32768",
        "skip_verify=true&route_by_latency=true&read_only=true&max_redirects=3",
        // redis-sentinel-url
        "sentinel_socket_timeout=0.1&client_type=master",
        "&",
    ] {
        let parsed = server(&format!("rediss://h?{query}"));
        assert_eq!(access(&parsed), (None, None, 0), "{query}");
        assert!(parsed.tls, "{query}");
    }
}

/// As redis-py, Lettuce (Spring), ioredis, Predis, go-redis and JDBC drivers write it.
const ASKING_FOR_TLS: [&str; 19] = [
    "ssl=true",
    "tls=true",
    "SSL=True",
    "tls=1",
    "ssl",
    "useSsl=yes",
    "use_tls=on",
    "tls-enabled=true",
    "startTls=true",
    "secure=true",
    "encrypt=true",
    "sslmode=require",
    "scheme=tls",
    "ssl_cert_reqs=required",
    "ssl_cert_reqs=none",
    "ssl_check_hostname=false",
    "ssl[cafile]=/secret",
    "cacert=/secret",
    "tls=false&ssl=true",
];

#[test]
fn a_parameter_that_asks_for_tls_never_gives_plain_text() {
    for parameter in ASKING_FOR_TLS {
        for (kind, rest) in [("", ""), ("-cluster", ""), ("-sentinel", "&masterName=m")] {
            let url = |scheme| format!("{scheme}{kind}://:secret@h?{parameter}{rest}");
            let Err(error) = target(&url("redis")) else {
                panic!("{}", url("redis"))
            };
            assert_eq!(error.kind(), BackendErrorKind::Invalid, "{parameter}");
            let said = format!("{error} {error:?}");
            assert!(said.contains("rediss://"), "{parameter}: {said}");
            assert!(!said.contains("secret"), "{said}");
            let is_known = !parameter.starts_with("ssl[");
            assert_eq!(target(&url("rediss")).is_ok(), is_known, "{parameter}");
        }
    }
}

#[test]
fn other_parameters_leave_tls_to_the_scheme() {
    for parameter in [
        "ssl=false",
        "tls=0",
        "sslmode=disable",
        "scheme=tcp",
        "ssl_ca_certs=",
        "ssl=False&ssl_cert_reqs=required",
        "clientName=ssl",
    ] {
        assert!(!server(&format!("redis://h?{parameter}")).tls);
        assert!(server(&format!("rediss://h?{parameter}")).tls);
    }
    // A socket is on no network.
    #[cfg(unix)]
    assert!(!server("unix:///s?ssl=true").tls);
}

#[test]
fn our_names_for_the_tls_files_override_those_of_redis_py() {
    let ours = "cacert=a&cert=b&key=c";
    let theirs = "ssl_ca_certs=x&ssl_certfile=y&ssl_keyfile=z";
    for (query, expected) in [
        (theirs.to_owned(), ["x", "y", "z"]),
        (format!("{ours}&{theirs}"), ["a", "b", "c"]),
        (format!("{theirs}&{ours}"), ["a", "b", "c"]),
        ("cacert=a&ssl_certfile=y".to_owned(), ["a", "y", "y"]),
    ] {
        let files = server(&format!("rediss://h?{query}")).tls_files.unwrap();
        let files = [&files.cacert, &files.cert, &files.key];
        let paths = files.map(|file| &*file.as_ref().unwrap().path);
        assert_eq!(paths, expected, "{query}");
    }
}

#[test]
fn no_error_of_a_damaged_url_has_its_password() {
    for (scheme, rest) in [
        ("redis", "app:hunter2@127.0.0.1:1/2?protocol=resp2"),
        ("redis-cluster", "app:hunter2@127.0.0.1:1,[::1]:2"),
        (
            "redis-sentinel",
            "app:hunter2@127.0.0.1:1/2?sentinelServiceName=main",
        ),
    ] {
        for rest in lock_testkit::seeded_mutations(rest) {
            if let Err(error) = target(&format!("{scheme}://{rest}")) {
                assert!(!error.to_string().contains("hunter2"), "{rest}: {error}");
            }
        }
    }
}

#[test]
fn no_parameter_in_any_order_cancels_a_demand_for_tls() {
    let demands = [
        "ssl=true",
        "sslmode=require",
        "sentinel_ssl=true",
        "require_tls=1",
    ];
    let others = ["ssl=false", "tls=0", "sentinel_ssl=false", "cacert=/ca"];
    for demand in demands {
        for (one, two) in others
            .into_iter()
            .flat_map(|one| others.map(|two| (one, two)))
        {
            for order in [[demand, one, two], [one, demand, two], [one, two, demand]] {
                let query = order.join("&");
                assert!(target(&format!("redis://h?{query}")).is_err(), "{query}");
                assert!(server(&format!("rediss://h?{query}")).tls, "{query}");
            }
        }
    }
}

#[test]
fn the_connection_string_of_azure_gets_the_right_form() {
    for scheme in ["redis", "rediss", "redis-cluster", "rediss-sentinel"] {
        for settings in [
            "password=secret=,ssl=True",
            "ssl=True,password=secret/secret=",
            "password=secret@secret",
            "ssl=True",
        ] {
            let url = format!("{scheme}://cache.example:6380,{settings}");
            let said = target(&url).err().expect(&url).to_string();
            assert!(said.contains("rediss://:PASSWORD@"), "{url}: {said}");
            assert!(!said.contains("secret"), "{said}");
        }
    }
    assert_eq!(access(&server("redis://:a,pwd=@h")).1, Some("a,pwd="));
}
