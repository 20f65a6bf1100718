//! The messages of etcd's `rpc.proto` that locks need, with only the fields that they use.
//!
//! The cases of a `oneof` are optional fields here, which have the same encoding.

use prost::Message;

/// A request, its method and its response.
pub(crate) trait Call: Message + Clone + 'static {
    const PATH: &'static str;
    type Response: Message + Default + 'static;
}

macro_rules! calls {
    ($($Request:ty => $Response:ty, $path:literal;)*) => {$(
        impl Call for $Request {
            const PATH: &'static str = concat!("/etcdserverpb.", $path);
            type Response = $Response;
        }
    )*};
}

calls! {
    Range => Found, "KV/Range";
    Txn => TxnResponse, "KV/Txn";
    LeaseGrant => Lease, "Lease/LeaseGrant";
    LeaseKeepAlive => Lease, "Lease/LeaseKeepAlive";
    LeaseTimeToLive => Lease, "Lease/LeaseTimeToLive";
    Watch => WatchResponse, "Watch/Watch";
    Authenticate => Token, "Auth/Authenticate";
    MemberList => Members, "Cluster/MemberList";
}

/// A message, with the number and the protobuf type of each field.
macro_rules! messages {
    ($($(#[$doc:meta])* $Name:ident { $($field:ident: $Type:ty = ($($kind:tt)*),)* })*) => {$(
        $(#[$doc])*
        #[derive(Clone, Message)]
        pub(crate) struct $Name {
            $(#[prost($($kind)*)] pub(crate) $field: $Type,)*
        }
    )*};
}

messages! {
    Header {
        cluster_id: u64 = (tag = "1", uint64),
        revision: i64 = (tag = "3", int64),
        raft_term: u64 = (tag = "4", uint64),
    }
    KeyValue {
        key: Vec<u8> = (tag = "1", bytes = "vec"),
        create_revision: i64 = (tag = "2", int64),
        mod_revision: i64 = (tag = "3", int64),
        value: Vec<u8> = (tag = "5", bytes = "vec"),
        lease: i64 = (tag = "6", int64),
    }
    Range {
        key: Vec<u8> = (tag = "1", bytes = "vec"),
        range_end: Vec<u8> = (tag = "2", bytes = "vec"),
        limit: i64 = (tag = "3", int64),
        sort_order: i32 = (tag = "5", int32),
        sort_target: i32 = (tag = "6", int32),
        max_create_revision: i64 = (tag = "13", int64),
    }
    /// `RangeResponse`.
    Found {
        header: Option<Header> = (tag = "1", message, optional),
        kvs: Vec<KeyValue> = (tag = "2", message, repeated),
        more: bool = (tag = "3", bool),
    }
    Put {
        key: Vec<u8> = (tag = "1", bytes = "vec"),
        value: Vec<u8> = (tag = "2", bytes = "vec"),
        lease: i64 = (tag = "3", int64),
        ignore_lease: bool = (tag = "6", bool),
    }
    DeleteRange {
        key: Vec<u8> = (tag = "1", bytes = "vec"),
        range_end: Vec<u8> = (tag = "2", bytes = "vec"),
        prev_kv: bool = (tag = "3", bool),
    }
    /// `DeleteRangeResponse`.
    Deleted {
        prev_kvs: Vec<KeyValue> = (tag = "3", message, repeated),
    }
    Compare {
        result: i32 = (tag = "1", int32),
        target: i32 = (tag = "2", int32),
        key: Vec<u8> = (tag = "3", bytes = "vec"),
        mod_revision: Option<i64> = (tag = "6", int64, optional),
        value: Option<Vec<u8>> = (tag = "7", bytes = "vec", optional),
        range_end: Vec<u8> = (tag = "64", bytes = "vec"),
    }
    RequestOp {
        range: Option<Range> = (tag = "1", message, optional),
        put: Option<Put> = (tag = "2", message, optional),
        delete: Option<DeleteRange> = (tag = "3", message, optional),
    }
    ResponseOp {
        found: Option<Found> = (tag = "1", message, optional),
        deleted: Option<Deleted> = (tag = "3", message, optional),
    }
    Txn {
        compare: Vec<Compare> = (tag = "1", message, repeated),
        success: Vec<RequestOp> = (tag = "2", message, repeated),
        failure: Vec<RequestOp> = (tag = "3", message, repeated),
    }
    TxnResponse {
        header: Option<Header> = (tag = "1", message, optional),
        succeeded: bool = (tag = "2", bool),
        responses: Vec<ResponseOp> = (tag = "3", message, repeated),
    }
    LeaseGrant {
        ttl: i64 = (tag = "1", int64),
    }
    LeaseKeepAlive {
        id: i64 = (tag = "1", int64),
    }
    LeaseTimeToLive {
        id: i64 = (tag = "1", int64),
        keys: bool = (tag = "2", bool),
    }
    /// The response to each request about a lease. The ttl is in whole seconds, rounded down.
    Lease {
        header: Option<Header> = (tag = "1", message, optional),
        id: i64 = (tag = "2", int64),
        ttl: i64 = (tag = "3", int64),
        keys: Vec<Vec<u8>> = (tag = "5", bytes = "vec", repeated),
    }
    Watch {
        create: Option<WatchCreate> = (tag = "1", message, optional),
    }
    WatchCreate {
        key: Vec<u8> = (tag = "1", bytes = "vec"),
        range_end: Vec<u8> = (tag = "2", bytes = "vec"),
        filters: Vec<i32> = (tag = "5", int32, repeated),
    }
    WatchResponse {
        canceled: bool = (tag = "4", bool),
        cancel_reason: String = (tag = "6", string),
    }
    MemberList {}
    /// `MemberListResponse`.
    Members {
        members: Vec<ListedMember> = (tag = "2", message, repeated),
    }
    /// `Member`.
    ListedMember {
        client_urls: Vec<String> = (tag = "4", string, repeated),
    }
    Authenticate {
        name: String = (tag = "1", string),
        password: String = (tag = "2", string),
    }
    /// `AuthenticateResponse`.
    Token {
        header: Option<Header> = (tag = "1", message, optional),
        token: String = (tag = "2", string),
    }
}
