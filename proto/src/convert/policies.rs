//! Conversions of the types in `hay_metadata::policies`.
//!
//! Wire names that differ from the domain names:
//!
//! - `KeepKeys` is key maintenance, and `ask` the query.
//! - `said_of` is the directory on which a policy is set.
//! - `made` lists new tenant secrets, and `before` names the old master key.
//! - `Reopened` is a rewrapped content key. `from` and `by` are the ids of its old and new secret.
//! - `Borrowed` is a content that depends on a deleted tenant's secret. `sealed_with` is the secret that
//!   encrypted it, and `lock` the key material that decrypts it.

use hay_common::chunking::Chunking;
use hay_common::encryption::{Encryption, WrappedKey};
use hay_common::error::Failure;
use hay_common::ids::{ContentHash, CopyId, DomainKeyId, TenantId};
use hay_metadata::caller::Caller;
use hay_metadata::policies::{
    ClusterEncryption, DirectoryPolicy, EffectiveChunking, EffectiveEncryption, KeyMaintenance, KeysPage,
    KeysQuery, PolicyQuery, RewrappedContentKey, RewrappedSecret, SecretDependency, SetChunking,
    SetEncryption, TreeEncryption,
};

use super::{
    ConvertError, WireId, chunking, decode_all, decode_caller, encode_all, encryption, non_empty, required,
    text,
};
use crate::v1;
use crate::v1::encryption_request::Ask as WireQuery;
use crate::v1::keep_keys_request::Ask as WireKeysQuery;

impl From<SetEncryption> for v1::SetEncryption {
    fn from(set: SetEncryption) -> Self {
        Self {
            tenant: set.tenant.to_wire(),
            path: set.path.into(),
            encryption: set.encryption.map(|mode| mode.to_string()).unwrap_or_default(),
            key: set.key.map(Into::into),
        }
    }
}

impl TryFrom<v1::SetEncryption> for SetEncryption {
    type Error = ConvertError;

    fn try_from(set: v1::SetEncryption) -> Result<Self, ConvertError> {
        let mode = |name: String| encryption("set_encryption.encryption", &name);
        Ok(Self {
            tenant: TenantId::from_wire("set_encryption.tenant", &set.tenant)?,
            path: text("set_encryption.path", set.path)?,
            encryption: non_empty(set.encryption).map(mode).transpose()?,
            key: set.key.map(TryInto::try_into).transpose()?,
        })
    }
}

impl From<SetChunking> for v1::SetChunking {
    fn from(set: SetChunking) -> Self {
        Self {
            tenant: set.tenant.to_wire(),
            path: set.path.into(),
            chunking: set.chunking.map(|mode| mode.to_string()).unwrap_or_default(),
        }
    }
}

impl TryFrom<v1::SetChunking> for SetChunking {
    type Error = ConvertError;

    fn try_from(set: v1::SetChunking) -> Result<Self, ConvertError> {
        let mode = |name: String| chunking("set_chunking.chunking", &name);
        Ok(Self {
            tenant: TenantId::from_wire("set_chunking.tenant", &set.tenant)?,
            path: text("set_chunking.path", set.path)?,
            chunking: non_empty(set.chunking).map(mode).transpose()?,
        })
    }
}

impl From<(Caller, PolicyQuery)> for v1::EncryptionRequest {
    fn from((caller, query): (Caller, PolicyQuery)) -> Self {
        let query = match query {
            PolicyQuery::Encryption(path) => WireQuery::Path(path.into()),
            PolicyQuery::Chunking(path) => WireQuery::Chunking(path.into()),
            PolicyQuery::Cluster => WireQuery::Cluster(v1::Empty {}),
        };
        Self { caller: Some(caller.into()), ask: Some(query) }
    }
}

impl TryFrom<v1::EncryptionRequest> for (Caller, PolicyQuery) {
    type Error = Failure;

    fn try_from(request: v1::EncryptionRequest) -> Result<Self, Failure> {
        let query = match required("encryption.ask", request.ask)? {
            WireQuery::Path(path) => PolicyQuery::Encryption(text("encryption.path", path)?),
            WireQuery::Chunking(path) => PolicyQuery::Chunking(text("encryption.chunking", path)?),
            WireQuery::Cluster(_) => PolicyQuery::Cluster,
        };
        Ok((decode_caller(request.caller)?, query))
    }
}

/// On the wire, `said_of` is the directory on which the policy is set.
impl From<EffectiveEncryption> for v1::EncryptionReply {
    fn from(policy: EffectiveEncryption) -> Self {
        Self {
            encryption: policy.encryption.to_string(),
            said_of: policy.set_on.map(Into::into),
            trees: vec![policy.tree.into()],
            ..Self::default()
        }
    }
}

impl TryFrom<v1::EncryptionReply> for EffectiveEncryption {
    type Error = ConvertError;

