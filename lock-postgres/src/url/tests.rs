use super::*;

/// `variables` has spaces between its `NAME=value`.
fn read_with(url: &str, variables: &str) -> Result<Settings, String> {
    read(url, &|name| {
        let mut all = variables.split(' ').filter_map(|it| it.split_once('='));
        all.find(|it| it.0 == name).map(|it| it.1.to_owned())
    })
}

fn settings(url: &str) -> Settings {
    read_with(url, "").unwrap()
}

fn error(url: &str) -> String {
    read_with(url, "").err().unwrap()
}

fn config(words: &str) -> Config {
    words.parse().unwrap()
}

#[test]
fn the_urls_of_other_clients_name_the_same_database() {
    let expected = config("host=db port=6543 user=app@corp password=p/w dbname=shop");
    for url in [
        "postgres://app%40corp:p%2Fw@db:6543/shop",
        "postgresql://app%40corp:p/w@db:6543/shop?",
        "postgresql+psycopg2://app%40corp:p%2Fw@db:6543/shop",
        "jdbc:postgresql://db:6543/shop?user=app@corp&password=p/w&prepareThreshold=0",
        "postgres://other:x@db:1/other?port=6543&dbname=shop&user=app%40corp&password=p/w",
        "postgres:///shop?host=db&port=6543&user=app%40corp&password=p/w&pgbouncer=true",
        "host=db port = 6543 user='app@corp' password=p\\/w dbname=shop gssencmode=disable",
        "postgres://app%40corp:p%2Fw@db:6543/shop?statement-cache-capacity=0&connection_limit=1\
         &pool_timeout=0&target_session_attrs=primary",
    ] {
        assert_eq!(settings(url).config, expected, "{url}");
    }
}

#[test]
fn a_url_that_tokio_postgres_accepts_keeps_its_meaning() {
    for url in [
        "postgres://app:a?b=c#d%ff@one:1,[::1]:2,%2Frun:3/my%20shop",
        "postgres://app@one:1,two:2/?options=-c%20search_path%3Da&application_name=a+b",
        "postgres://db:1?options=-c%20app.password%3Dx",
        "postgres://db:1?keepalives_retries=3&connect_timeout=4&channel_binding=require",
        "postgres://?host=one&port=1&options=-ca=b",
        r"host=one,two port=1 password='a \'b\' c' load_balance_hosts=random",
    ] {
        assert_eq!(settings(url).config, config(url), "{url}");
    }
}

#[test]
fn the_recovery_pause_is_a_duration() {
    let pause = |url| settings(url).recovery_pause;
    assert_eq!(pause("postgres://db"), RecoveryPause::default());
    assert!(pause("postgres://db?recovery_pause=0").is_off());
    assert_eq!(pause("host=db recovery_pause=2m").length().as_secs(), 120);
    assert!(error("postgres://db?recovery_pause=5").contains("must be a duration"));
}

#[test]
fn each_way_to_name_a_schema_counts() {
    for query in [
        "schema=a_1",
        "currentSchema=A_1",
        "options[search_path]=a_1",
    ] {
        let table = settings(&format!("postgres://db?{query}")).table;
        assert_eq!(table.schema(), Some("a_1"), "{query}");
    }
    for (query, options) in [
        ("currentSchema=a,%20b", r"-c search_path=a,\ b"),
        ("options[role]=a&options=-cb=c", "-c role=a -cb=c"),
        ("options=-c+search_path%3Da", "-c search_path=a"),
    ] {
        let settings = settings(&format!("postgres://db?{query}"));
        assert_eq!(settings.config.get_options(), Some(options));
        assert_eq!(settings.table.schema(), None);
    }
    assert!(error("postgres://db?schema=").contains("1 to 63 bytes"));
}

#[test]
fn the_url_comes_before_the_variables_in_all_that_concerns_tls() {
    let mode = |query: &str, variables| {
        let read = read_with(&format!("postgres://db?{query}"), variables);
        read.unwrap().security.mode
    };
    assert_eq!(mode("", ""), Mode::Prefer);
    assert_eq!(mode("", "PGSSLMODE=require"), Mode::Require);
    assert_eq!(mode("ssl-mode=allow", "PGSSLMODE=require"), Mode::Allow);
    assert_eq!(mode("ssl=true", "PGSSLMODE=disable"), Mode::VerifyFull);
    assert_eq!(mode("ssl=true&sslmode=verify-ca", ""), Mode::VerifyCa);
    assert_eq!(mode("sslrootcert=system", ""), Mode::VerifyFull);
    assert_eq!(
        mode("gssencmode=disable", "PGGSSENCMODE=require"),
        Mode::Prefer
    );
    assert_eq!(mode("", "PGREQUIRESSL=1"), Mode::Require);
    for variable in [
        "PGSSLMODE=on",
        "PGSSLCRL=file",
        "PGGSSENCMODE=require",
        "PGSSLNEGOTIATION=direct",
    ] {
        assert!(read_with("postgres://db", variable).is_err(), "{variable}");
    }
}

