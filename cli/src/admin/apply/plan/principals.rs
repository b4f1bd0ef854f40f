//! Plans a tenant's users, groups and keys.

use std::collections::BTreeSet;

use hay_api::{self as api, ImportState, Role};
use hay_metadata::declarations::Item;

use super::{Planner, changed};
use crate::admin::apply::change::{Change, Phase};
use crate::admin::apply::document::{Key, is_same_policy};

const ROTATE: &str = "add a key with a new name and id, and prune this one later";

impl Planner<'_> {
    pub(super) fn users(&mut self) {
        let Self { wanted, current, .. } = *self;
        for (name, role) in &wanted.users {
            let Some(current_role) = current.users.get(name) else {
                let role = role.unwrap_or_default();
                self.add(Phase::Configure, Change::CreateUser { name: name.clone(), role });
                continue;
            };
            let Some(role) = changed(*role, *current_role) else { continue };
            if current.caller.as_ref() == Some(name) {
                self.refuse(format!("user {name} cannot change its own role; use another manager's key"));
            }
            let phase = if role == Role::Member { Phase::Restrict } else { Phase::Allow };
            self.add(phase, Change::SetRole { user: name.clone(), role });
        }
        for name in current.disabled_users.iter().filter(|name| wanted.lists_user(name)) {
            self.enable("user", &Item::User(name.clone()), Change::EnableUser { name: name.clone() });
        }
    }

    pub(super) fn groups(&mut self) {
        let Self { wanted, current, .. } = *self;
        let empty = BTreeSet::new();
        for (group, members) in &wanted.groups {
            if !current.groups.contains_key(group) {
                self.add(Phase::Configure, Change::CreateGroup { name: group.clone() });
            }
            let Some(members) = members else { continue };
            let current_members = current.groups.get(group).unwrap_or(&empty);
            for member in members.difference(current_members) {
                self.require(member);
                self.add(Phase::Allow, Change::AddMember { group: group.clone(), member: member.clone() });
            }
            for member in current_members.difference(members) {
                self.unlisted(Change::RemoveMember { group: group.clone(), member: member.clone() });
            }
        }
    }

    pub(super) fn keys(&mut self) {
        let Some(keys) = &self.wanted.keys else { return };
        // A user whose first keys all have policies cannot get one without.
        let mut keys: Vec<_> = keys.iter().collect();
        keys.sort_by_key(|(_, key)| matches!(key.policy, Some(Some(_))));
        for (name, key) in keys {
            self.key(name, key);
        }
    }

    /// Enables only what a document has disabled, so that a run cannot undo an operator's response to an incident.
    fn enable(&mut self, kind: &str, item: &Item, change: Change) {
        if self.is_pruned(item) {
            self.add(Phase::Keys, change);
        } else {
            self.warn(format!("{kind} {} stays disabled; use `hay {kind} enable`", item.name()));
        }
    }

    fn key(&mut self, name: &str, wanted: &Key) {
        let Self { state, current, .. } = *self;
        let existing = current.keys.iter().find(|key| key.name == name);
        match state.imports.get(&wanted.id).unwrap_or(&ImportState::Absent) {
            ImportState::Absent if existing.is_some() => {
                self.refuse(format!("key {name} exists with another id; {ROTATE}"));
            }
            ImportState::Absent => {
                self.require(&format!("user:{}", wanted.user));
                let key = wanted.request(self.tenant, name);
                self.add(Phase::Keys, Change::ImportKey { key, policy: wanted.policy.clone().flatten() });
            }
            ImportState::SameSecret => {
                if let Some(field) = existing.and_then(|key| self.changed_field(wanted, key)) {
                    self.refuse(format!("the {field} of key {name} cannot change; {ROTATE}"));
                } else if current.disabled_keys.contains(name) {
                    self.enable("key", &Item::Key(name.to_owned()), Change::EnableKey { name: name.to_owned() });
                }
            }
            ImportState::DifferentSecret => self.refuse(format!(
                "key {name} has another secret, which still works; {ROTATE}, or use `hay key import --replace`"
            )),
            ImportState::Revoked => {
                self.plan.is_partial = true;
                self.warn(format!("key {name} was revoked and cannot return; remove it, or give it a new id"));
            }
            _ => self.refuse(format!(
                "the id of key {name} belongs to another tenant, user or key; check whether one was renamed, or \
                 choose another id"
            )),
        }
    }

    /// Names a field in which the document differs from the stored key.
    fn changed_field(&self, wanted: &Key, stored: &api::Key) -> Option<&'static str> {
        let stored_policy = self.current.key_policies.get(&stored.name).map(String::as_str);
        if changed(wanted.access, stored.access).is_some() {
            Some("access")
        } else if wanted.expires_at.is_some() && wanted.expires_at != stored.expires_at {
            Some("expiry")
        } else if wanted.policy.as_ref().is_some_and(|text| !is_same_policy(text.as_deref(), stored_policy)) {
            Some("policy")
        } else {
            None
        }
    }

    /// Refuses a reference to a user, group or tenant that neither exists nor will be created.
    pub(super) fn require(&mut self, principal: &str) {
        let Self { wanted, current, .. } = *self;
        let Some((kind, name)) = principal.split_once(':') else { return };
        let is_known = match kind {
            "user" => wanted.users.contains_key(name) || current.users.contains_key(name),
            "group" => wanted.groups.contains_key(name) || current.groups.contains_key(name),
            "tenant" => !self.state.unknown_tenants.contains(name),
            _ => true,
        };
        if !is_known && !current.hides_principals {
            self.refuse(format!("{kind} {name} does not exist; add it under `{kind}s`"));
        }
    }
}
