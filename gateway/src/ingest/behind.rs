//! Writes through links.

use hay_common::error::{ErrorCode, Failure};

use crate::app::{App, token};
use crate::auth::Authenticated;

/// If a write to `path` was `refused` because of a link there or in an ancestor, follows the link. Returns
/// the destination path and the caller in its tree.
///
/// # Errors
/// Returns the original error if there is no link that the caller may follow, or else `link_revoked` or
/// `link_dangling`.
pub(crate) async fn behind(
    app: &App,
    caller: &Authenticated,
    path: &str,
    refused: Failure,
) -> Result<(String, Authenticated), Failure> {
    if refused.code != ErrorCode::IsLink {
        return Err(refused);
    }
    match app.deps.filer.follow_link(token(caller), path).await {
        Ok((tree, path)) => Ok((path, caller.in_tree(tree))),
        Err(unknown) if unknown.code == ErrorCode::NotFound => Err(refused),
        Err(failure) => Err(failure),
    }
}