#[test]
fn variables_fill_in_a_url_without_a_host() {
    let variables = "PGHOST=db PGPORT=1 PGUSER=app PGDATABASE=shop PGPASSWORD=pw PGOPTIONS=-ca=b";
    let read = |url| read_with(url, variables).unwrap().config;
    let rest = "host=db user=app password=pw options=-ca=b";
    assert_eq!(
        read("postgres://"),
        config(&format!("{rest} port=1 dbname=shop"))
    );
    assert_eq!(
        read("postgres://:2/b"),
        config(&format!("{rest} port=2 dbname=b"))
    );
    assert_eq!(
        settings("postgres://:1").config,
        config("host=localhost port=1")
    );
}

#[test]
fn the_port_the_user_and_the_database_come_from_variables_as_for_psql() {
    for (url, expected) in [
        ("postgres://db", "host=db port=1 user=app dbname=shop"),
        ("host=db,other", "host=db,other port=1 user=app dbname=shop"),
        ("postgres://db/b", "host=db port=1 user=app dbname=b"),
        ("postgres://a@db:2/b", "host=db port=2 user=a dbname=b"),
        // For psql, the comma in a URL gives each host the default port.
        ("postgres://a@x,y/b", "host=x,y port=, user=a dbname=b"),
    ] {
        let settings = read_with(url, "PGPORT=1 PGUSER=app PGDATABASE=shop");
        assert_eq!(settings.unwrap().config, config(expected), "{url}");
    }
}

#[test]
fn the_last_host_parameter_replaces_other_hosts_as_for_psql() {
    for (url, expected) in [
        (
            "postgres://app@localhost/shop?host=/cloudsql/project:region:db",
            "host=/cloudsql/project:region:db user=app dbname=shop",
        ),
        ("postgres://a:1?host=b", "host=b port=1"),
        ("postgres://a?host=b&host=c,d", "host=c,d"),
        ("host=a host=b", "host=b"),
    ] {
        assert_eq!(settings(url).config, config(expected), "{url}");
    }
}

#[test]
fn spaces_and_newlines_around_a_url_are_ignored() {
    for url in [
        "postgres://db/shop\n",
        " postgres://db/shop?sslmode=disable\r\n",
        "host=db dbname=shop\n",
    ] {
        let expected = config("host=db dbname=shop");
        assert_eq!(settings(url).config, expected, "{url:?}");
    }
    let escaped = settings(r"host=db password=a\ ").config;
    assert_eq!(escaped.get_password(), Some(b"a ".as_slice()));
}

#[test]
fn a_variable_that_would_move_the_locks_is_rejected_with_a_cure_that_keeps_them() {
    for (url, variable, advice, cure) in [
        ("host=db", "PGHOSTADDR=::1", "`hostaddr=`", "hostaddr=::2"),
        ("host=db", "PGOPTIONS=-crole=a", "`schema=`", "schema=b"),
        (
            "host=db",
            "PGOPTIONS=--Search-Path=a",
            "`schema=`",
            "schema=b",
        ),
        (
            "host=db port=1",
            "PGSERVICE=shop",
            "`port`, `user`, `dbname` and `sslmode`",
            "user=a dbname=b sslmode=require",
        ),
    ] {
        let error = read_with(url, variable).err().unwrap();
        let (name, _) = variable.split_once('=').unwrap();
        assert!(error.contains(advice), "{error}");
        assert!(error.contains(&format!("unset {name}")), "{error}");
        assert!(read_with(&format!("{url} {cure}"), variable).is_ok());
    }
    assert!(read_with("postgres://", "PGSERVICE=shop").is_err());
    let same = "PGHOST=other PGUSER=other PGOPTIONS=-cjit=off";
    let settings = read_with("postgres://app@db", same).unwrap();
    assert_eq!(settings.config, config("host=db user=app"));
    let of_restore = "PGOPTIONS=-csession_replication_role=replica";
    assert!(read_with("postgres://app@db", of_restore).is_ok());
}

#[test]
fn a_setting_that_cannot_be_honoured_is_refused_with_its_cure() {
    for (query, cure) in [
        ("gssencmode=require", "sslmode=require"),
        ("sslcrl=file", "from_config"),
        ("service=shop", "host, port, user and database"),
        ("target_session_attrs=standby", "primary"),
        ("sslcert=file", "both sslcert and sslkey"),
        ("sslmod=require", "`sslmod`"),
        ("port=x", "port"),
    ] {
        let error = error(&format!("postgres://db?{query}"));
        assert!(error.contains(cure), "{error}");
    }
}

