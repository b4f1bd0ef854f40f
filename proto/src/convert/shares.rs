//! Conversions of the types in `hay_metadata::shares`.

use bytes::Bytes;
use hay_common::error::Failure;
use hay_common::ids::{EntryId, ImportId, ShareId, TenantId};
use hay_metadata::caller::Caller;
use hay_metadata::permissions::parse_relation;
use hay_metadata::shares::{
    CreateLink, CreateShare, ImportProgress, ImportShared, SecretHash, Share, ShareQuery, Sharing,
    SharingChange,
};

use super::action::NoMessage;
use super::caller::{decode_idempotency, encode_idempotency};
use super::files::{decode_seed, encode_seed};
use super::{
    ConvertError, Paged, WireId, array, decode_all, decode_caller, encode_all, encode_limit, encode_optional,
    optional, required, text,
};
use crate::v1;
use crate::v1::sharing::Change as WireChange;

impl WireId for SecretHash {
    fn from_wire(field: &'static str, bytes: &[u8]) -> Result<Self, ConvertError> {
        array(field, bytes).map(Self)
    }

    fn to_wire(&self) -> Bytes {
        Bytes::copy_from_slice(&self.0)
    }
}

impl TryFrom<Sharing> for v1::Sharing {
    type Error = NoMessage;

    fn try_from(sharing: Sharing) -> Result<Self, NoMessage> {
        let change = match sharing.change {
            SharingChange::Create(create) => WireChange::Create(v1::CreateShare {
                id: create.share.to_wire(),
                path: create.path.into(),
                reference_hash: create.reference.to_wire(),
                expires_ms: create.expires_ms,
                allowed_tenants: create.allowed,
                max_imports: create.max_imports,
                password_hash: encode_optional(create.password),
                keep: create.keep,
            }),
            SharingChange::Revoke(share) => WireChange::Revoke(share.to_wire()),
            SharingChange::Import(import) => WireChange::Import(v1::ImportShared {
                id: import.import.to_wire(),
                reference_hash: import.reference.to_wire(),
                password_hash: encode_optional(import.password),
                target: import.target.into(),
            }),
            SharingChange::ContinueImport { import, .. } => WireChange::ContinueImport(import.to_wire()),
            SharingChange::Link(link) => {
                let (directory_id_seed_high, directory_id_seed_low) = encode_seed(link.directory_seed);
                WireChange::Link(v1::CreateLink {
                    source_tree: link.source_tree.to_wire(),
                    source: link.source.into(),
                    target: link.target.into(),
                    relation: link.relation.to_string(),
                    entry_id: link.entry_id.to_wire(),
                    directory_id_seed_high,
                    directory_id_seed_low,
                })
            }
            #[allow(unreachable_patterns, reason = "for new variants")]
            _ => return Err(NoMessage),
        };
        let (idempotency_key, idempotency_fingerprint) = encode_idempotency(sharing.idempotency);
        Ok(Self { change: Some(change), idempotency_key, idempotency_fingerprint })
    }
}

impl TryFrom<v1::Sharing> for Sharing {
    type Error = Failure;

