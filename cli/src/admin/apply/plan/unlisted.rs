//! Decides whether each unlisted user and key is disabled or kept.
//!
//! A user is listed if it is under `users` or owns a key under `keys`. An existing user counts as created by the
//! document if all its keys are in the document and no run has recorded them, as after a migration.

use hay_api::{ImportState, Key};
use hay_metadata::declarations::Item;

use super::Planner;
use crate::admin::apply::change::Change;

const DISABLED: &str = "it is disabled";
const FOREIGN: &str = "it does not belong to this file";
const SHARED: &str = "another file lists it";

impl Planner<'_> {
    pub(super) fn unlisted_users(&mut self) {
        let Self { wanted, current, .. } = *self;
        for name in current.users.keys().filter(|name| !wanted.lists_user(name)) {
            let item = Item::User(name.clone());
            let reason = if current.disabled_users.contains(name) {
                self.drop_item(&item);
                DISABLED
            } else if self.leave_to_other_documents(&item) {
                SHARED
            } else if !self.was_listed(&item) {
                FOREIGN
            } else if current.caller.as_ref() == Some(name) {
                "it runs this command"
            } else if current.keys.iter().any(|key| key.administrator && key.user.as_ref() == Some(name)) {
                "it has an administrator's key"
            } else {
                self.unlisted(Change::DisableUser { name: name.clone() });
                continue;
            };
            self.keep(format!("user {name}"), reason);
        }
    }

    pub(super) fn unlisted_keys(&mut self) {
        let Self { wanted, current, .. } = *self;
        for key in &current.keys {
            let is_listed = wanted.keys.as_ref().is_some_and(|listed| listed.contains_key(&key.name));
            if !is_listed && let Some(reason) = self.unlisted_key(key) {
                self.keep(format!("key {}", key.name), reason);
            }
        }
    }

    /// Disables the key, or returns the reason to keep it.
    fn unlisted_key(&mut self, key: &Key) -> Option<&'static str> {
        let Self { state, wanted, current, options, .. } = *self;
        let item = Item::Key(key.name.clone());
        if current.disabled_keys.contains(&key.name) {
            self.drop_item(&item);
            return Some(DISABLED);
        }
        let Some(user) = &key.user else { return Some("it has no user, so a file cannot list it") };
        if !state.is_administrator {
            return Some("only an administrator's file can list keys");
        }
        if self.leave_to_other_documents(&item) {
            return Some(SHARED);
        }
        // A file with `keys` describes all keys of its users, apart from those that another file has or had.
        let is_surplus = !current.declarations.contains_key(&item)
            && wanted.keys.is_some()
            && wanted.users.contains_key(user);
        if !self.was_listed(&item) && !is_surplus {
            return Some(FOREIGN);
        }
        if let Some(reason) = self.reason_to_keep(key, user) {
            if options.prune {
                self.warn(format!("key {} is kept, because {reason}", key.name));
            }
            return Some(reason);
        }
        self.unlisted(Change::DisableKey { name: key.name.clone(), user: user.clone() });
        None
    }

    fn reason_to_keep(&self, key: &Key, user: &str) -> Option<&'static str> {
        let mut listed =
            self.wanted.keys.iter().flat_map(|keys| keys.values()).filter(|key| key.user == user);
        if key.administrator {
            Some("it is an administrator's key")
        } else if self.current.caller.as_deref() == Some(user) {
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
