//! Updates to per-directory policies. A policy follows its directory through renames, and is deleted
//! with it.

use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;

use crate::command::Context;
use crate::rows::{OpResult, TreeView, entry_at, refuse};
use crate::schema::path::EntryPath;
use crate::schema::policy::DirectoryPolicy;
use crate::schema::values::TokenRow;

/// Validates the directory for which a policy is set. It must exist.
pub(crate) fn check_directory<'p>(
    context: &Context<'_, '_>,
    auth: &TokenRow,
    tenant: TenantId,
    path: &'p str,
) -> OpResult<&'p str> {
    let path = EntryPath::directory(path)?.as_str();
    // The batch already applies the pending-rename overlay of the caller's own tree.
    let existing = match tenant == auth.tenant {
        true => entry_at(context.batch, tenant, path)?,
        false => entry_at(&TreeView::new(context.batch, tenant)?, tenant, path)?,
    };
    match existing {
        Some(_) => Ok(path),
        None => refuse(ErrorCode::NotFound, format!("directory {path:?} not found; create it first")),
    }
}

/// Sets a directory's policy, or removes it for `None`. `max` is the limit on policies per tree.
pub(crate) fn set<T>(
    policies: &mut Vec<DirectoryPolicy<T>>,
    path: &str,
    value: Option<T>,
    set_ms: u64,
    max: usize,
) -> OpResult<()> {
    policies.retain(|policy| policy.path != path);
    let Some(value) = value else { return Ok(()) };
    if policies.len() >= max {
        let text = format!(
            "limit of {max} per-directory policies reached; set the policy on a parent directory instead"
        );
        return refuse(ErrorCode::TooLarge, text);
    }
    policies.push(DirectoryPolicy { path: path.to_owned(), value, set_ms });
    policies.sort_by(|a, b| a.path.cmp(&b.path));
    Ok(())
}

/// Moves the policies of a renamed directory and its descendants. Returns whether there were any.
pub(crate) fn on_rename<T>(policies: &mut [DirectoryPolicy<T>], from: &str, to: &str) -> bool {
    let mut is_changed = false;
    for policy in policies.iter_mut() {
        if let Some(relative_path) = policy.path.strip_prefix(from) {
            policy.path = format!("{to}{relative_path}");
            is_changed = true;
        }
    }
    policies.sort_by(|a, b| a.path.cmp(&b.path));
    is_changed
}

/// Removes the policies of deleted directories. Returns whether there were any.
pub(crate) fn on_delete<T>(policies: &mut Vec<DirectoryPolicy<T>>, deleted: &[Vec<u8>]) -> bool {
    let count_before = policies.len();
    policies.retain(|policy| deleted.iter().all(|deleted| deleted != policy.path.as_bytes()));
    policies.len() < count_before
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rows::Refusal;

    #[test]
    fn policy_count_is_limited() {
        let mut policies = Vec::new();
        // The policies are set at time 5, with a limit of 2. The closure returns the number of policies.
        let mut set = |path: &str, value| set(&mut policies, path, value, 5, 2).map(|()| policies.len());
        assert!(matches!(set("b/", Some(1)), Ok(1)) && matches!(set("a/", Some(2)), Ok(2)));
        assert!(matches!(set("b/", Some(3)), Ok(2)), "replacing a policy needs no free slot");
        let refused = set("c/", Some(4));
        assert!(matches!(refused, Err(Refusal::Failure(failure)) if failure.code == ErrorCode::TooLarge));
        assert!(matches!(set("b/", None), Ok(1)) && matches!(set("c/", Some(4)), Ok(2)));
        assert_eq!(policies.iter().map(|policy| policy.path.as_str()).collect::<Vec<_>>(), ["a/", "c/"]);
    }
}
