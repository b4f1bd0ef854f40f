//! Wire conversions for encryption at rest.

use std::collections::BTreeMap;

use hay_common::encryption::WrappedKey;
use hay_common::error::Failure;
use hay_common::ids::{ContentHash, CopyId, DomainKeyId, TenantId};
use hay_namespace::encryption::query::{Borrowed, ClusterEncryption, TreeEncryption};
use hay_namespace::encryption::{KeepKeys, Reopened, Rewrapped, SetEncryption};
use hay_namespace::schema::encryption::Said;
use hay_proto::convert::{ConvertError, WireId, encryption, required, text};
use hay_proto::v1::{self, keep_keys_request::Ask};

use crate::server::encryption::{KeysFound, KeysWanted};

/// Decodes a request to set a directory's encryption policy.
pub(super) fn set(wanted: v1::SetEncryption) -> Result<SetEncryption, Failure> {
    let named = Some(wanted.encryption).filter(|name| !name.is_empty());
    Ok(SetEncryption {
        tenant: TenantId::from_wire("set_encryption.tenant", &wanted.tenant)?,
        path: text("set_encryption.path", wanted.path)?,
        encryption: named.map(|name| encryption("set_encryption.encryption", &name)).transpose()?,
        key: wanted.key.map(TryInto::try_into).transpose()?,
    })
}

fn key(field: &'static str, key: Option<v1::DomainKey>) -> Result<WrappedKey, ConvertError> {
    required(field, key)?.try_into()
}

fn reopened(one: v1::Reopened) -> Result<Reopened, ConvertError> {
    Ok(Reopened {
        tenant: TenantId::from_wire("reopened.tenant", &one.tenant)?,
        hash: ContentHash::from_wire("reopened.hash", &one.hash)?,
        copy: CopyId::from_wire("reopened.copy", &one.copy)?,
        from: DomainKeyId::from_wire("reopened.from", &one.from)?,
        by: DomainKeyId::from_wire("reopened.by", &one.by)?,
        content_key: one.content_key.into(),
    })
}

/// Decodes the key changes that a gateway has prepared, and which keys it wants listed.
pub(super) fn kept(request: v1::KeepKeysRequest) -> Result<(KeepKeys, KeysWanted), Failure> {
    let made = |one: v1::TenantKey| -> Result<_, ConvertError> {
        Ok((TenantId::from_wire("tenant_key.tenant", &one.tenant)?, key("tenant_key.key", one.key)?))
    };
    let rewrapped = |one: v1::Rewrapped| -> Result<_, ConvertError> {
        Ok(Rewrapped { before: one.before, key: key("rewrapped.key", one.key)? })
    };
    let done = KeepKeys {
        made: request.made.into_iter().map(made).collect::<Result<_, _>>()?,
        reopened: request.reopened.into_iter().map(reopened).collect::<Result<_, _>>()?,
        rewrapped: request.rewrapped.into_iter().map(rewrapped).collect::<Result<_, _>>()?,
    };
    let wanted = match request.ask {
        None => KeysWanted::Nothing,
        Some(Ask::KeysAfter(after)) => KeysWanted::All(after.into()),
        Some(Ask::BorrowedAfter(after)) => KeysWanted::Borrowed(after.into()),
    };
    Ok((done, wanted))
}

/// Encodes a page of keys.
pub(super) fn keys(found: KeysFound) -> v1::KeepKeysReply {
    let borrowed = |one: Borrowed| v1::Borrowed {
        tenant: one.tenant.to_wire(),
        hash: one.hash.to_wire(),
        copy: one.copy.to_wire(),
        lock: Some(one.lock.into()),
        own: one.own.map(Into::into),
        sealed_with: one.sealed_with.to_wire(),
    };
    v1::KeepKeysReply {
        keys: found.keys.into_iter().map(Into::into).collect(),
        borrowed: found.borrowed.into_iter().map(borrowed).collect(),
        next: found.next.unwrap_or_default().into(),
    }
}

fn tree(tree: TreeEncryption) -> v1::EncryptedTree {
    let directory = |said: Said| v1::EncryptedDirectory {
        path: said.path.into(),
        encryption: said.how.to_string(),
        set_ms: said.set_ms,
    };
    v1::EncryptedTree {
        tenant: tree.tenant.to_wire(),
        name: tree.name,
        directories: tree.directories.into_iter().map(directory).collect(),
    }
}

/// Encodes the policy in effect at a path, and all encryption policies of the tree.
pub(super) fn at_path((said, whole): (Option<Said>, TreeEncryption)) -> v1::EncryptionReply {
    v1::EncryptionReply {
        encryption: said.as_ref().map(|said| said.how).unwrap_or_default().to_string(),
        said_of: said.map(|said| said.path.into()),
        trees: vec![tree(whole)],
        ..Default::default()
    }
}

/// Encodes the encryption status of the cluster.
pub(super) fn of_cluster(found: ClusterEncryption) -> v1::EncryptionReply {
    let masters = |masters: BTreeMap<String, u64>| {
        masters.into_iter().map(|(master, secrets)| v1::MasterKeyUse { master, secrets }).collect()
    };
    v1::EncryptionReply {
        trees: found.trees.into_iter().map(tree).collect(),
        more: found.more,
        masters: masters(found.masters),
        retired: found.retired,
        ..Default::default()
    }
}