    fn try_from(sharing: v1::Sharing) -> Result<Self, Failure> {
        let change = match required("sharing.change", sharing.change)? {
            WireChange::Create(create) => SharingChange::Create(CreateShare {
                share: ShareId::from_wire("create_share.id", &create.id)?,
                path: text("create_share.path", create.path)?,
                reference: SecretHash::from_wire("create_share.reference_hash", &create.reference_hash)?,
                expires_ms: create.expires_ms,
                allowed: create.allowed_tenants,
                max_imports: create.max_imports,
                password: optional("create_share.password_hash", &create.password_hash)?,
                keep: create.keep,
            }),
            WireChange::Revoke(share) => SharingChange::Revoke(ShareId::from_wire("sharing.revoke", &share)?),
            WireChange::Import(import) => SharingChange::Import(ImportShared {
                import: ImportId::from_wire("import_shared.id", &import.id)?,
                reference: SecretHash::from_wire("import_shared.reference_hash", &import.reference_hash)?,
                password: optional("import_shared.password_hash", &import.password_hash)?,
                target: text("import_shared.target", import.target)?,
                batch_size: 0,
            }),
            WireChange::ContinueImport(import) => SharingChange::ContinueImport {
                import: ImportId::from_wire("sharing.continue_import", &import)?,
                batch_size: 0,
            },
            WireChange::Link(link) => SharingChange::Link(CreateLink {
                source_tree: TenantId::from_wire("create_link.source_tree", &link.source_tree)?,
                source: text("create_link.source", link.source)?,
                target: text("create_link.target", link.target)?,
                relation: parse_relation(&link.relation)?,
                entry_id: EntryId::from_wire("create_link.entry_id", &link.entry_id)?,
                directory_seed: decode_seed(link.directory_id_seed_high, link.directory_id_seed_low),
            }),
        };
        let idempotency = decode_idempotency(sharing.idempotency_key, &sharing.idempotency_fingerprint)?;
        Ok(Self { change, idempotency })
    }
}

/// Omits `more`, which is a field of the enclosing outcome.
impl From<ImportProgress> for v1::ImportProgress {
    fn from(import: ImportProgress) -> Self {
        Self {
            id: import.id.to_wire(),
            files: import.files,
            directories: import.directories,
            bytes: import.bytes,
            skipped: import.skipped,
            is_directory: import.is_directory,
        }
    }
}

pub(super) fn decode_import_progress(
    import: &v1::ImportProgress,
    more: bool,
) -> Result<ImportProgress, ConvertError> {
    Ok(ImportProgress {
        id: ImportId::from_wire("import_progress.id", &import.id)?,
        files: import.files,
        directories: import.directories,
        bytes: import.bytes,
        skipped: import.skipped,
        is_directory: import.is_directory,
        more,
    })
}

impl v1::ListSharesRequest {
    pub fn new(caller: Caller, query: ShareQuery) -> Self {
        Self {
            caller: Some(caller.into()),
            after: encode_optional(query.after),
            limit: encode_limit(query.limit),
        }
    }
}

impl TryFrom<v1::ListSharesRequest> for (Caller, ShareQuery) {
    type Error = Failure;

    fn try_from(request: v1::ListSharesRequest) -> Result<Self, Failure> {
        let after = optional("list_shares.after", &request.after)?;
        Ok((decode_caller(request.caller)?, ShareQuery { after, limit: request.limit as usize }))
    }
}

impl From<Paged<Share, bool>> for v1::ListSharesReply {
    fn from(Paged { items, next: more }: Paged<Share, bool>) -> Self {
        Self { shares: encode_all(items), more }
    }
}

impl TryFrom<v1::ListSharesReply> for (Vec<Share>, bool) {
    type Error = ConvertError;

    fn try_from(reply: v1::ListSharesReply) -> Result<Self, ConvertError> {
        Ok((decode_all(reply.shares)?, reply.more))
    }
}

impl From<Share> for v1::Share {
    fn from(share: Share) -> Self {
        Self {
            id: share.id.to_wire(),
            path: share.path.into(),
            created_ms: share.created_ms,
            expires_ms: share.expires_ms,
            allowed_tenants: share.allowed_tenants,
            max_imports: share.max_imports,
            imports: share.imports,
            has_password: share.has_password,
            keep: share.keep,
            locked: share.locked,
        }
    }
}

impl TryFrom<v1::Share> for Share {
    type Error = ConvertError;

    fn try_from(share: v1::Share) -> Result<Self, ConvertError> {
        Ok(Self {
            id: ShareId::from_wire("share.id", &share.id)?,
            path: text("share.path", share.path)?,
            created_ms: share.created_ms,
            expires_ms: share.expires_ms,
            allowed_tenants: share.allowed_tenants,
            max_imports: share.max_imports,
            imports: share.imports,
            has_password: share.has_password,
            keep: share.keep,
            locked: share.locked,
        })
    }
}
