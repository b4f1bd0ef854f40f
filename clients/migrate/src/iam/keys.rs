//! Finds the access that MinIO gives each key. An error is the reason to leave the key out.

use std::collections::BTreeSet;

use hay_s3::time::parse_iso8601;
use serde_json::{Value, json};

use super::actions::Holder;
use super::export::{Export, Mapping, ServiceAccount, User};
use super::policy::Policy;

pub(super) struct Key<'a> {
    pub user: &'a str,
    pub secret: &'a str,
    pub expires_ms: Option<u64>,
    pub policy: Policy,
}

impl Export {
    pub fn user_key<'a>(&self, name: &'a str, user: &'a User) -> Result<Key<'a>, String> {
        let policy = self.user_policy(name, user, &[])?;
        Ok(Key { user: name, secret: &user.secret_key, expires_ms: None, policy })
    }

    /// The export does not name MinIO's root user. If `source_key_id` is a parent but no user, it is the
    /// root.
    pub fn service_key<'a>(
        &self,
        account: &'a ServiceAccount,
        source_key_id: &str,
    ) -> Result<Key<'a>, String> {
        if !account.status.is_enabled() {
            return Err("it is disabled".to_owned());
        }
        let parent = account.parent.as_str();
        if ["ldapUser", "sub", "roleArn"].iter().any(|claim| account.claims.get(claim).is_some()) {
            return Err(format!("its user {parent:?} comes from LDAP or OpenID Connect"));
        }
        let mut policy = match self.users.get(parent) {
            Some(user) => self.user_policy(parent, user, account.groups.as_deref().unwrap_or_default())?,
            None if parent == source_key_id => root_policy(parent)?,
            None => {
                return Err(format!(
                    "its user {parent:?} is not in the export; if that is the root user, migrate with its key"
                ));
            }
        };
        if let Some(json) = own_policy(account)? {
            let mut own = Policy::default();
            own.add(json, parent, Holder::ServiceAccount)
                .map_err(|cause| format!("its own policy cannot be translated: {cause}"))?;
            policy = policy
                .intersect(&own)
                .map_err(|cause| format!("its own policy cannot be combined with its user's: {cause}"))?;
        }
        Ok(Key { user: parent, secret: &account.secret_key, expires_ms: expiry_ms(account)?, policy })
    }

    /// Combines the policies of a user and its groups. A service account can record further groups.
    fn user_policy(&self, name: &str, user: &User, further_groups: &[String]) -> Result<Policy, String> {
        if !user.status.is_enabled() {
            return Err(format!("user {name:?} is disabled"));
        }
        let mut mappings = Vec::from_iter(self.user_mappings.get(name).or(self.external_mappings.get(name)));
        for (group_name, group) in &self.groups {
            let is_member = group.members.iter().flatten().any(|member| member == name);
            if is_member && !group.status.is_enabled() {
                return Err(format!(
                    "group {group_name:?} is disabled, so MinIO refuses its members' requests"
                ));
            }
            if is_member || (group.status.is_enabled() && further_groups.contains(group_name)) {
                mappings.extend(self.group_mappings.get(group_name));
            }
        }
        let mut policy = Policy::default();
        for policy_name in mappings.into_iter().flat_map(Mapping::names).collect::<BTreeSet<_>>() {
            let json = self
                .policies
                .get(policy_name)
                .ok_or_else(|| format!("policy {policy_name:?} is not in the export; detach it"))?;
            policy
                .add(json, name, Holder::User)
                .map_err(|cause| format!("policy {policy_name:?} cannot be translated: {cause}"))?;
        }
        Ok(policy)
    }
}

fn root_policy(name: &str) -> Result<Policy, String> {
    let everything = json!({ "Statement": [{ "Effect": "Allow", "Action": "*", "Resource": "*" }] });
    let mut policy = Policy::default();
    policy.add(&everything, name, Holder::User)?;
    Ok(policy)
}

/// `None` if the account has all the access of its user. For MinIO, so has one whose policy has only empty
/// fields.
fn own_policy(account: &ServiceAccount) -> Result<Option<&Value>, String> {
    let is_blank = |json: &Value| {
        json.as_object().is_some_and(|fields| fields.values().all(|field| field.is_null() || field == ""))
    };
    match (account.claims.get("sa-policy").and_then(Value::as_str), &account.session_policy) {
        (Some("inherited-policy"), _) => Ok(None),
        (Some(_), Some(json)) => Ok((!is_blank(json)).then_some(json)),
        _ => Err("the export lacks its policy".to_owned()),
    }
}

/// MinIO writes the year 1 or 1970 for an account that does not expire.
fn expiry_ms(account: &ServiceAccount) -> Result<Option<u64>, String> {
    // Older releases enforce an expiry without exporting it.
    let text = account.expiration.as_ref().ok_or(
        "the export does not show whether it expires; upgrade MinIO, or see docs/guides/from-minio.md#users-and-keys",
    )?;
    let end_ms = parse_iso8601(text).ok_or_else(|| format!("its expiry {text:?} is invalid"))?;
    Ok((end_ms > 0).then_some(end_ms))
}
