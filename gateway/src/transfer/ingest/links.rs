//! Writes through links.

use hay_cluster_client::filer::requests::FollowLink;
use hay_common::error::{ErrorCode, Failure};

use super::path::WritePath;
use crate::identity::auth::{Authenticated, token};

/// Follows the link if `error` says that a write failed because `path` or an ancestor is a link. Returns the
/// destination path and the caller in its tree.
///
/// # Errors
/// Returns the original error if there is no link that the caller may follow, or else `link_revoked` or
/// `link_dangling`.
pub(crate) async fn follow_link(
    writes: &WritePath,
    caller: &Authenticated,
    path: &str,
    error: Failure,
) -> Result<(String, Authenticated), Failure> {
    if error.code != ErrorCode::IsLink || !caller.writes_through_links() {
        return Err(error);
    }
    match writes.deps.filer.call(token(caller), FollowLink { path: path.to_owned() }).await {
        Ok((tree, path)) => Ok((path, caller.in_tree(tree))),
        Err(lookup_error) if lookup_error.code == ErrorCode::NotFound => Err(error),
        Err(failure) => Err(failure),
    }
}
