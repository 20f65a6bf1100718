//! A request, and the proof that a reply belongs to it.
//!
//! PostgreSQL's protocol matches replies to requests only by their order. A pooler that takes a
//! session back too early delivers a reply to another request, even to another client's. So each
//! request carries a random number, its *nonce*, and each row of its reply must return it. A key or
//! an owner would not be enough, because other requests have them too.
//!
//! Only rows can be verified, so only a foreign or missing row makes the outcome unknown. An error
//! from the server carries no nonce, so the client takes another request's error for its own. An
//! error never counts as a grant, a renewal or a loss.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;

use lock_core::backend::BackendError;

use crate::error::Failure;
use crate::row::Row;
use crate::statement::{Argument, Proof, Text};

/// One call of a statement.
pub(crate) struct Request {
    pub(crate) text: Arc<Text>,
    /// The last one is the nonce.
    pub(crate) arguments: Vec<Argument>,
    nonce: i64,
}

impl Request {
    pub(crate) fn new(text: Arc<Text>, mut arguments: Vec<Argument>) -> Self {
        // Not from fastrand, whose seed the application may have set to the same value in each
        // process.
        let nonce = (RandomState::new().hash_one(()) >> 1).cast_signed();
        arguments.push(Argument::Number(nonce));
        Self {
            text,
            arguments,
            nonce,
        }
    }

    /// The same call of another form of the statement.
    pub(crate) fn with_text(&self, text: Arc<Text>) -> Self {
        Self {
            text,
            arguments: self.arguments.clone(),
            nonce: self.nonce,
        }
    }

    /// Returns the statement's own rows, if `reply` belongs to this request.
    pub(crate) fn verify(&self, mut reply: Vec<Row>) -> Result<Vec<Row>, Failure> {
        let proof = self.text.proof();
        let take_nonce = |row: &mut Row| row.split_off_last().number(0) == Some(self.nonce);
        if !reply.iter_mut().all(take_nonce) || reply.is_empty() && proof != Proof::InAnyRows {
            return Err(foreign_reply());
        }
        if proof == Proof::Added {
            reply.retain_mut(|row| row.split_off_last().is_true(0));
        }
        Ok(reply)
    }
}

pub(crate) fn foreign_reply() -> Failure {
    let error = BackendError::unknown("the response belongs to another request");
    Failure::OutOfStep(error.with_advice(
        "a pooler in transaction mode, such as Supavisor, can mix up the responses if any of its \
         clients pipelines requests, as a shared client of tokio-postgres does: give the locks a \
         database user of their own, or use the pooler's session mode",
    ))
}
