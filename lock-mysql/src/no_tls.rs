//! A build without TLS.

use std::future::Ready;
use std::io;

use crate::url::Security;
use crate::wire::Stream;

pub(crate) enum Tls {}

impl Tls {
    pub(crate) fn load(_: &Security) -> Result<Self, String> {
        Err("it needs the feature `tls` of fencelock, or `tls-ring` of lock-mysql".into())
    }

    pub(crate) fn wrap(&self, _: &str, _: Box<dyn Stream>) -> Ready<io::Result<Box<dyn Stream>>> {
        match *self {}
    }
}
