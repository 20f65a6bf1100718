//! Names, keys, owners and fencing tokens.

use std::borrow::Cow;
use std::fmt::{Arguments, Display};
use std::hash::{Hash, Hasher};
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::str::FromStr;
use std::sync::Arc;

use lock_core::{
    Fence, FencingRange, FencingToken, KeyHasher, LockError, LockKey, LockName, MAX_KEY_BYTES,
    MAX_LABEL_BYTES, NameWriter, Owner, StaleToken,
};

types! {
    Fence: Default, UnwindSafe, RefUnwindSafe;
    FencingRange: Copy, Eq, UnwindSafe, RefUnwindSafe;
    FencingToken: Copy, Display, Hash, Into<u64>, Ord, UnwindSafe, RefUnwindSafe;
    KeyHasher: Copy, Default, Hasher, UnwindSafe, RefUnwindSafe;
    LockKey: Clone, Display, Eq, Hash, UnwindSafe, RefUnwindSafe;
    LockKey: FromStr<Err = LockError>, TryFrom<String, Error = LockError>;
    NameWriter<'_>: RefUnwindSafe;
    Owner: Clone, Eq, Hash, UnwindSafe, RefUnwindSafe;
}

const _: () = assert!(MAX_KEY_BYTES >= 512 && MAX_LABEL_BYTES >= 128);

functions! {
    Fence {
        admit: fn(&Fence, FencingToken) -> Result<(), StaleToken>,
    }
    FencingRange {
        new: fn(FencingToken, FencingToken) -> FencingRange,
    }
    LockKey {
        as_str: fn(&LockKey) -> &str,
        prefix: fn(&LockKey) -> &str,
        name: fn(&LockKey) -> &str,
    }
    Owner {
        fresh: fn(Option<&str>) -> Result<Owner, LockError>,
        expose: fn(&Owner) -> &str,
        label: fn(&Owner) -> Option<&str>,
        id_of: fn(&str) -> std::num::NonZeroU32,
        label_in: fn(&str) -> Option<&str>,
    }
}

const fn fences(token: FencingToken) -> [Fence; 2] {
    [Fence::new(), Fence::starting_at(token)]
}

const fn token(number: u64) -> u64 {
    FencingToken::new(number).get()
}

const fn range(range: &FencingRange) -> [FencingToken; 2] {
    [range.first(), range.last()]
}

fn keys<N: LockName>(name: N, prefix: &str, other: N) -> [Result<LockKey, LockError>; 2] {
    [LockKey::new(name), LockKey::with_prefix(prefix, other)]
}

fn parsed(key: &str) -> Result<LockKey, LockError> {
    LockKey::try_from(key)
}

fn owner<T: Into<String>>(text: T) -> Owner {
    Owner::from_exposed(text)
}

fn write<T: Display + ?Sized>(writer: &mut NameWriter<'_>, text: &str, part: &T) {
    writer.text(text);
    writer.part(part);
}

/// What names a lock.
const _: () = {
    const fn check<T: LockName + ?Sized>() {}
    check::<dyn LockName>();
    check::<str>();
    check::<&str>();
    check::<&&str>();
    check::<String>();
    check::<Box<str>>();
    check::<Arc<str>>();
    check::<Cow<'_, str>>();
    check::<Arguments<'_>>();
    check::<(u8,)>();
    check::<(&str, u64)>();
    check::<(u8, u8, u8)>();
    check::<(u8, u8, u8, u8)>();
    check::<(u8, u8, u8, u8, u8)>();
    check::<(u8, u8, u8, u8, u8, u8)>();
};
