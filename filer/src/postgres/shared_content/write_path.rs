//! Keeps the index in step with commands. The transaction of a command updates the files that it affects and
//! queues a job for each affected directory.

use std::collections::{BTreeMap, BTreeSet};

use hay_common::ids::{EntryId, ShareId, TenantId};
use hay_namespace::command::{Action, Proposal, client_command};
use hay_namespace::rows::RowsError;
use hay_namespace::schema::grants::NO_TENANT;
use hay_namespace::schema::keys::{self, Family, ID_BYTES};
use hay_namespace::schema::path::EntryPath;
use hay_namespace::schema::shared_namespaces::{last_id, memberships};
use hay_namespace::schema::shares::{ShareRow, share_in};
use hay_namespace::schema::values::{ChangeRow, GrantRow, Row, TenantRow, TreeChange};
use hay_namespace::shares::audience::{accepts_imports, trees_granting_principals};
use uuid::Uuid;

use super::files::Updater;
use crate::postgres::access::changes::Changes;
use crate::postgres::access::rows::ReadCache;

/// Returns a row if the index has been deployed by this release.
pub(in crate::postgres) const IS_DEPLOYED: &str =
    "SELECT 1 WHERE to_regclass('shared_content_jobs') IS NOT NULL";
const IS_WRITTEN: &str = "SELECT 1 FROM shared_content_steps WHERE is_written";
const REMOVE_SHARES: &str = "DELETE FROM shared_content_shares WHERE share_id = ANY($1)";

/// What a transaction's changes mean for the index.
#[derive(Debug, Default, PartialEq, Eq)]
pub(in crate::postgres) struct Affected {
    /// Files and directories by tree, each with whether other tenants may have gained access to them.
    paths: BTreeMap<TenantId, BTreeMap<String, bool>>,
    new_shares: Vec<(ShareId, TenantId, EntryId)>,
    removed_shares: Vec<Uuid>,
    /// Trees that lost a grant to another tenant, each with that tenant.
    removed_grants: BTreeSet<(TenantId, TenantId)>,
    /// Tenants that lost an API key, user or group.
    lost_principals: BTreeSet<TenantId>,
}