#[test]
fn a_url_that_asks_for_pipelining_is_accepted() {
    assert_eq!(
        settings("postgres://db?pipelining=always").config,
        settings("postgres://db").config
    );
}

#[test]
fn no_error_contains_a_password() {
    for url in [
        "",
        "s3cret",
        "postgres://app:s3@x?cret=1@h/db",
        "postgres://app:s3@cret@h/db",
        "postgres://app:s3cret/db",
        "postgres://?app:s3cret/db?sslmode=require",
        "host=h password=s3 cret",
        "host=h password=s3 cret=1",
        "host=h password='s3cret",
        "mysql://app:s3cret@h?a=b",
        "postgres://app@h/db|redis://:s3cret@r",
        "postgres://app@h/db?options=x|redis://:s3cret@r",
        "postgres://h/db?schema=x|redis://:s3cret@r",
        "postgres://h?sslpassword=s3cret",
    ] {
        assert!(!error(url).contains("cret"), "{url}");
    }
}

#[test]
fn no_error_of_a_damaged_url_has_its_password() {
    let valid = [
        "postgres://app:hunter2@a:1,[::1]:2/shop?sslmode=require",
        "host=db user='app' password=hunter2 port=1",
    ];
    for url in valid.into_iter().flat_map(lock_testkit::seeded_mutations) {
        let said = read_with(&url, "").err().unwrap_or_default();
        assert!(!said.contains("hunter2"), "{url:?}: {said}");
    }
}

#[test]
fn a_password_inside_another_value_is_refused() {
    for url in [
        "postgres://db/shop&password=hunter2",
        "postgres://db/shop;pwd=hunter2",
        "postgres://db?user=a;password=hunter2",
        "host=db user= password=hunter2",
    ] {
        assert!(!error(url).contains("hunter2"), "{url}");
    }
}

#[test]
fn what_psql_reads_in_another_way_is_rejected() {
    for (url, cure) in [
        ("postgres://db?options=-ca=b&options=-cc=d", "`options`"),
        ("postgres://db?schema=a&options=-ca=b&options=", "`options`"),
        ("postgres://db?sslmode=", "`sslmode` is empty"),
        ("postgres://db?sslmode=prefer&ssl=true", "ssl=true"),
        ("postgres://db?sslmode=disable&sslrootcert=system", "remove"),
    ] {
        assert!(error(url).contains(cure), "{url}");
    }
}

#[test]
fn the_end_of_a_password_is_not_taken_for_a_host_and_a_database() {
    assert!(error("postgres://app:x@y/z@db/shop").contains("%40"));
    for (url, database) in [
        ("postgres://u:p@db/team@prod", "team@prod"),
        ("postgres://u:p@db/a/team@prod", "a/team@prod"),
        ("postgres://u:p@db/team%40prod/a", "team@prod/a"),
    ] {
        assert_eq!(settings(url).config.get_dbname(), Some(database));
    }
}

/// As in libpq, the last `sslmode` counts, and it overrides `ssl`.
#[test]
fn tls_parameters_in_any_order_never_turn_tls_off_silently() {
    let spellings = [
        ("sslmode=disable", Mode::Disable),
        ("ssl-mode=prefer", Mode::Prefer),
        ("sslmode=require", Mode::Require),
        ("ssl-mode=verify-full", Mode::VerifyFull),
        ("ssl=false", Mode::Disable),
        ("ssl=require", Mode::Require),
        ("ssl=true", Mode::VerifyFull),
    ];
    for first in spellings {
        for second in spellings {
            for third in spellings {
                let all = [first, second, third];
                let query = all.map(|(parameter, _)| parameter).join("&");
                let read = read_with(&format!("postgres://db?{query}"), "");
                let strictest = first.1.max(second.1).max(third.1);
                let last = all
                    .iter()
                    .rfind(|(parameter, _)| parameter.contains("mode"));
                let mode = last.map_or(strictest, |(_, mode)| *mode);
                let is_weakened = mode < Mode::Require && strictest >= Mode::Require;
                let found = read.ok().map(|settings| settings.security.mode);
                assert_eq!(found, (!is_weakened).then_some(mode), "{query}");
            }
        }
    }
    for query in [
        "ssl=false&sslrootcert=system",
        "ssl-ca=system&ssl-mode=DISABLE",
    ] {
        assert!(error(&format!("postgres://db?{query}")).contains("turns TLS off"));
    }
}

#[test]
fn an_unknown_parameter_has_its_position_if_its_name_may_be_secret() {
    for url in [
        "postgres://db?ssl=false&ssl=true&hunter2=1",
        "postgres://db?password=a&port=1&hunter=1",
        "host=db password=a hunter=1",
    ] {
        let error = error(url);
        assert!(error.contains("at position 3"), "{error}");
        assert!(!error.contains("hunter"), "{error}");
    }
}
