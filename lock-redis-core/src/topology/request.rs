//! A request: what to send, and the rules for sending it.
//!
//! The caller states all rules. No code below this point looks at the words of a command.

use std::borrow::Cow;

use super::admission::Conditions;
use super::resend::Resend;
use crate::scripts::Script;
use crate::scripts::arguments::argument;

/// A script or a pipeline for the server that has its first key.
#[derive(Clone, Copy)]
pub(crate) struct Request<'a> {
    pub(super) body: Body<'a>,
    pub(super) resend: Resend,
    /// What the server must be fit for. Only an attempt has conditions.
    pub(super) conditions: Option<Conditions<'a>>,
    pub(super) transmission: Transmission,
}

#[derive(Clone, Copy)]
pub(super) enum Body<'a> {
    Script(ScriptCall<'a>),
    Pipeline {
        /// Selects the node of a cluster, and is named if the server denies access.
        key: &'a str,
        commands: &'a [Vec<&'a str>],
        dispatch: Dispatch,
    },
}

#[derive(Clone, Copy)]
pub(super) struct ScriptCall<'a> {
    script: &'a Script,
    keys: &'a [&'a str],
    args: &'a [&'a str],
    /// Whether to send the script's source instead of its digest.
    sends_source: bool,
}

/// What has happened to a request on its way.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Transmission {
    /// Whether it goes to a cluster node that imports its slot, and serves it only after `ASKING`.
    pub(super) is_asking: bool,
    /// Whether an earlier copy may have been applied.
    pub(super) is_resent: bool,
}

/// How commands are routed to cluster nodes while their slot migrates. A single server receives
/// them in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Dispatch {
    /// All go as a pipeline to the node that accepts the first.
    SameNode,
    /// All go as a pipeline to the node that serves the slot. The caller handles redirections, so
    /// their keys may be in other slots of that node.
    Direct,
    /// Each goes to the node that accepts it, in order.
    Sequential,
    /// Each goes to the node that accepts it, in any order.
    Independent,
}

impl<'a> Request<'a> {
    /// Creates a call of one of our scripts.
    pub(crate) fn script(
        script: &'a Script,
        keys: &'a [&'a str],
        args: &'a [&'a str],
        resend: Resend,
    ) -> Self {
        let call = ScriptCall {
            script,
            keys,
            args,
            sends_source: false,
        };
        Self::new(Body::Script(call), resend)
    }

    /// Creates a pipeline of commands for keys in the slot of `key`.
    pub(crate) fn pipeline(
        key: &'a str,
        commands: &'a [Vec<&'a str>],
        dispatch: Dispatch,
        resend: Resend,
    ) -> Self {
        let body = Body::Pipeline {
            key,
            commands,
            dispatch,
        };
        Self::new(body, resend)
    }

    fn new(body: Body<'a>, resend: Resend) -> Self {
        Self {
            body,
            resend,
            conditions: None,
            transmission: Transmission::default(),
        }
    }

    /// Makes this an attempt, which is sent only to a server that meets `conditions`.
    pub(crate) const fn with_conditions(mut self, conditions: Conditions<'a>) -> Self {
        self.conditions = Some(conditions);
        self
    }

    /// Returns the same call of a script with only its first `count` keys, if it has more.
    pub(crate) fn with_fewer_keys(mut self, count: usize) -> Option<Self> {
        let Body::Script(call) = &mut self.body else {
            return None;
        };
        let (first, others) = call.keys.split_at_checked(count)?;
        call.keys = first;
        (!others.is_empty()).then_some(self)
    }

    /// Sends the source of the script, for a server that may not know its digest.
    pub(super) const fn with_source(mut self) -> Self {
        if let Body::Script(call) = &mut self.body {
            call.sends_source = true;
        }
        self
    }

    /// The keys that the request names.
    pub(super) const fn keys(&self) -> &[&'a str] {
        match &self.body {
            Body::Script(call) => call.keys,
            Body::Pipeline { key, .. } => std::slice::from_ref(key),
        }
    }

    /// The key that selects the server.
    pub(super) fn key(&self) -> &'a str {
        self.keys().first().copied().unwrap_or_default()
    }

    pub(super) const fn dispatch(&self) -> Dispatch {
        match self.body {
            Body::Script(_) => Dispatch::SameNode,
            Body::Pipeline { dispatch, .. } => dispatch,
        }
    }

    /// How many replies the request gets.
    pub(crate) const fn reply_count(&self) -> usize {
        match self.body {
            Body::Script(_) => 1,
            Body::Pipeline { commands, .. } => commands.len(),
        }
    }
}

impl ScriptCall<'_> {
    /// The number of keys, as the argument for [`command`](Self::command).
    pub(super) fn key_count(&self) -> Cow<'static, str> {
        argument(self.keys.len())
    }

    pub(super) fn command<'a>(&'a self, key_count: &'a str) -> Vec<&'a str> {
        let start = if self.sends_source {
            ["EVAL", &self.script.source, key_count]
        } else {
            ["EVALSHA", &self.script.sha1, key_count]
        };
        [&start, self.keys, self.args].concat()
    }
}
