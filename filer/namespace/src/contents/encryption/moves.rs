//! Decides what a directory's rename does to a tree's policies. Editors rename, so it must never end what an
//! administrator requires of a path.
//!
//! Editors delete and rename directories, so a policy that encrypts belongs to its path as well as to its directory. A
//! rename copies it. Evicting old policies at the limit would let an editor end any of them, so the rename is refused
//! instead.

use hay_common::encryption::Encryption;
use hay_common::error::ErrorCode;

use crate::limits::ENCRYPTION_POLICIES_MAX;
use crate::rows::{OpResult, refuse};
use crate::schema::encryption::EncryptionPolicy;
use crate::schema::policy::nearest;

/// Policies that encrypt stay at their path, and all policies follow the directory unless they would weaken another.
///
/// # Errors
/// `too_large` if the new path needs a policy for which the tree has no space.
pub(super) fn after_rename(
    before: &[EncryptionPolicy],
    from: &str,
    to: &str,
) -> OpResult<Vec<EncryptionPolicy>> {
    let is_moved = |policy: &&EncryptionPolicy| policy.path.starts_with(from);
    let others: Vec<_> = before.iter().filter(|policy| !is_moved(policy)).cloned().collect();
    let mut after = others.clone();
    after.extend(before.iter().filter(is_moved).filter(|policy| policy.value > Encryption::None).cloned());
    // Parents come before their children.
    for policy in before {
        let Some(relative_path) = policy.path.strip_prefix(from) else { continue };
        let path = format!("{to}{relative_path}");
        // An exception is valid only under the policy for which it was made.
        let at_target = nearest(&others, &path);
        if at_target != nearest(&others, from) && at_target.is_some_and(|other| other.value > policy.value) {
            continue;
        }
        after.retain(|other| other.path != path);
        if after.len() < ENCRYPTION_POLICIES_MAX {
            after.push(EncryptionPolicy { path, ..policy.clone() });
        } else if policy.value > nearest(&after, &path).map(|other| other.value).unwrap_or_default() {
            let text = format!(
                "{to:?} would need an encryption policy beyond the limit of {ENCRYPTION_POLICIES_MAX}; an \
                 administrator can list them with `hay encryption show`, and remove those of former directories"
            );
            return refuse(ErrorCode::TooLarge, text);
        }
    }
    after.sort_by(|a, b| a.path.cmp(&b.path));
    Ok(after)
}
