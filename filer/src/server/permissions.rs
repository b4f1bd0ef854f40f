//! What others may do in a tree: the questions.

use hay_common::audit::Action as Deed;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::TenantId;
use hay_namespace::command::Caller;
use hay_namespace::links::place_of;
use hay_namespace::permissions::Grantee;
use hay_namespace::permissions::query::{GrantsPage, WhichGrants, check, list, open};
use hay_namespace::spaces::mounted;
use hay_namespace::spaces::query::{SpaceInfo, WhichSpaces, spaces};
use hay_permissions::Relation;

use super::core::Core;
use crate::store::Effort;

/// What is asked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Asked {
    /// The tenant of a name, where the caller may see what is at a path of its tree.
    Open {
        /// The name.
        tenant: String,
        /// The path.
        path: String,
    },
    /// Whether the caller, or whoever else is named, has a relation to what is at a path.
    Check {
        /// The path.
        path: String,
        /// The relation.
        relation: Relation,
        /// Whoever else.
        other: Option<Grantee>,
    },
    /// What is granted.
    List(WhichGrants),
    /// Where a path leads that has a link in it.
    Follow(String),
    /// Where a path leads that the mount of a shared namespace is in.
    Mounted(String),
    /// Which shared namespaces there are.
    Spaces(WhichSpaces),
}

/// What is answered, in the same order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Told {
    /// To [`Asked::Open`].
    Open(TenantId),
    /// To [`Asked::Check`].
    Check(bool),
    /// To [`Asked::List`].
    List(GrantsPage),
    /// To [`Asked::Follow`]: the tree, and the path in it.
    Follow(TenantId, String),
    /// To [`Asked::Mounted`]: the same, if there is a mount in it.
    Mounted(Option<(TenantId, String)>),
    /// To [`Asked::Spaces`]: a page, and whether there are more.
    Spaces((Vec<SpaceInfo>, bool)),
}

impl Core {
    /// Answers a question in one snapshot.
    pub async fn permissions(&self, caller: Caller, asked: Asked) -> Result<Told, Failure> {
        self.group.read_barrier().await?;
        let effort =
            if matches!(asked, Asked::List(_) | Asked::Spaces(_)) { Effort::Large } else { Effort::Small };
        let tree = match &asked {
            Asked::Open { tenant, path } => Some(format!("tenant:{tenant}/{path}")),
            Asked::Check { .. }
            | Asked::List(_)
            | Asked::Follow(_)
            | Asked::Mounted(_)
            | Asked::Spaces(_) => None,
        };
        let told = self
            .reader
            .query(effort, move |rows| match &asked {
                Asked::Open { tenant, path } => open(rows, &caller.token, tenant, path).map(Told::Open),
                Asked::Check { path, relation, other } => {
                    check(rows, caller, path, *relation, other.as_ref()).map(Told::Check)
                }
                Asked::List(which) => list(rows, caller, which).map(Told::List),
                Asked::Mounted(path) => mounted(rows, caller, path).map(Told::Mounted),
                Asked::Spaces(which) => spaces(rows, caller, which).map(Told::Spaces),
                Asked::Follow(path) => {
                    place_of(rows, caller, path).map(|(tree, path)| Told::Follow(tree, path))
                }
            })
            .await;
        self.auditing.note(caller.token, (Deed::Read, tree.as_deref().unwrap_or_default()), &told);
        if let (Some(tree), Err(Failure { code: ErrorCode::NotFound, .. })) = (tree, &told) {
            self.auditing.note_closed(caller.token, &tree);
        }
        told
    }
}
