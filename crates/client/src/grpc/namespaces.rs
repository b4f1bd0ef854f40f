//! Filer calls for shared namespaces.

use hay_common::error::Failure;
use hay_common::ids::TenantId;
use hay_proto::convert::{ConvertError, WireId, required, text};
use hay_proto::rpc::DynFiler;
use hay_proto::v1::{self, administer, change_namespace::Deed, permissions_request::Ask};

use super::filer::usage;
use super::permissions::{ask, ask_with};
use crate::filer::{Caller, Intent, Member, Namespace, NamespaceDeed, NewMember, WhichNamespaces};

fn seed(ids: u128) -> v1::IdSeed {
    v1::IdSeed { high: (ids >> 64) as u64, low: ids as u64 }
}

fn new_member(member: NewMember) -> v1::NewNamespaceMember {
    v1::NewNamespaceMember { tenant: member.tenant, relation: member.permission.unwrap_or_default() }
}

pub(super) fn change(name: String, deed: NamespaceDeed) -> administer::Change {
    let deed = match deed {
        NamespaceDeed::Create { id, root, owner, members, default_permission, ids, key } => {
            Deed::Create(v1::CreateNamespace {
                id: id.to_wire(),
                root_id: root.to_wire(),
                ids: Some(seed(ids)),
                owner: owner.unwrap_or_default(),
                members: members.into_iter().map(new_member).collect(),
                default_relation: default_permission,
                key: key.map(Into::into),
            })
        }
        NamespaceDeed::Delete => Deed::Delete(v1::Empty {}),
        NamespaceDeed::AddMember { member, ids } => {
            Deed::AddMember(v1::AddNamespaceMember { member: Some(new_member(member)), ids: Some(seed(ids)) })
        }
        NamespaceDeed::RemoveMember(tenant) => Deed::RemoveMember(tenant),
        NamespaceDeed::Join { ids } => Deed::Join(seed(ids)),
        NamespaceDeed::Leave => Deed::Leave(v1::Empty {}),
    };
    administer::Change::Namespace(v1::ChangeNamespace { name, deed: Some(deed) })
}

pub(crate) async fn namespaces(
    filer: &DynFiler,
    from: Caller,
    which: WhichNamespaces,
) -> Result<(Vec<Namespace>, bool), Failure> {
    let which = match which {
        WhichNamespaces::Named(name) => v1::WhichNamespaces { name, all: None },
        WhichNamespaces::All { after, limit } => {
            v1::WhichNamespaces { name: String::new(), all: Some(v1::NamePage { after, limit }) }
        }
    };
    let reply = ask(filer, from, Ask::Namespaces(which)).await?;
    let namespaces = reply.namespaces.into_iter().map(namespace).collect::<Result<_, _>>()?;
    Ok((namespaces, reply.more))
}

pub(crate) async fn mounted(
    filer: &DynFiler,
    from: Caller,
    path: &str,
    intent: Intent,
) -> Result<Option<(TenantId, String)>, Failure> {
    let reply = ask_with(filer, from, Ask::Mounted(path.to_owned().into()), intent).await?;
    if reply.tree.is_empty() {
        return Ok(None);
    }
    let tree = TenantId::from_wire("permissions.tree", &reply.tree)?;
    Ok(Some((tree, text("permissions.path", reply.path)?)))
}

fn member(given: v1::NamespaceMember) -> Member {
    let v1::NamespaceMember { tenant, relation, has_joined, since_ms } = given;
    Member { tenant, permission: relation, has_joined, since_ms }
}

fn namespace(report: v1::NamespaceReport) -> Result<Namespace, ConvertError> {
    Ok(Namespace {
        usage: usage(required("namespace.usage", report.usage)?)?,
        created_ms: report.created_ms,
        default_permission: report.default_relation,
        own: report.own.map(member),
        members: report.members.into_iter().map(member).collect(),
    })
}
