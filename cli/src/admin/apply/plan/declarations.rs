//! Plans the store's record of what the document lists, and ends the public access of the policies that it drops.

use std::collections::BTreeSet;

use hay_api::ImportState;
use hay_metadata::declarations::Item;
use hay_s3::documents::policy::without_public_allows;

use super::Planner;
use crate::admin::apply::change::{Change, Record};

impl Planner<'_> {
    pub(super) fn declarations(&mut self) {
        let Self { state, wanted, current, .. } = *self;
        let Some(document_name) = &state.document_name else {
            if self.options.prune {
                self.warn("a member's run leaves dropped policies in place; use a manager's key");
            }
            return;
        };
        let items = self.items();
        for item in &items {
            if !self.was_listed(item) {
                self.plan.listed.push(Record { tenant: self.tenant.to_owned(), item: item.clone() });
            }
        }
        for item in current.listed_by(document_name) {
            // `unlisted.rs` decides on the users and keys that exist.
            let is_decided = match item {
                Item::User(name) => current.users.contains_key(name),
                Item::Key(name) => current.keys.iter().any(|key| key.name == *name),
                Item::Policy(_) | Item::Tenant(_) => false,
            };
            if is_decided || items.contains(item) {
                continue;
            }
            let is_omitted = matches!(item, Item::Policy(bucket) if wanted.omits_policy(bucket));
            if !(is_omitted && self.leave_to_other_documents(item)) {
                self.drop_item(item);
            }
        }
        for (bucket, old) in &current.dropped_policies {
            self.bucket = Some(bucket.as_str());
            match without_public_allows(old, bucket) {
                Ok(new) if new.as_ref() == Some(old) => {}
                Ok(new) => self.unlisted(Change::RemovePublicAccess { old: old.clone(), new }),
                Err(failure) => self.refuse(format!("cannot parse the stored policy: {}", failure.message)),
            }
        }
        self.bucket = None;
    }

    /// The items of this tenant that belong to the document.
    fn items(&self) -> BTreeSet<Item> {
        let Self { state, wanted, .. } = *self;
        let mut items = BTreeSet::new();
        let mut users: BTreeSet<&String> = wanted.users.keys().collect();
        for (name, key) in wanted.keys.iter().flatten() {
            users.insert(&key.user);
            if state.imports.get(&key.id) != Some(&ImportState::Revoked) {
                items.insert(Item::Key(name.clone()));
            }
        }
        items.extend(users.into_iter().filter(|name| self.owns_user(name)).cloned().map(Item::User));
        for (name, bucket) in &wanted.buckets {
            if bucket.policy().is_some_and(|policy| policy.document.is_some()) {
                items.insert(Item::Policy(name.clone()));
            }
        }
        items.extend(self.linked_tenants().into_iter().cloned().map(Item::Tenant));
        items
    }

    /// Whether a document has created this listed user, or is about to. One that was created by hand is never pruned.
    fn owns_user(&self, name: &str) -> bool {
        let Self { wanted, current, .. } = *self;
        if !current.users.contains_key(name)
            || current.declarations.contains_key(&Item::User(name.to_owned()))
        {
            return true;
        }
        // A migration or an earlier release leaves no record. Its users have no keys but those of the document.
        let keys: Vec<_> = current.keys.iter().filter(|key| key.user.as_deref() == Some(name)).collect();
        let is_unrecorded = |key: &String| {
            wanted.keys.as_ref().is_some_and(|listed| listed.contains_key(key))
                && !current.declarations.contains_key(&Item::Key(key.clone()))
        };
        wanted.users.contains_key(name) && !keys.is_empty() && keys.iter().all(|key| is_unrecorded(&key.name))
    }

    /// The document's first tenant and each other one record each other, so a run finds a dropped tenant from any
    /// that remains. Unrelated files with the same name and different tenants never find each other.
    fn linked_tenants(&self) -> Vec<&String> {
        let mut names = self.document.tenants.keys();
        match names.next() {
            Some(first) if first == self.tenant => names.collect(),
            Some(first) if self.document.tenants.contains_key(self.tenant) => vec![first],
            _ => Vec::new(),
        }
    }

    pub(super) fn was_listed(&self, item: &Item) -> bool {
        let found = self.current.declarations.get(item).zip(self.state.document_name.as_deref());
        found.is_some_and(|(declaration, name)| declaration.is_listed_by(name))
    }

    pub(super) fn is_pruned(&self, item: &Item) -> bool {
        self.current.declarations.get(item).is_some_and(|found| found.is_pruned)
    }

    /// With `--prune`, removes the document's record of an item, and leaves the item as it is.
    pub(super) fn drop_item(&mut self, item: &Item) {
        if self.options.prune && self.was_listed(item) {
            self.plan.dropped.push(Record { tenant: self.tenant.to_owned(), item: item.clone() });
        }
    }

    /// Drops an unlisted item that other documents list. Returns false if there are none.
    pub(super) fn leave_to_other_documents(&mut self, item: &Item) -> bool {
        let Self { state, current, .. } = *self;
        let documents = current.declarations.get(item).into_iter().flat_map(|found| &found.documents);
        let own_name = state.document_name.as_deref();
        let others: Vec<&str> =
            documents.map(String::as_str).filter(|name| Some(*name) != own_name).collect();
        if others.is_empty() {
            return false;
        }
        if self.options.prune && self.was_listed(item) {
            self.warn(format!("{item} is kept, because it is also listed by {}", others.join(", ")));
        }
        self.drop_item(item);
        true
    }
}
