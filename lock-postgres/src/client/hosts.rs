//! The hosts of a URL. tokio-postgres tries them sequentially, without a login timeout. So each
//! host gets its own settings, and the backend kit of lock-core chooses among them.

use std::ops::Range;

use tokio_postgres::Config;
use tokio_postgres::config::Host;

const DEFAULT_PORT: u16 = 5432;

/// The addresses of the servers, or else their names. With an address, the name is only for the
/// certificate.
pub(super) fn names(config: &Config) -> Vec<String> {
    let addresses = config.get_hostaddrs().iter().map(ToString::to_string);
    let names = config.get_hosts().iter().map(|host| match host {
        Host::Tcp(name) => name.clone(),
        #[cfg(unix)]
        Host::Unix(path) => path.display().to_string(),
    });
    if config.get_hostaddrs().is_empty() {
        names.collect()
    } else {
        addresses.collect()
    }
}

/// The port of the host with this index.
pub(super) fn port(config: &Config, index: usize) -> u16 {
    let ports = config.get_ports();
    let port = ports.get(index).or(ports.first());
    port.copied().unwrap_or(DEFAULT_PORT)
}

/// The host name that `config` leads to, if it is the only host and has no address yet.
pub(super) fn name_to_look_up(config: &Config) -> Option<&str> {
    match (config.get_hosts(), config.get_hostaddrs()) {
        ([Host::Tcp(name)], []) => Some(name),
        _ => None,
    }
}

/// Splits the settings into one configuration per host.
///
/// The settings are not split if a copy would differ from the original. That happens if the lists
/// of hosts, addresses and ports do not match, which the client then reports. It also happens with
/// a setting that a later version of the client adds, which must not be lost.
pub(super) fn split(config: &Config) -> Vec<Config> {
    let count = names(config).len();
    let lengths = [config.get_hosts().len(), config.get_ports().len()];
    let fit = matches!(lengths, [hosts, ports] if [0, count].contains(&hosts) && [0, 1, count].contains(&ports));
    let mut whole = copy(config, 0..count);
    for port in config.get_ports() {
        whole.port(*port);
    }
    if count < 2 || !fit || whole != *config {
        return vec![config.clone()];
    }
    let one = |index: usize| {
        let mut one = copy(config, index..index.saturating_add(1));
        one.port(port(config, index));
        one
    };
    (0..count).map(one).collect()
}

/// The same settings with some of the hosts, and without ports. The client cannot remove a host.
fn copy(config: &Config, hosts: Range<usize>) -> Config {
    let mut copy = Config::new();
    for host in config.get_hosts().get(hosts.clone()).unwrap_or_default() {
        match host {
            Host::Tcp(name) => copy.host(name),
            #[cfg(unix)]
            Host::Unix(path) => copy.host_path(path),
        };
    }
    for address in config.get_hostaddrs().get(hosts).unwrap_or_default() {
        copy.hostaddr(*address);
    }
    macro_rules! copy_if_set {
        ($($setter:ident: $value:expr,)*) => {$(
            if let Some(value) = $value {
                copy.$setter(value);
            }
        )*};
    }
    copy_if_set! {
        user: config.get_user(),
        password: config.get_password(),
        dbname: config.get_dbname(),
        options: config.get_options(),
        application_name: config.get_application_name(),
        connect_timeout: config.get_connect_timeout().copied(),
        tcp_user_timeout: config.get_tcp_user_timeout().copied(),
        keepalives_interval: config.get_keepalives_interval(),
        keepalives_retries: config.get_keepalives_retries(),
    }
    copy.ssl_mode(config.get_ssl_mode())
        .ssl_negotiation(config.get_ssl_negotiation())
        .keepalives(config.get_keepalives())
        .keepalives_idle(config.get_keepalives_idle())
        .target_session_attrs(config.get_target_session_attrs())
        .channel_binding(config.get_channel_binding())
        .load_balance_hosts(config.get_load_balance_hosts());
    copy
}

#[cfg(test)]
mod tests {
    use super::*;

    const SETTINGS: &str = "user=app password=secret dbname=shop options=-csearch_path=locks \
        application_name=web sslmode=require sslnegotiation=direct connect_timeout=7 \
        tcp_user_timeout=8 keepalives=0 keepalives_idle=9 keepalives_interval=10 \
        keepalives_retries=11 target_session_attrs=read-write channel_binding=require \
        load_balance_hosts=random";

    fn config(hosts: &str) -> Config {
        format!("{hosts} {SETTINGS}").parse().unwrap()
    }

    #[test]
    fn each_host_has_its_port_its_address_and_all_other_settings() {
        for (hosts, first, second) in [
            ("host=a,b", "host=a port=5432", "host=b port=5432"),
            ("host=a,b port=1", "host=a port=1", "host=b port=1"),
            ("host=a,/run port=1,2", "host=a port=1", "host=/run port=2"),
            (
                "hostaddr=::1,::2 port=1",
                "hostaddr=::1 port=1",
                "hostaddr=::2 port=1",
            ),
            (
                "host=a,b hostaddr=::1,::2 port=1",
                "host=a hostaddr=::1 port=1",
                "host=b hostaddr=::2 port=1",
            ),
        ] {
            assert_eq!(
                split(&config(hosts)),
                [first, second].map(config),
                "{hosts}"
            );
        }
    }

    #[test]
    fn lists_that_do_not_fit_are_left_to_the_client() {
        for hosts in [
            "host=a,b port=1,2,3",
            "host=a hostaddr=::1,::2",
            "host=a,b,c hostaddr=::1,::2",
        ] {
            assert_eq!(split(&config(hosts)), [config(hosts)], "{hosts}");
        }
    }
}
