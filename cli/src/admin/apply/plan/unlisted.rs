//! Decides whether each unlisted user and key is revoked, disabled or kept.

use hay_api::{ImportState, Key};

use super::Planner;
use crate::admin::apply::change::{Change, Phase};

const DISABLED: &str = "it is disabled";
const NOT_DISABLED: &str = "it is still enabled; see --disable-unlisted";

impl Planner<'_> {
    pub(super) fn unlisted_users(&mut self) {
        let Self { wanted, current, options, .. } = *self;
        for name in current.users.keys().filter(|name| !wanted.lists_user(name)) {
            let reason = if current.disabled_users.contains(name) {
                DISABLED
            } else if current.caller.as_ref() == Some(name) {
                "it runs this command"
            } else if current.keys.iter().any(|key| key.administrator && key.user.as_ref() == Some(name)) {
                "it has an administrator's key"
            } else if current.rule_users.contains(name) {
                "an OIDC rule created it"
            } else if !wanted.has_users_field {
                "the file omits the tenant's `users`"
            } else if options.disable_unlisted {
                self.add(Phase::Restrict, Change::DisableUser { name: name.clone() });
                continue;
            } else {
                NOT_DISABLED
            };
            self.keep(format!("user {name}"), reason);
        }
    }

    pub(super) fn unlisted_keys(&mut self) {
        let Self { wanted, current, .. } = *self;
        for key in &current.keys {
            if wanted.keys.as_ref().is_some_and(|listed| listed.contains_key(&key.name)) {
                continue;
            }
            let Some(reason) = self.unlisted_key(key) else { continue };
            let reason = if current.disabled_keys.contains(&key.name) {
                DISABLED
            } else if key.user.as_ref().is_some_and(|user| self.stays_disabled(user)) {
                "its user is disabled"
            } else {
                reason
            };
            self.keep(format!("key {}", key.name), reason);
        }
    }

    fn stays_disabled(&self, user: &str) -> bool {
        let will_be_enabled = self.options.disable_unlisted && self.wanted.lists_user(user);
        self.current.disabled_users.contains(user) && !will_be_enabled
    }

    /// Revokes or disables the key, or returns the reason to keep it.
    fn unlisted_key(&mut self, key: &Key) -> Option<&'static str> {
        let Self { state, wanted, current, options, .. } = *self;
        let Some(user) = &key.user else { return Some("it has no user, so a file cannot list it") };
        if !state.is_administrator {
            return Some("only an administrator's file can list keys");
        }
        if wanted.keys.is_none() {
            return Some("the file omits the tenant's `keys`");
        }
        let is_prunable = wanted.users.contains_key(user);
        if let Some(reason) = self.reason_to_keep_keys_of(user) {
            if is_prunable && options.prune {
                self.warn(format!("key {} is kept, because {reason}", key.name));
            }
            return Some(reason);
        }
        if is_prunable {
            self.unlisted(Change::RevokeKey { name: key.name.clone(), user: user.clone() });
        }
        if is_prunable && options.prune {
            None
        } else if current.disabled_keys.contains(&key.name) {
            Some(DISABLED)
        } else if key.administrator {
            Some("it is an administrator's key")
        } else if current.rule_users.contains(user) {
            Some("an OIDC rule created its user")
        } else if options.disable_unlisted {
            self.add(Phase::Restrict, Change::DisableKey { name: key.name.clone(), user: user.clone() });
            None
        } else {
            Some(NOT_DISABLED)
        }
    }

    fn reason_to_keep_keys_of(&self, user: &str) -> Option<&'static str> {
        let mut listed =
            self.wanted.keys.iter().flat_map(|keys| keys.values()).filter(|key| key.user == user);
        if self.current.caller.as_deref() == Some(user) {
            // A token identifies its user, but not which of the user's keys it belongs to.
            Some("its user runs this command")
        } else if listed.any(|key| self.state.imports.get(&key.id) == Some(&ImportState::Revoked)) {
            // After a rollback of the document, an unlisted key may be the user's only working one.
            Some("the file's key for its user was revoked")
        } else {
            None
        }
    }
}
