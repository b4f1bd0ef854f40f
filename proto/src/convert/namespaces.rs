//! Conversions of the types in `hay_metadata::namespaces`.

use hay_common::error::Failure;
use hay_common::ids::{EntryId, TenantId};
use hay_metadata::namespaces::{
    ChangeNamespace, Member, Namespace, NamespaceOp, NamespaceSelector, NewMember, NewNamespace,
};
use hay_metadata::permissions::{parse_optional_relation, parse_relation};

use super::action::NoMessage;
use super::files::{decode_seed, encode_seed};
use super::permissions::encode_optional_relation;
use super::tenants::{decode_name_page, encode_name_page};
use super::{ConvertError, Paged, WireId, decode_all, encode_all, non_empty, required};
use crate::v1;
use crate::v1::change_namespace::Op as WireOp;

impl From<u128> for v1::IdSeed {
    fn from(seed: u128) -> Self {
        let (high, low) = encode_seed(seed);
        Self { high, low }
    }
}

impl From<v1::IdSeed> for u128 {
    fn from(seed: v1::IdSeed) -> Self {
        decode_seed(seed.high, seed.low)
    }
}

impl From<NewMember> for v1::NewNamespaceMember {
    fn from(member: NewMember) -> Self {
        Self { tenant: member.tenant, relation: encode_optional_relation(member.relation) }
    }
}

impl TryFrom<v1::NewNamespaceMember> for NewMember {
    type Error = Failure;

    fn try_from(member: v1::NewNamespaceMember) -> Result<Self, Failure> {
        Ok(Self { tenant: member.tenant, relation: parse_optional_relation(&member.relation)? })
    }
}

impl TryFrom<ChangeNamespace> for v1::ChangeNamespace {
    type Error = NoMessage;

    fn try_from(change: ChangeNamespace) -> Result<Self, NoMessage> {
        let op = match change.op {
            NamespaceOp::Create(create) => WireOp::Create(v1::CreateNamespace {
                id: create.id.to_wire(),
                root_id: create.root.to_wire(),
                seed: Some(create.seed.into()),
                owner: create.owner.unwrap_or_default(),
                members: encode_all(create.members),
                default_relation: create.default.to_string(),
                key: create.key.map(Into::into),
            }),
            NamespaceOp::Delete => WireOp::Delete(v1::Empty {}),
            NamespaceOp::AddMember { member, seed } => WireOp::AddMember(v1::AddNamespaceMember {
                member: Some(member.into()),
                seed: Some(seed.into()),
            }),
            NamespaceOp::RemoveMember { member } => WireOp::RemoveMember(member),
            NamespaceOp::Join { seed } => WireOp::Join(seed.into()),
            NamespaceOp::Leave => WireOp::Leave(v1::Empty {}),
            #[allow(unreachable_patterns, reason = "for new variants")]
            _ => return Err(NoMessage),
        };
        Ok(Self { name: change.name, op: Some(op) })
    }
}

impl TryFrom<v1::ChangeNamespace> for ChangeNamespace {
    type Error = Failure;

    fn try_from(change: v1::ChangeNamespace) -> Result<Self, Failure> {
        let op = match required("change_namespace.op", change.op)? {
            WireOp::Create(create) => NamespaceOp::Create(NewNamespace {
                id: TenantId::from_wire("create_namespace.id", &create.id)?,
                root: EntryId::from_wire("create_namespace.root_id", &create.root_id)?,
                owner: non_empty(create.owner),
                members: decode_all(create.members)?,
                default: parse_relation(&create.default_relation)?,
                seed: required("create_namespace.seed", create.seed)?.into(),
                key: create.key.map(TryInto::try_into).transpose()?,
            }),
            WireOp::Delete(_) => NamespaceOp::Delete,
            WireOp::AddMember(add) => NamespaceOp::AddMember {
                member: required("add_namespace_member.member", add.member)?.try_into()?,
                seed: required("add_namespace_member.seed", add.seed)?.into(),
            },
            WireOp::RemoveMember(member) => NamespaceOp::RemoveMember { member },
            WireOp::Join(seed) => NamespaceOp::Join { seed: seed.into() },
            WireOp::Leave(_) => NamespaceOp::Leave,
        };
        Ok(Self { name: change.name, op })
    }
}

impl From<NamespaceSelector> for v1::NamespaceSelector {
    fn from(selector: NamespaceSelector) -> Self {
        match selector {
            NamespaceSelector::Named(name) => Self { name, all: None },
            NamespaceSelector::All { after, limit } => {
                Self { name: String::new(), all: Some(encode_name_page(after, limit)) }
            }
        }
    }
}

impl TryFrom<v1::NamespaceSelector> for NamespaceSelector {
    type Error = Failure;

    fn try_from(selector: v1::NamespaceSelector) -> Result<Self, Failure> {
        if !selector.name.is_empty() {
            return Ok(Self::Named(selector.name));
        }
        let (after, limit) = decode_name_page(selector.all.unwrap_or_default())?;
        Ok(Self::All { after, limit })
    }
}

impl From<Paged<Namespace, bool>> for v1::PermissionsReply {
    fn from(Paged { items, next: more }: Paged<Namespace, bool>) -> Self {
        Self { namespaces: encode_all(items), more, ..Self::default() }
    }
}

impl TryFrom<v1::PermissionsReply> for (Vec<Namespace>, bool) {
    type Error = ConvertError;

    fn try_from(reply: v1::PermissionsReply) -> Result<Self, ConvertError> {
        Ok((decode_all(reply.namespaces)?, reply.more))
    }
}

impl From<Namespace> for v1::NamespaceReport {
    fn from(namespace: Namespace) -> Self {
        Self {
            usage: Some(namespace.usage.into()),
            created_ms: namespace.created_ms,
            default_relation: namespace.default_permission,
            own: namespace.own.map(Into::into),
            members: encode_all(namespace.members),
        }
    }
}

impl TryFrom<v1::NamespaceReport> for Namespace {
    type Error = ConvertError;

    fn try_from(report: v1::NamespaceReport) -> Result<Self, ConvertError> {
        Ok(Self {
            usage: required("namespace.usage", report.usage)?.try_into()?,
            created_ms: report.created_ms,
            default_permission: report.default_relation,
            own: report.own.map(Into::into),
            members: report.members.into_iter().map(Into::into).collect(),
        })
    }
}

impl From<Member> for v1::NamespaceMember {
    fn from(Member { tenant, permission, has_joined, since_ms }: Member) -> Self {
        Self { tenant, relation: permission, has_joined, since_ms }
    }
}

impl From<v1::NamespaceMember> for Member {
    fn from(v1::NamespaceMember { tenant, relation, has_joined, since_ms }: v1::NamespaceMember) -> Self {
        Self { tenant, permission: relation, has_joined, since_ms }
    }
}