    fn try_from(mut reply: v1::EncryptionReply) -> Result<Self, ConvertError> {
        Ok(Self {
            encryption: encryption("encryption.encryption", &reply.encryption)?,
            set_on: reply.said_of.map(|path| text("encryption.said_of", path)).transpose()?,
            tree: required("encryption.trees", reply.trees.pop())?.try_into()?,
        })
    }
}

impl From<EffectiveChunking> for v1::EncryptionReply {
    fn from(policy: EffectiveChunking) -> Self {
        let chunking = v1::ChunkingAtPath {
            chunking: policy.chunking.to_string(),
            said_of: policy.set_on.map(Into::into),
            directories: encode_all(policy.directories),
        };
        Self { chunking: Some(chunking), ..Self::default() }
    }
}

impl TryFrom<v1::EncryptionReply> for EffectiveChunking {
    type Error = ConvertError;

    fn try_from(reply: v1::EncryptionReply) -> Result<Self, ConvertError> {
        let policy = required("encryption.chunking", reply.chunking)?;
        Ok(Self {
            chunking: chunking("chunking_at_path.chunking", &policy.chunking)?,
            set_on: policy.said_of.map(|path| text("chunking_at_path.said_of", path)).transpose()?,
            directories: decode_all(policy.directories)?,
        })
    }
}

impl From<ClusterEncryption> for v1::EncryptionReply {
    fn from(cluster: ClusterEncryption) -> Self {
        let usage = |(master, secrets)| v1::MasterKeyUse { master, secrets };
        Self {
            trees: encode_all(cluster.trees),
            more: cluster.more,
            masters: cluster.secrets_by_master_key.into_iter().map(usage).collect(),
            retired: cluster.retired_secrets,
            ..Self::default()
        }
    }
}

impl TryFrom<v1::EncryptionReply> for ClusterEncryption {
    type Error = ConvertError;

    fn try_from(reply: v1::EncryptionReply) -> Result<Self, ConvertError> {
        Ok(Self {
            trees: decode_all(reply.trees)?,
            more: reply.more,
            secrets_by_master_key: reply
                .masters
                .into_iter()
                .map(|usage| (usage.master, usage.secrets))
                .collect(),
            retired_secrets: reply.retired,
        })
    }
}

impl From<TreeEncryption> for v1::EncryptedTree {
    fn from(tree: TreeEncryption) -> Self {
        Self { tenant: tree.tenant.to_wire(), name: tree.name, directories: encode_all(tree.directories) }
    }
}

impl TryFrom<v1::EncryptedTree> for TreeEncryption {
    type Error = ConvertError;

    fn try_from(tree: v1::EncryptedTree) -> Result<Self, ConvertError> {
        Ok(Self {
            tenant: TenantId::from_wire("encrypted_tree.tenant", &tree.tenant)?,
            name: tree.name,
            directories: decode_all(tree.directories)?,
        })
    }
}

impl From<DirectoryPolicy<Encryption>> for v1::EncryptedDirectory {
    fn from(policy: DirectoryPolicy<Encryption>) -> Self {
        Self { path: policy.path.into(), encryption: policy.value.to_string(), set_ms: policy.set_ms }
    }
}

impl TryFrom<v1::EncryptedDirectory> for DirectoryPolicy<Encryption> {
    type Error = ConvertError;

    fn try_from(policy: v1::EncryptedDirectory) -> Result<Self, ConvertError> {
        Ok(Self {
            path: text("encrypted_directory.path", policy.path)?,
            value: encryption("encrypted_directory.encryption", &policy.encryption)?,
            set_ms: policy.set_ms,
        })
    }
}

impl From<DirectoryPolicy<Chunking>> for v1::ChunkedDirectory {
    fn from(policy: DirectoryPolicy<Chunking>) -> Self {
        Self { path: policy.path.into(), chunking: policy.value.to_string(), set_ms: policy.set_ms }
    }
}

impl TryFrom<v1::ChunkedDirectory> for DirectoryPolicy<Chunking> {
    type Error = ConvertError;

    fn try_from(policy: v1::ChunkedDirectory) -> Result<Self, ConvertError> {
        Ok(Self {
            path: text("chunked_directory.path", policy.path)?,
            value: chunking("chunked_directory.chunking", &policy.chunking)?,
            set_ms: policy.set_ms,
        })
    }
}

/// Encodes a key maintenance request. `made` carries the new secrets, `reopened` the rewrapped content keys,
/// and `ask` the query.
impl From<(KeyMaintenance, KeysQuery)> for v1::KeepKeysRequest {
    fn from((changes, query): (KeyMaintenance, KeysQuery)) -> Self {
        let new_secret = |(tenant, key): (TenantId, WrappedKey)| v1::TenantKey {
            tenant: tenant.to_wire(),
            key: Some(key.into()),
        };
        let rewrapped = |secret: RewrappedSecret| v1::Rewrapped {
            before: secret.old_master_key,
            key: Some(secret.key.into()),
        };
        Self {
            made: changes.new_secrets.into_iter().map(new_secret).collect(),
            reopened: encode_all(changes.content_keys),
            rewrapped: changes.rewrapped.into_iter().map(rewrapped).collect(),
            ask: match query {
                KeysQuery::Nothing => None,
                KeysQuery::All(after) => Some(WireKeysQuery::KeysAfter(after.into())),
                KeysQuery::Dependencies(after) => Some(WireKeysQuery::BorrowedAfter(after.into())),
            },
        }
    }
}

