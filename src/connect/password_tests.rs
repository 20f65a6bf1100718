//! No store shows a `password=..`, wherever it stands in a URL. Nothing connects here, and no host
//! name is looked up.

use std::error::Error;
use std::io::{self, Write};
use std::sync::{Arc, Mutex};

use super::Connector;
use crate::STORES;

/// Each part that a store reads. A password is inserted at each `^`, and at the end.
const URLS: &[&str] = &[
    "redis://^app^:pw^@db.invalid^:6379^/1^?protocol=2^&timeout=1",
    "redis://db.invalid^:6379",
    "redis+unix:///run^/redis.sock^?user=app",
    "redis-cluster://:pw@a.invalid^:1^,b.invalid^?node=c.invalid",
    "redis-cluster://a.invalid^:1^,[::1]^:2",
    "redis-sentinel://a.invalid^/main^/0^?sentinelUsername=app",
    "redis-sentinel://:pw@a.invalid^?sentinelServiceName=main",
    "redis-sentinel://a.invalid#main",
    "fred+redis://app^:pw@db.invalid",
    "db.invalid^:6380",
    "postgres://^app^:pw^@db.invalid^:1^/shop^?sslmode=disable^&schema=a^&application_name=b",
    "postgres://db.invalid^:1^/shop^?options=-cjit=off^&passfile=file^&user=app",
    "postgres://db.invalid:1/shop",
    "host=db.invalid^ user=app^ dbname='shop^'",
    "mysql://^app^:pw^@db.invalid^:1^/shop^?table=t^&user=app^&charset=utf8",
    "jdbc:mysql://db.invalid:1/shop",
    "mysql://localhost/shop?socket=/run/mysql.sock",
    "mongodb://^app^:pw^@a.invalid^:1^,b.invalid^/shop^?replicaSet=s^&authSource=a^&appName=b",
    "mongodb://db.invalid:1/shop",
    "mongodb+srv://a.db.invalid",
    "etcd://^app^:pw^@a.invalid^:1^,b.invalid^/locks",
    "etcd://db.invalid^:1^?folder=locks",
    "file://^/var^/locks^?allow_network=true",
    "kubernetes://^shop^?context=c^&kubeconfig=file",
    "s3://^bucket^/locks^?region=r^&endpoint=http://127.0.0.1:1",
    "gs://bucket^/locks",
    "az://container^/locks^?account=a",
    "memory://name",
];

const SEPARATORS: [&str; 26] = [
    "", ",", ";", "&", "?", "/", "#", ":", "@", "|", "=", "+", "'", "\"", "\\", " ", "\t", "\n",
    ", ", "; ", "&amp;", "/?", "%20", "%26", "%2C", "%3B",
];

const NAMES: [&str; 5] = ["password", "Password", "PWD", "passwd", "sentinelPassword"];

/// Each part of a password contains this text. Some stores turn a host name into lower case.
const SECRET: &str = "hunter2";

/// The keys of hosted services are Base64.
const PASSWORDS: [&str; 5] = [
    "hunter2",
    "Hunter2=",
    "hunter2/hunter2+hunter2=",
    "hunter2,ssl=True",
    "hunter2;hunter2",
];

#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<u8>>>);

impl Log {
    fn take(&self) -> String {
        String::from_utf8(std::mem::take(&mut self.0.lock().unwrap())).unwrap()
    }
}

impl Write for Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// All that a user can see of a URL before its store connects, except for the log.
fn shown(url: &str) -> String {
    let connector = Connector::new(url);
    let mut texts = vec![format!("{connector:?}")];
    match connector.connect_lazy() {
        Ok(store) => {
            texts.push(format!("{store:?} {:?}", store.locks()));
            texts.extend(store.members().iter().filter_map(|member| member.address()));
        }
        Err(error) => {
            let chain = std::iter::successors(Some(&error as &dyn Error), |it| (*it).source());
            texts.extend(chain.map(|error| format!("{error} {error:?} {error:#?}")));
        }
    }
    texts.join(" ")
}

/// The URLs that `template` gives with a password behind each separator.
fn with_passwords(template: &str, random: &mut fastrand::Rng) -> Vec<String> {
    let mut urls = Vec::new();
    let places = template.match_indices('^').map(|(index, _)| index);
    for place in places.chain([template.len()]) {
        let (before, after) = template.split_at(place);
        for separator in SEPARATORS {
            let name = random.choice(NAMES).unwrap();
            let password = random.choice(PASSWORDS).unwrap();
            urls.push(format!("{before}{separator}{name}={password}{after}").replace('^', ""));
        }
    }
    // The end of this password looks like a host. Directly after a colon it could be one.
    for separator in [',', ';', '&', '?', ' '] {
        let url = template.replace('^', "");
        urls.push(format!("{url}{separator}password={SECRET}@{SECRET}"));
    }
    urls
}

#[test]
fn each_store_has_a_url_here() {
    for kind in STORES {
        let is_its = |url: &&str| kind.beginnings.iter().any(|it| url.starts_with(it));
        assert!(URLS.iter().any(is_its), "{}", kind.feature);
    }
}

#[test]
fn a_password_behind_any_separator_is_never_shown() {
    let log = Log::default();
    let writer = log.clone();
    let subscriber = tracing_subscriber::fmt()
        .with_max_level(tracing::Level::TRACE)
        .with_writer(move || writer.clone());
    let _default = tracing::subscriber::set_default(subscriber.finish());
    // This proves that the log receives the warnings of the stores.
    crate::backend::kit::warn("a warning of this test");
    assert!(log.take().contains("a warning of this test"));

    let mut random = fastrand::Rng::with_seed(lock_testkit::seed());
    let mut leaks = Vec::new();
    for template in URLS {
        let mut urls = with_passwords(template, &mut random).into_iter();
        leaks.extend(urls.find_map(|url| {
            let text = shown(&url) + &log.take();
            let has_secret = text.to_lowercase().contains(SECRET);
            has_secret.then(|| format!("{url:?} shows {text}"))
        }));
    }
    assert!(leaks.is_empty(), "{}", leaks.join("\n"));
}

#[test]
fn the_connection_string_of_azure_gets_the_form_of_a_url() {
    let text = shown("cache.invalid:6380,password=hunter2=,ssl=True");
    assert!(text.contains("rediss://:PASSWORD@host:6380"), "{text}");
}
