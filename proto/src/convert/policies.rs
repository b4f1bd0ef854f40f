//! Conversions of the types in `hay_metadata::policies`.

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
use crate::v1::encryption_request::Query as WireQuery;
use crate::v1::key_maintenance_request::Query as WireKeysQuery;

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

impl v1::EncryptionRequest {
    pub fn new(caller: Caller, query: PolicyQuery) -> Self {
        let query = match query {
            PolicyQuery::Encryption(path) => WireQuery::Path(path.into()),
            PolicyQuery::Chunking(path) => WireQuery::Chunking(path.into()),
            PolicyQuery::Cluster => WireQuery::Cluster(v1::Empty {}),
        };
        Self { caller: Some(caller.into()), query: Some(query) }
    }
}

impl TryFrom<v1::EncryptionRequest> for (Caller, PolicyQuery) {
    type Error = Failure;

    fn try_from(request: v1::EncryptionRequest) -> Result<Self, Failure> {
        let query = match required("encryption.query", request.query)? {
            WireQuery::Path(path) => PolicyQuery::Encryption(text("encryption.path", path)?),
            WireQuery::Chunking(path) => PolicyQuery::Chunking(text("encryption.chunking", path)?),
            WireQuery::Cluster(_) => PolicyQuery::Cluster,
        };
        Ok((decode_caller(request.caller)?, query))
    }
}

impl From<EffectiveEncryption> for v1::EncryptionReply {
    fn from(policy: EffectiveEncryption) -> Self {
        Self {
            encryption: policy.encryption.to_string(),
            set_on: policy.set_on.map(Into::into),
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
            set_on: reply.set_on.map(|path| text("encryption.set_on", path)).transpose()?,
            tree: required("encryption.trees", reply.trees.pop())?.try_into()?,
        })
    }
}

