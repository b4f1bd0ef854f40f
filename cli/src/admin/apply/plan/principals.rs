//! Plans a tenant's users, groups and keys.

use std::collections::BTreeSet;

use hay_api::{ImportState, Role};

use super::{Planner, changed};
use crate::admin::apply::change::{Change, Phase};
use crate::admin::apply::document::Key;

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
            self.enable("user", name, Change::EnableUser { name: name.clone() });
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
        for (name, key) in keys {
            self.key(name, key);
        }
    }

    /// The store does not record why a user or key is disabled. A run without `--disable-unlisted` therefore
    /// enables nothing, so that it cannot undo an operator's response to an incident.
    fn enable(&mut self, kind: &str, name: &str, change: Change) {
        if self.options.disable_unlisted {
            self.add(Phase::Keys, change);
        } else {
            self.warn(format!("{kind} {name} stays disabled; use `hay {kind} enable` or --disable-unlisted"));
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
                self.add(Phase::Keys, Change::ImportKey(wanted.request(self.tenant, name)));
            }
            ImportState::SameSecret if existing.is_some_and(|key| changed(wanted.access, key.access).is_some()) => {
                self.refuse(format!("the access of key {name} cannot change; {ROTATE}"));
            }
            ImportState::SameSecret if current.disabled_keys.contains(name) => {
                self.enable("key", name, Change::EnableKey { name: name.to_owned() });
            }
            ImportState::SameSecret => {}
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
