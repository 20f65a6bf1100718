//! Makes kube understand a kubeconfig file as kubectl does.
//!
//! kubectl treats an empty string as a field that is not set, and writes such fields itself. kube
//! treats it as a value. The fields are edited as JSON, because kube hides the text of secrets.

use std::path::Path;

use http::HeaderValue;
use kube::config::{AuthInfo, Kubeconfig};
use serde_json::{Map, Value, json};

/// The fields that kube has resolved against the directory of the kubeconfig file.
const PATHS: [&str; 4] = [
    "certificate-authority",
    "client-certificate",
    "client-key",
    "tokenFile",
];

/// Removes the empty fields of `file`, which was read from `path`, and trims its tokens.
pub(crate) fn normalize(file: &Kubeconfig, path: &Path) -> Option<Kubeconfig> {
    let empty_path = path.parent().map(|directory| directory.join(""));
    let empty_path = empty_path.as_deref().and_then(Path::to_str);
    let remove_empty = |fields: &mut Map<String, Value>| {
        fields.retain(|name, value| match name.as_str() {
            // kube requires the cluster of a context, and the password of a user name.
            "cluster" | "password" => true,
            name if PATHS.contains(&name) => value.as_str() != empty_path,
            _ => value != "",
        });
    };
    let mut file = serde_json::to_value(file).ok()?;
    remove_empty(file.as_object_mut()?);
    for (list, field) in [
        ("clusters", "cluster"),
        ("contexts", "context"),
        ("users", "user"),
    ] {
        let entries = file.get_mut(list).and_then(Value::as_array_mut);
        let entries = entries.into_iter().flatten();
        for fields in entries.filter_map(|named| named.get_mut(field)?.as_object_mut()) {
            if let Some(Value::String(token)) = fields.get_mut("token") {
                *token = token.trim_ascii().to_owned();
            }
            remove_empty(fields);
        }
    }
    serde_json::from_value(file).ok()
}

/// Whether the inline token of `user` cannot be sent in a header. kube panics for such a token.
pub(crate) fn has_invalid_token(user: &AuthInfo) -> bool {
    let user = json!(user);
    let token = user.get("token").and_then(Value::as_str);
    token.is_some_and(|token| HeaderValue::from_str(token).is_err())
}
