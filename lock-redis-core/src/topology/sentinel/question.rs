//! Asking one sentinel for the address of the primary.

use crate::driver::{Client, Connection};
use crate::endpoint::{Address, Endpoint};
use crate::failure::{Failure, FailureKind};
use crate::reply::Reply;
use crate::topology::server::connect;

/// The sentinels to ask, and the name of the primary for them.
pub(super) struct Question<C: Client> {
    pub(super) sentinels: Vec<Endpoint<C::Settings>>,
    pub(super) name: String,
}

impl<C: Client> Question<C> {
    /// Asks `sentinel` over `connection`, or over a new one. A connection that works is left there.
    pub(super) async fn ask(
        &self,
        sentinel: &Endpoint<C::Settings>,
        connection: &mut Option<C::Connection>,
    ) -> Result<Address, Failure> {
        let ask = async {
            let open = match connection.take() {
                Some(open) => open,
                None => connect::<C>(sentinel).await?.0,
            };
            let question = ["SENTINEL", "GET-MASTER-ADDR-BY-NAME", &self.name];
            let reply = open.send(&question).await?;
            *connection = Some(open);
            Ok::<_, Failure>(reply)
        };
        let answer = tokio::time::timeout(sentinel.connect_timeout.mul_f64(0.3), ask).await;
        // Each failure names the sentinel. Otherwise it would read like one of the primary.
        let (is_lasting, what) = match answer {
            Ok(Ok(Reply::Nil)) => (false, format!("knows no primary called {:?}", self.name)),
            Ok(Ok(reply)) => match address(&reply) {
                Some(address) => return Ok(address),
                None => (false, "sent an unexpected reply".to_owned()),
            },
            Ok(Err(failure)) if failure.is_about_credentials() => {
                let advice = "sentinels have their own, in their URLs or in `sentinelUsername` \
                              and `sentinelPassword`";
                (true, format!("refused the credentials: {advice}"))
            }
            Ok(Err(failure)) => (failure.is_lasting(), format!("failed: {}", failure.text())),
            Err(_) => (false, "does not answer".to_owned()),
        };
        let kind = if is_lasting {
            FailureKind::Rejected
        } else {
            FailureKind::NotSent
        };
        let text = format!("the sentinel at {} {what}", sentinel.address);
        Err(Failure::new(kind, text))
    }
}

fn address(reply: &Reply) -> Option<Address> {
    let Reply::List(parts) = reply else {
        return None;
    };
    let text = |part: &Reply| match part {
        Reply::Text(text) => String::from_utf8(text.clone()).ok(),
        _ => None,
    };
    match parts.as_slice() {
        [host, port] => Some(Address::Tcp(text(host)?, text(port)?.parse().ok()?)),
        _ => None,
    }
}