impl Affected {
    /// Inspects the `changes` that `proposals` made. `before` holds the rows that they read.
    pub fn from_changes<'p>(
        proposals: impl Iterator<Item = &'p Proposal>,
        changes: &Changes,
        before: &ReadCache,
    ) -> Result<Self, RowsError> {
        let mut affected = Self::default();
        for (key, new) in changes {
            let old = before.get(key).and_then(Option::as_deref);
            affected.inspect(key, old, new.as_deref())?;
        }
        // A grant's row has its entry's path from before any renames. The revocation has the current path,
        // but may omit a directory's slash.
        let trees: BTreeSet<TenantId> = affected.removed_grants.iter().map(|(tree, _)| *tree).collect();
        for command in proposals.filter_map(client_command) {
            let Action::SetPermission(permit) = &command.action else { continue };
            for path in [permit.path.clone(), format!("{}/", permit.path)] {
                if EntryPath::parse(&path).is_ok() {
                    // A revocation only removes access, so only files that are already indexed are affected.
                    trees.iter().for_each(|tree| affected.add(*tree, &path, false));
                }
            }
        }
        Ok(affected)
    }

    fn add(&mut self, tree: TenantId, path: &str, may_gain_access: bool) {
        *self.paths.entry(tree).or_default().entry(path.to_owned()).or_default() |= may_gain_access;
    }

    fn inspect(&mut self, key: &[u8], old: Option<&[u8]>, new: Option<&[u8]>) -> Result<(), RowsError> {
        let is_family = |family: Family| key.first() == Some(&(family as u8));
        let Some(tenant) = key.get(1..=ID_BYTES).and_then(TenantId::from_slice) else { return Ok(()) };
        if is_family(Family::Change) {
            // Unlike entry keys, the change feed has the visible paths during a pending rename.
            match new.map(ChangeRow::decode).transpose()?.map(|row| row.change) {
                Some(TreeChange::Put { path, .. }) => self.add(tenant, &path, true),
                Some(TreeChange::Removed { path, .. }) => self.add(tenant, &path, false),
                Some(TreeChange::Renamed { from, path, .. }) => {
                    self.add(tenant, &from, false);
                    self.add(tenant, &path, true);
                }
                Some(
                    TreeChange::DirectoryCreated { .. }
                    | TreeChange::DirectoryUpdated { .. }
                    | TreeChange::Linked { .. }
                    | TreeChange::ObjectOnly { .. }
                    | TreeChange::Quota(_)
                    | TreeChange::Mounted { .. },
                )
                | None => {}
            }
        } else if is_family(Family::Grant) {
            match new.or(old).map(GrantRow::decode).transpose()?.filter(|grant| grant.holder != tenant) {
                Some(grant) if new.is_some() => self.add(tenant, &grant.path, true),
                Some(grant) => drop(self.removed_grants.insert((tenant, grant.holder))),
                None => {}
            }
        } else if let Some(id) = share_in(key).filter(|_| is_family(Family::Share)) {
            let (old, new) = (old.map(ShareRow::decode).transpose()?, new.map(ShareRow::decode).transpose()?);
            match (&old, &new) {
                (None, Some(share)) => self.new_shares.push((id, tenant, share.entry)),
                (_, None) => self.removed_shares.push(id.0),
                (Some(_), Some(_)) => {}
            }
            match (old.filter(accepts_imports), new.filter(accepts_imports)) {
                (None, Some(importable)) => self.add(tenant, &importable.path, true),
                (Some(no_longer_importable), None) => self.add(tenant, &no_longer_importable.path, false),
                (None, None) | (Some(_), Some(_)) => {}
            }
        } else if is_family(Family::Tenant) {
            let is_suspended = |row| TenantRow::decode(row).map(|row| row.suspended_ms.is_some());
            match (old.map(is_suspended).transpose()?, new.map(is_suspended).transpose()?) {
                (_, None) | (Some(false), Some(true)) => self.add(tenant, "", false),
                (Some(true), Some(false)) => self.add(tenant, "", true),
                _ => {}
            }
        } else if new.is_none() && (is_family(Family::Principal) || is_family(Family::TenantKey)) {
            self.lost_principals.insert(tenant);
        } else if new.is_none()
            && key.starts_with(&memberships(tenant, true).start)
            && let Some(namespace) = last_id(key)
        {
            self.add(namespace, "", false);
        }
        Ok(())
    }

    /// Updates the index, if its `write` step has been completed.
    pub fn apply(mut self, updater: &Updater<'_>) -> Result<(), RowsError> {
        if self == Self::default() || updater.sql(IS_WRITTEN, &[])?.is_empty() {
            return Ok(());
        }
        for (tree, holder) in std::mem::take(&mut self.removed_grants) {
            // The cleanup after a tenant's deletion removes grants without naming their paths.
            if holder != NO_TENANT && updater.rows.get(&keys::tenant(holder))?.is_none() {
                self.add(tree, "", false);
            }
        }
        for holder in std::mem::take(&mut self.lost_principals) {
            trees_granting_principals(updater.rows, holder)?
                .into_iter()
                .for_each(|tree| self.add(tree, "", false));
        }
        if !self.new_shares.is_empty() {
            updater.add_shares(&self.new_shares)?;
        }
        if !self.removed_shares.is_empty() {
            updater.sql(REMOVE_SHARES, &[&self.removed_shares])?;
            if updater.remove_imports(&self.removed_shares)? {
                updater.queue_revoked(&self.removed_shares)?;
            }
        }
        for (tree, paths) in &self.paths {
            let paths = paths.iter().map(|(path, may_gain_access)| (path.as_str(), *may_gain_access));
            let (directories, files): (Vec<_>, Vec<_>) =
                paths.partition(|(path, _)| path.is_empty() || path.ends_with('/'));
            if !files.is_empty() {
                updater.update_files(*tree, &files.into_iter().map(|(path, _)| path).collect::<Vec<_>>())?;
            }
            if !directories.is_empty() {
                updater.queue_directories(*tree, &directories)?;
            }
        }
        Ok(())
    }
}
