//! Checks the connection, the server's conditions and the permissions, for operators.

use lock_core::backend::force::{Finding, Verdict};
use lock_core::backend::{BackendError, BackendErrorKind};

use crate::folder::Folder;

pub(crate) async fn of_folder(
    folder: &Folder,
    tls: Option<Finding>,
) -> Result<Vec<Finding>, BackendError> {
    // This writes a probe object and reads it.
    folder.now().await?;
    let conditions = if folder.swaps_missing {
        let text = "the server accepts a conditional write to a missing object";
        let advice = "do not delete the object of a lock that is in use, because a renewal could \
                      recreate it. To test the server again after an upgrade, delete the test \
                      object `_missing` and rerun the check";
        Finding::new("conditions", Verdict::Warning, text, advice)
    } else {
        Finding::passed("conditions", "the server supports conditional writes")
    };
    let rights = match folder.paths().await {
        Ok(_) => Finding::passed("rights", "the client may get, put and list objects"),
        Err(error) if error.kind() == BackendErrorKind::Permanent => {
            let advice = "to use `fencelock list`, grant the permission to list the objects in the \
                          folder";
            Finding::new("rights", Verdict::Warning, error, advice)
        }
        Err(error) => Finding::new("rights", Verdict::Unknown, error, "run the check again"),
    };
    let connection = Finding::passed("connection", format!("{} responds", folder.place));
    let findings = [Some(connection), tls, Some(conditions), Some(rights)];
    Ok(findings.into_iter().flatten().collect())
}

pub(crate) fn not_connected(error: &BackendError) -> Finding {
    let (topic, advice) = match error.kind() {
        BackendErrorKind::Unsupported => ("conditions", "use a server with conditional writes"),
        BackendErrorKind::Invalid => ("connection", "correct the URL or the environment variable"),
        BackendErrorKind::Permanent => (
            "connection",
            "check the bucket and the region, the credentials in the environment variables, and \
             their permissions to get, put and list objects",
        ),
        _ => return Finding::not_connected(error),
    };
    Finding::new(topic, Verdict::Failed, error, advice)
}
