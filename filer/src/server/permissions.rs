//! Queries about permissions, links and shared namespaces.

use hay_common::error::Failure;
use hay_common::ids::TenantId;
use hay_namespace::audit::Attempt;
use hay_namespace::command::Caller;
use hay_namespace::links::resolve_write_target;
use hay_namespace::permissions::Grantee;
use hay_namespace::permissions::query::{GrantSelector, GrantsPage, check, list, open};
use hay_namespace::shared_namespaces::mounted;
use hay_namespace::shared_namespaces::query::{NamespaceInfo, NamespaceSelector, list_namespaces};
use hay_permissions::Relation;

use super::core::Core;
use crate::store::Effort;

/// A permission query.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Asked {
    /// Resolves a tenant's name to its id, if the caller may see a path in its tree. A denial is audited as
    /// `attempt`.
    Open { tenant: String, path: String, attempt: Attempt },
    /// Checks whether a subject has a relation to the entry at a path.
    Check {
        path: String,
        relation: Relation,
        /// The subject to check, if it is not the caller.
        other: Option<Grantee>,
    },
    /// Lists grants.
    List(GrantSelector),
    /// Resolves a path that passes through a link.
    Follow(String),
    /// Resolves a path that passes through the mount of a shared namespace.
    Mounted(String, Attempt),
    /// Lists shared namespaces.
    Spaces(NamespaceSelector),
}

/// The reply to a permission query, with one variant per variant of `Asked`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Told {
    /// The reply to [`Asked::Open`].
    Open(TenantId),
    /// The reply to [`Asked::Check`].
    Check(bool),
    /// The reply to [`Asked::List`].
    List(GrantsPage),
    /// The reply to [`Asked::Follow`]: the target tree and the path in it.
    Follow(TenantId, String),
    /// The reply to [`Asked::Mounted`]: the target tree and path, if the path has a mount.
    Mounted(Option<(TenantId, String)>),
    /// The reply to [`Asked::Spaces`]: a page, and whether there are more.
    Spaces((Vec<NamespaceInfo>, bool)),
}

impl Core {
    /// Runs a permission query on one snapshot.
    pub async fn permissions(&self, caller: Caller, asked: Asked) -> Result<Told, Failure> {
        self.backend.read_barrier().await?;
        let effort =
            if matches!(asked, Asked::List(_) | Asked::Spaces(_)) { Effort::Large } else { Effort::Small };
        let (attempt, tenant, path) = match &asked {
            Asked::Open { tenant, path, attempt } => (*attempt, Some(tenant.clone()), path.clone()),
            Asked::Mounted(path, attempt) => (*attempt, None, path.clone()),
            Asked::Follow(path) => (Attempt::WRITE, None, path.clone()),
            Asked::Check { path, .. } => (Attempt::READ, None, path.clone()),
            Asked::List(GrantSelector::At(path)) => (Attempt::ADMINISTER, None, path.clone()),
            Asked::List(GrantSelector::All(_)) => (Attempt::ADMINISTER, None, String::new()),
            Asked::Spaces(_) => (Attempt::READ, None, String::new()),
        };
        let told = self
            .reader
            .query(effort, move |rows| match &asked {
                Asked::Open { tenant, path, .. } => open(rows, &caller.token, tenant, path).map(Told::Open),
                Asked::Check { path, relation, other } => {
                    check(rows, caller, path, *relation, other.as_ref()).map(Told::Check)
                }
                Asked::List(which) => list(rows, caller, which).map(Told::List),
                Asked::Mounted(path, _) => mounted(rows, caller, path).map(Told::Mounted),
                Asked::Spaces(which) => list_namespaces(rows, caller, which).map(Told::Spaces),
                Asked::Follow(path) => {
                    resolve_write_target(rows, caller, path).map(|(tree, path)| Told::Follow(tree, path))
                }
            })
            .await;
        if let Err(failure) = &told {
            self.count_denied_lookup(caller, attempt, (tenant.as_deref(), &path), failure).await;
        }
        told
    }
}
