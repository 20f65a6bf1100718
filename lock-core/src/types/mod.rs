//! Plain values: keys, owners, tokens and errors.

pub(crate) mod error;
pub mod fencing;
pub(crate) mod holder;
pub(crate) mod key;
pub(crate) mod label;
pub mod name;
pub(crate) mod owner;
pub(crate) mod ownership;
pub(crate) mod quoted;
