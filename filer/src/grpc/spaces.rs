//! Wire conversions for shared namespaces.

use hay_common::error::Failure;
use hay_common::ids::{EntryId, TenantId};
use hay_namespace::schema::spaces::MemberRow;
use hay_namespace::spaces::query::{SpaceInfo, WhichSpaces};
use hay_namespace::spaces::{ChangeSpace, NewMember, NewSpace, SpaceDeed};
use hay_permissions::Relation;
use hay_proto::convert::{WireId, required};
use hay_proto::v1::{self, change_namespace::Deed};

use super::{inbound, permissions, tenants};

fn seed(field: &'static str, given: Option<v1::IdSeed>) -> Result<u128, Failure> {
    let v1::IdSeed { high, low } = required(field, given)?;
    Ok(inbound::seed(high, low))
}

/// Returns `None` for an empty name.
fn relation(name: &str) -> Result<Option<Relation>, Failure> {
    Some(name).filter(|name| !name.is_empty()).map(permissions::relation).transpose()
}

fn member(given: v1::NewNamespaceMember) -> Result<NewMember, Failure> {
    Ok(NewMember { relation: relation(&given.relation)?, tenant: given.tenant })
}

/// Decodes a change to a shared namespace.
pub(super) fn change(wanted: v1::ChangeNamespace) -> Result<ChangeSpace, Failure> {
    let deed = match required("change_namespace.deed", wanted.deed)? {
        Deed::Create(create) => SpaceDeed::Create(NewSpace {
            id: TenantId::from_wire("create_namespace.id", &create.id)?,
            root: EntryId::from_wire("create_namespace.root_id", &create.root_id)?,
            owner: Some(create.owner).filter(|name| !name.is_empty()),
            members: create.members.into_iter().map(member).collect::<Result<_, _>>()?,
            default: permissions::relation(&create.default_relation)?,
            seed: seed("create_namespace.ids", create.ids)?,
            key: create.key.map(TryInto::try_into).transpose()?,
        }),
        Deed::Delete(_) => SpaceDeed::Delete,
        Deed::AddMember(add) => SpaceDeed::Admit {
            member: member(required("add_namespace_member.member", add.member)?)?,
            seed: seed("add_namespace_member.ids", add.ids)?,
        },
        Deed::RemoveMember(member) => SpaceDeed::Dismiss { member },
        Deed::Join(ids) => SpaceDeed::Join { seed: inbound::seed(ids.high, ids.low) },
        Deed::Leave(_) => SpaceDeed::Leave,
    };
    Ok(ChangeSpace { name: wanted.name, deed })
}

/// Decodes which shared namespaces to list.
pub(super) fn which(which: v1::WhichNamespaces) -> Result<WhichSpaces, Failure> {
    if !which.name.is_empty() {
        return Ok(WhichSpaces::Named(which.name));
    }
    let (after, limit) = tenants::name_page(which.all.unwrap_or_default())?;
    Ok(WhichSpaces::All { after, limit })
}

fn member_out(tenant: String, row: MemberRow) -> v1::NamespaceMember {
    let MemberRow { relation, since_ms, has_joined } = row;
    v1::NamespaceMember { tenant, relation: relation.to_string(), has_joined, since_ms }
}

/// Encodes a page of shared namespaces.
pub(super) fn told((spaces, more): (Vec<SpaceInfo>, bool)) -> v1::PermissionsReply {
    let report = |space: SpaceInfo| v1::NamespaceReport {
        usage: Some(tenants::usage(space.row.id, space.name, &space.usage)),
        created_ms: space.created_ms,
        default_relation: space.row.default.to_string(),
        own: space.own.map(|row| member_out(String::new(), row)),
        members: space.members.into_iter().map(|(tenant, row)| member_out(tenant, row)).collect(),
    };
    v1::PermissionsReply { namespaces: spaces.into_iter().map(report).collect(), more, ..Default::default() }
}