impl From<EffectiveChunking> for v1::EncryptionReply {
    fn from(policy: EffectiveChunking) -> Self {
        let chunking = v1::ChunkingAtPath {
            chunking: policy.chunking.to_string(),
            set_on: policy.set_on.map(Into::into),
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
            set_on: policy.set_on.map(|path| text("chunking_at_path.set_on", path)).transpose()?,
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
            secrets_by_master_key: cluster.secrets_by_master_key.into_iter().map(usage).collect(),
            retired_secrets: cluster.retired_secrets,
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
                .secrets_by_master_key
                .into_iter()
                .map(|usage| (usage.master, usage.secrets))
                .collect(),
            retired_secrets: reply.retired_secrets,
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

impl v1::KeyMaintenanceRequest {
    pub fn new(changes: KeyMaintenance, query: KeysQuery) -> Self {
        let new_secret = |(tenant, key): (TenantId, WrappedKey)| v1::TenantKey {
            tenant: tenant.to_wire(),
            key: Some(key.into()),
        };
        let rewrapped = |secret: RewrappedSecret| v1::RewrappedSecret {
            old_master_key: secret.old_master_key,
            key: Some(secret.key.into()),
        };
        Self {
            new_secrets: changes.new_secrets.into_iter().map(new_secret).collect(),
            content_keys: encode_all(changes.content_keys),
            rewrapped: changes.rewrapped.into_iter().map(rewrapped).collect(),
            query: match query {
                KeysQuery::Nothing => None,
                KeysQuery::All(after) => Some(WireKeysQuery::KeysAfter(after.into())),
                KeysQuery::Dependencies(after) => Some(WireKeysQuery::DependenciesAfter(after.into())),
            },
        }
    }
}

impl TryFrom<v1::KeyMaintenanceRequest> for (KeyMaintenance, KeysQuery) {
    type Error = Failure;

    fn try_from(request: v1::KeyMaintenanceRequest) -> Result<Self, Failure> {
        let new_secret = |secret: v1::TenantKey| -> Result<(TenantId, WrappedKey), ConvertError> {
            let tenant = TenantId::from_wire("tenant_key.tenant", &secret.tenant)?;
            Ok((tenant, required("tenant_key.key", secret.key)?.try_into()?))
        };
        let rewrapped = |secret: v1::RewrappedSecret| -> Result<_, ConvertError> {
            let key = required("rewrapped_secret.key", secret.key)?.try_into()?;
            Ok(RewrappedSecret { old_master_key: secret.old_master_key, key })
        };
        let changes = KeyMaintenance {
            new_secrets: request.new_secrets.into_iter().map(new_secret).collect::<Result<_, _>>()?,
            content_keys: decode_all(request.content_keys)?,
            rewrapped: request.rewrapped.into_iter().map(rewrapped).collect::<Result<_, _>>()?,
        };
        let query = match request.query {
            None => KeysQuery::Nothing,
            Some(WireKeysQuery::KeysAfter(after)) => KeysQuery::All(after.into()),
            Some(WireKeysQuery::DependenciesAfter(after)) => KeysQuery::Dependencies(after.into()),
        };
        Ok((changes, query))
    }
}

impl From<RewrappedContentKey> for v1::RewrappedContentKey {
    fn from(key: RewrappedContentKey) -> Self {
        Self {
            tenant: key.tenant.to_wire(),
            hash: key.hash.to_wire(),
            copy: key.copy.to_wire(),
            old_secret: key.old_secret.to_wire(),
            new_secret: key.new_secret.to_wire(),
            content_key: key.content_key.into(),
        }
    }
}

impl TryFrom<v1::RewrappedContentKey> for RewrappedContentKey {
    type Error = ConvertError;

    fn try_from(key: v1::RewrappedContentKey) -> Result<Self, ConvertError> {
        Ok(Self {
            tenant: TenantId::from_wire("rewrapped_content_key.tenant", &key.tenant)?,
            hash: ContentHash::from_wire("rewrapped_content_key.hash", &key.hash)?,
            copy: CopyId::from_wire("rewrapped_content_key.copy", &key.copy)?,
            old_secret: DomainKeyId::from_wire("rewrapped_content_key.old_secret", &key.old_secret)?,
            new_secret: DomainKeyId::from_wire("rewrapped_content_key.new_secret", &key.new_secret)?,
            content_key: key.content_key.into(),
        })
    }
}

impl From<KeysPage> for v1::KeyMaintenanceReply {
    fn from(page: KeysPage) -> Self {
        Self {
            keys: encode_all(page.keys),
            dependencies: encode_all(page.dependencies),
            next: page.next.unwrap_or_default().into(),
        }
    }
}

impl TryFrom<v1::KeyMaintenanceReply> for KeysPage {
    type Error = ConvertError;

    fn try_from(reply: v1::KeyMaintenanceReply) -> Result<Self, ConvertError> {
        Ok(Self {
            keys: decode_all(reply.keys)?,
            dependencies: decode_all(reply.dependencies)?,
            next: non_empty(reply.next.into()),
        })
    }
}

impl From<SecretDependency> for v1::SecretDependency {
    fn from(dependency: SecretDependency) -> Self {
        Self {
            tenant: dependency.tenant.to_wire(),
            hash: dependency.hash.to_wire(),
            copy: dependency.copy.to_wire(),
            key_material: Some(dependency.key_material.into()),
            own_secret: dependency.own_secret.map(Into::into),
            original_secret: dependency.original_secret.to_wire(),
        }
    }
}

impl TryFrom<v1::SecretDependency> for SecretDependency {
    type Error = ConvertError;

    fn try_from(dependency: v1::SecretDependency) -> Result<Self, ConvertError> {
        Ok(Self {
            tenant: TenantId::from_wire("secret_dependency.tenant", &dependency.tenant)?,
            hash: ContentHash::from_wire("secret_dependency.hash", &dependency.hash)?,
            copy: CopyId::from_wire("secret_dependency.copy", &dependency.copy)?,
            original_secret: DomainKeyId::from_wire(
                "secret_dependency.original_secret",
                &dependency.original_secret,
            )?,
            key_material: required("secret_dependency.key_material", dependency.key_material)?.try_into()?,
            own_secret: dependency.own_secret.map(TryInto::try_into).transpose()?,
        })
    }
}
