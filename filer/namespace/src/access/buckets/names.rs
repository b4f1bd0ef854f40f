//! The ids and names by which a policy knows a caller.

use hay_metadata::s3::Requester;

use super::Bucket;
use crate::access::accounts::{identities_of, keys_of_principal, name_of};
use crate::rows::log_state::{active_version, is_agreement_active};
use crate::rows::{Rows, RowsError};
use crate::schema::{credentials, keys};

impl Bucket {
    pub(super) fn caller_ids(&self) -> Requester<'static> {
        if self.is_anonymous() {
            return Requester::default();
        }
        let (_, caller) = &self.caller;
        let (principal, is_root) = (caller.principal.0.as_u128(), caller.user.is_none());
        Requester {
            tenant: Some(caller.tenant.0.as_u128()),
            user: (!is_root).then_some(principal),
            key: is_root.then_some(principal),
            is_root,
            is_foreign: self.is_foreign(),
            ..Requester::default()
        }
    }

    /// The values of `aws:username` and `aws:PrincipalArn`.
    pub(super) fn caller_names(
        &self,
        rows: &dyn Rows,
    ) -> Result<(Option<String>, Option<String>), RowsError> {
        let (tenant, user) = (name_of(rows, self.caller.1.tenant)?, self.user_name(rows)?);
        let member = user.as_ref().map_or_else(|| "root".to_owned(), |user| format!("user/{user}"));
        // Another tenant chooses its users' names, so they must not match those of the owner's users.
        Ok((user.filter(|_| !self.is_foreign()), Some(format!("arn:aws:iam::{tenant}:{member}"))))
    }

    /// The ARN of the caller's role, or of its key if that is one of the tenant's own. `None` unless a policy tests ARNs.
    pub(super) fn second_arn(&self, rows: &dyn Rows) -> Result<Option<String>, RowsError> {
        if let Some(known) = self.second_arn.get() {
            return Ok(known.clone());
        }
        let (_, caller) = &self.caller;
        let is_tested = self.policy.as_ref().is_some_and(|policy| policy.arn_conditions().next().is_some());
        if !(is_tested || self.session_needs_names(rows)?) || !is_agreement_active(rows)? {
            return Ok(None);
        }
        let member = if caller.user.is_some() {
            self.role(rows)?.map(|role| format!("role/{role}"))
        } else {
            let found = keys_of_principal(rows, caller.tenant, caller.principal)?;
            found
                .first()
                .map(|(key, _)| format!("key/{}", String::from_utf8_lossy(keys::tenant_key_name(key))))
        };
        let tenant = name_of(rows, caller.tenant)?;
        Ok(self
            .second_arn
            .get_or_init(|| member.map(|member| format!("arn:aws:iam::{tenant}:{member}")))
            .clone())
    }

    /// The role of the rule that created the caller's user. A user with a mapped identity is its own role.
    fn role(&self, rows: &dyn Rows) -> Result<Option<String>, RowsError> {
        if active_version(rows, u8::MAX)? < credentials::SINCE {
            return Ok(None);
        }
        let identities = identities_of(rows, self.caller.1.tenant, Some(self.caller.1.principal))?;
        match identities.iter().find_map(|(_, row)| row.role()) {
            Some(role) => Ok(Some(role.to_owned())),
            None if identities.is_empty() => Ok(None),
            None => self.user_name(rows),
        }
    }
}
