//! The last step of `hay offsite verify`: it confirms to the store that its cluster key is saved.

use std::path::Path;

use hay_command::Output;
use hay_offsite::Repository;
use hay_server::key_origin::server_use;

/// Returns whether the bucket now has the confirmation. A failure is only a warning, because the point is intact, and the
/// store stays degraded.
pub(super) async fn confirm(
    repository: &Repository,
    key_path: &Path,
    fingerprint: &str,
    out: Output,
) -> bool {
    let path = key_path.display();
    let problem = match server_use(key_path) {
        Ok(Some(reason)) => {
            format!("{path} {reason}. Copy it to a place outside the site, and verify with that copy")
        }
        Err(error) => format!("cannot examine {path}: {error}"),
        Ok(None) => match repository.confirm_key(fingerprint).await {
            Ok(()) => return true,
            Err(error) => {
                format!("{error}. Verify once with credentials that can write, such as the servers'")
            }
        },
    };
    out.note(format_args!("hay: warning: the cluster key is not confirmed as saved: {problem}"));
    false
}
