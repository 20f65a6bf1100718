//! `fencelock init`: creates what the store needs on its server.

use crate::commands::inspect::print_line;
use crate::failure::Failure;
use crate::options::store_args::StoreArgs;
use crate::store::{Connecting, open};

pub(crate) async fn init(args: &StoreArgs) -> Result<u8, Failure> {
    open(args, Connecting::Now).await?.set_up().await?;
    print_line("the store is ready").map(|()| 0)
}
