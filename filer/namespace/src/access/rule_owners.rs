//! Decides whether the owner of an event rule still has access to the rule's directory.
//!
//! Events reveal file names, so delivery checks the present access of a rule's owner. The owner is a user or tenant and
//! never a key, so replacing a key ends no rule.

use hay_common::ids::{PrincipalId, TenantId};
use hay_metadata::keys::Access;
use hay_metadata::s3::{ANONYMOUS, Condition, ConditionKey, Effect, S3Action};

use super::accounts::is_active;
use super::buckets::Bucket;
use super::buckets::scope::is_granted;
use super::permissions::{Requester, RequiredAccess};
use crate::rows::refusal::OpResult;
use crate::rows::{Rows, entry_at, read};
use crate::schema::events::{RuleOwner, StoredRule};
use crate::schema::principals::{PrincipalKind, PrincipalRow, principal};
use crate::schema::values::TokenRow;

impl Requester {
    /// The owner of the rules that this caller sets. An administrator acts for the tree.
    pub(crate) fn rule_owner(&self) -> RuleOwner {
        RuleOwner {
            tenant: self.restricted_home.unwrap_or(self.auth.tenant),
            user: self.auth.user.map(|_| self.auth.principal),
        }
    }
}

/// `rows` must have the overlay of `tree`.
pub(crate) fn owner_has_access(
    rows: &dyn Rows,
    tree: TenantId,
    stored: &StoredRule,
    now_ms: u64,
) -> OpResult<bool> {
    let Some(RuleOwner { tenant: home, user }) = stored.owner else { return Ok(true) };
    let mut auth = TokenRow::new(user.unwrap_or(PrincipalId(home.0)), tree, Access::Write);
    if let Some(user) = user {
        let Some(PrincipalRow { kind: PrincipalKind::User(role), is_disabled: false, .. }) =
            read(rows, &principal(home, user))?
        else {
            return Ok(false);
        };
        auth.user = Some(role);
    }
    let restricted_home = (home != tree || auth.is_ordinary_user()).then_some(home);
    let requester = Requester { auth, restricted_home, connection: None };
    let is_viewer = is_granted(requester.authorize(rows, RequiredAccess::Read(&stored.directory), now_ms))?;
    if home != tree {
        return Ok(is_viewer && is_active(rows, home)?);
    }
    // An ordinary user sets rules only on buckets, whose policy can give or take its access.
    if !auth.is_ordinary_user() || stored.rule.arn.is_none() {
        return Ok(is_viewer);
    }
    let Some(directory) = entry_at(rows, tree, &stored.directory)? else { return Ok(is_viewer) };
    let mut bucket =
        Bucket::new(rows, (ANONYMOUS, auth), stored.directory.trim_end_matches('/'), directory.id);
    bucket.load_settings(rows, &directory)?;
    bucket.values = vec![(ConditionKey::Prefix, stored.rule.prefix.clone())];
    if let Some(policy) = &mut bucket.policy {
        // The question is whether the owner has access over any connection.
        let tests_connection = |condition: &Condition| {
            matches!(
                condition.key,
                ConditionKey::SourceIp | ConditionKey::SecureTransport | ConditionKey::Referer
            )
        };
        policy.statements.retain(|statement| {
            statement.effect == Effect::Allow || !statement.conditions.iter().any(tests_connection)
        });
        for statement in &mut policy.statements {
            statement.conditions.retain(|condition| !tests_connection(condition));
        }
    }
    let (is_denied, _) = bucket.is_denied(rows, S3Action::ListBucket, Some(&stored.rule.prefix), None)?;
    Ok(!is_denied && (is_viewer || bucket.allows(rows, S3Action::PutBucketNotification, None, None)?))
}
