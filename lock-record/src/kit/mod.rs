//! Code that `lock-kubernetes` and `lock-object-store` share.

mod files;
mod forward;
mod name;
mod pool;
mod url;

pub use async_trait::async_trait;
pub use files::check_file_size;
pub use lock_core::backend::kit::invalid_url;
pub use name::{hashed_name, is_hashed_name};
pub use pool::{REQUEST_LIMIT, REQUESTS_AT_ONCE, send_over};
pub use url::Url;
