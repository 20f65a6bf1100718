//! Late copies and slow responses behind Sentinel and on a cluster, which open connections in their
//! own ways. Only a client that is not `PATIENT` has the default timeouts.

use lock_testkit::deployment::Deployment;

use crate::support::*;

mod sentinel {
    use super::*;
    use crate::setups::sentinel::{monitor, start};

    /// A server, and a sentinel that names the port of each client as its primary.
    struct Monitored<const PATIENT: bool>(RedisServer, RedisSentinel);

    impl<const PATIENT: bool> Deployment for Monitored<PATIENT> {
        type Backend = Backend;

        async fn start() -> Self {
            Self(RedisServer::start(), start())
        }

        fn ports(&self) -> Vec<u16> {
            vec![self.0.port()]
        }

        async fn client(&self, ports: &[u16]) -> Result<Backend, BackendError> {
            // A name of its own, because `monitor` removes an earlier primary of the same name.
            let (sentinel, name) = (&self.1.sentinels[0], format!("p{}", &owner().expose()[..8]));
            monitor(sentinel, &name, ports[0]);
            let builder = Backend::sentinel([sentinel.url()], name);
            let builder = if PATIENT { patient(builder) } else { builder };
            builder.connect().await
        }
    }

    lock_testkit::backend_tests!(deployment = Monitored<true>, only late_copies);

    mod defaults {
        lock_testkit::backend_tests!(deployment = super::Monitored<false>, only slowness);
    }
}

mod cluster {
    use std::io;

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::{TcpListener, TcpStream};

    use super::*;
    use crate::support::fixture::url_at;

    /// A cluster of one node. It can announce only one port, and each client needs its own. So a
    /// relay for each client puts its port into the replies.
    struct Relayed<const PATIENT: bool>(RedisCluster);

    impl<const PATIENT: bool> Deployment for Relayed<PATIENT> {
        type Backend = Backend;

        async fn start() -> Self {
            Self(RedisCluster::with(&RedisOptions::new(), 1, 0))
        }

        fn ports(&self) -> Vec<u16> {
            vec![self.0.nodes[0].port()]
        }

        async fn client(&self, ports: &[u16]) -> Result<Backend, BackendError> {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let own = listener.local_addr().unwrap().port();
            let (to, announced) = (ports[0], self.ports()[0]);
            Handle::current().spawn(async move {
                while let Ok((client, _)) = listener.accept().await {
                    Handle::current().spawn(relay(client, to, [announced, own]));
                }
            });
            let builder = Backend::cluster([url_at(own)]);
            let builder = if PATIENT { patient(builder) } else { builder };
            builder.connect().await
        }
    }

    /// Connects `client` to the port `to`, and replaces one number in the replies by another.
    async fn relay(mut client: TcpStream, to: u16, numbers: [u16; 2]) -> io::Result<()> {
        let mut server = TcpStream::connect(("127.0.0.1", to)).await?;
        let ((mut requests, mut back), (mut replies, mut forth)) = (client.split(), server.split());
        let [old, new] = numbers.map(|number| format!("\r\n:{number}\r\n").into_bytes());
        let answer = async {
            let mut data = Vec::with_capacity(1 << 16);
            while replies.read_buf(&mut data).await? > 0 {
                if let Some(at) = data.windows(old.len()).position(|part| part == old) {
                    data.splice(at..at + old.len(), new.clone());
                }
                back.write_all(&data).await?;
                data.clear();
            }
            Ok(())
        };
        tokio::select! {
            ended = answer => ended,
            ended = tokio::io::copy(&mut requests, &mut forth) => ended.map(drop),
        }
    }

    lock_testkit::backend_tests!(deployment = Relayed<true>, only late_copies);

    mod defaults {
        lock_testkit::backend_tests!(deployment = super::Relayed<false>, only slowness);
    }
}
