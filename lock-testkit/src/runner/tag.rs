//! The tags in the list of cases. They decide which runs have a case, and which cases run together.

use crate::case::{Case, case};

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Tag {
    /// The case tests how a backend talks to its store. The other cases test lock-core on top of
    /// it, which does not depend on the version or the deployment of the server.
    Protocol,
    /// The case sends thousands of requests, or holds hundreds of locks.
    Heavy,
    /// The case spreads its requests over a fixed time. It is heavy only for a slow store.
    Paced,
}

impl Case {
    pub(crate) fn has_tag(&self, tag: &Tag) -> bool {
        TAGS.iter()
            .find(|(case, _)| case.promise == self.promise && case.name == self.name)
            .is_some_and(|(_, tags)| tags.contains(tag))
    }
}

macro_rules! tags {
    ([] $($section:ident { $($group:ident {
        $($case:ident $([$($need:ident)+])? $(($($tag:ident)+))?)*
    })* })*) => {
        static TAGS: &[(Case, &[Tag])] = &[$($($(
            (case!($group $case), &[$($(Tag::$tag),+)?]),
        )*)*)*];
    };
}
crate::__cases! { [tags] }