impl TryFrom<v1::KeepKeysRequest> for (KeyMaintenance, KeysQuery) {
    type Error = Failure;

    fn try_from(request: v1::KeepKeysRequest) -> Result<Self, Failure> {
        let new_secret = |secret: v1::TenantKey| -> Result<(TenantId, WrappedKey), ConvertError> {
            let tenant = TenantId::from_wire("tenant_key.tenant", &secret.tenant)?;
            Ok((tenant, required("tenant_key.key", secret.key)?.try_into()?))
        };
        let rewrapped = |secret: v1::Rewrapped| -> Result<_, ConvertError> {
            let key = required("rewrapped.key", secret.key)?.try_into()?;
            Ok(RewrappedSecret { old_master_key: secret.before, key })
        };
        let changes = KeyMaintenance {
            new_secrets: request.made.into_iter().map(new_secret).collect::<Result<_, _>>()?,
            content_keys: decode_all(request.reopened)?,
            rewrapped: request.rewrapped.into_iter().map(rewrapped).collect::<Result<_, _>>()?,
        };
        let query = match request.ask {
            None => KeysQuery::Nothing,
            Some(WireKeysQuery::KeysAfter(after)) => KeysQuery::All(after.into()),
            Some(WireKeysQuery::BorrowedAfter(after)) => KeysQuery::Dependencies(after.into()),
        };
        Ok((changes, query))
    }
}

/// On the wire, a rewrapped content key is `Reopened`, and `from` and `by` are its old and new secret.
impl From<RewrappedContentKey> for v1::Reopened {
    fn from(key: RewrappedContentKey) -> Self {
        Self {
            tenant: key.tenant.to_wire(),
            hash: key.hash.to_wire(),
            copy: key.copy.to_wire(),
            from: key.old_secret.to_wire(),
            by: key.new_secret.to_wire(),
            content_key: key.content_key.into(),
        }
    }
}

impl TryFrom<v1::Reopened> for RewrappedContentKey {
    type Error = ConvertError;

    fn try_from(key: v1::Reopened) -> Result<Self, ConvertError> {
        Ok(Self {
            tenant: TenantId::from_wire("reopened.tenant", &key.tenant)?,
            hash: ContentHash::from_wire("reopened.hash", &key.hash)?,
            copy: CopyId::from_wire("reopened.copy", &key.copy)?,
            old_secret: DomainKeyId::from_wire("reopened.from", &key.from)?,
            new_secret: DomainKeyId::from_wire("reopened.by", &key.by)?,
            content_key: key.content_key.into(),
        })
    }
}

impl From<KeysPage> for v1::KeepKeysReply {
    fn from(page: KeysPage) -> Self {
        Self {
            keys: encode_all(page.keys),
            borrowed: encode_all(page.dependencies),
            next: page.next.unwrap_or_default().into(),
        }
    }
}

impl TryFrom<v1::KeepKeysReply> for KeysPage {
    type Error = ConvertError;

    fn try_from(reply: v1::KeepKeysReply) -> Result<Self, ConvertError> {
        Ok(Self {
            keys: decode_all(reply.keys)?,
            dependencies: decode_all(reply.borrowed)?,
            next: non_empty(reply.next.into()),
        })
    }
}

/// On the wire, a content that depends on a deleted tenant's secret is `Borrowed`.
impl From<SecretDependency> for v1::Borrowed {
    fn from(dependency: SecretDependency) -> Self {
        Self {
            tenant: dependency.tenant.to_wire(),
            hash: dependency.hash.to_wire(),
            copy: dependency.copy.to_wire(),
            lock: Some(dependency.key_material.into()),
            own: dependency.own_secret.map(Into::into),
            sealed_with: dependency.original_secret.to_wire(),
        }
    }
}

impl TryFrom<v1::Borrowed> for SecretDependency {
    type Error = ConvertError;

    fn try_from(dependency: v1::Borrowed) -> Result<Self, ConvertError> {
        Ok(Self {
            tenant: TenantId::from_wire("borrowed.tenant", &dependency.tenant)?,
            hash: ContentHash::from_wire("borrowed.hash", &dependency.hash)?,
            copy: CopyId::from_wire("borrowed.copy", &dependency.copy)?,
            original_secret: DomainKeyId::from_wire("borrowed.sealed_with", &dependency.sealed_with)?,
            key_material: required("borrowed.lock", dependency.lock)?.try_into()?,
            own_secret: dependency.own.map(TryInto::try_into).transpose()?,
        })
    }
}
