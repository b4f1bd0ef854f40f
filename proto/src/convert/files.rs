//! Conversions of the types in `hay_metadata::files`.

use bytes::Bytes;
use hay_common::chunking::Chunking;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ContentHash, CopyId, EntryId, ManifestId, TenantId};
use hay_common::model::{Copy, Location};
use hay_metadata::files::{
    AddReferences, Attributes, BeginPut, BeginResult, ChunkRef, Compose, Condition, Delete, Discard,
    MakeDirectory, NewContent, PutFile, PutStaged, Rename, SourceFile,
};

use super::caller::{decode_idempotency, encode_idempotency};
use super::{
    ConvertError, WireId, codec, decode_all, decode_caller, encode_all, encode_optional,
    encode_optional_array, from_postcard, name_values, optional, optional_array, pairs, required,
    to_postcard,
};
use crate::v1;
use crate::v1::put_file::Content;

/// Splits an id seed into its high and low halves.
pub(super) fn encode_seed(seed: u128) -> (u64, u64) {
    ((seed >> 64) as u64, seed as u64)
}

pub(super) fn decode_seed(high: u64, low: u64) -> u128 {
    u128::from(high) << 64 | u128::from(low)
}

/// Like [`super::text`], but fails with `invalid_path`.
pub(super) fn decode_path(bytes: Bytes) -> Result<String, Failure> {
    String::from_utf8(bytes.into())
        .map_err(|_| Failure::new(ErrorCode::InvalidPath, "path is not valid UTF-8"))
}

pub(super) fn encode_hashes(hashes: &[ContentHash]) -> Vec<Bytes> {
    hashes.iter().map(WireId::to_wire).collect()
}

pub(super) fn decode_hashes(field: &'static str, hashes: &[Bytes]) -> Result<Vec<ContentHash>, ConvertError> {
    hashes.iter().map(|hash| ContentHash::from_wire(field, hash)).collect()
}

fn encode_condition(condition: &Condition) -> Option<v1::Condition> {
    (*condition != Condition::default()).then(|| v1::Condition {
        if_match: encode_hashes(&condition.if_match),
        if_match_any: condition.if_match_any,
        if_none_match: encode_hashes(&condition.if_none_match),
        if_none_match_any: condition.if_none_match_any,
    })
}

fn decode_condition(condition: Option<v1::Condition>) -> Result<Condition, ConvertError> {
    let condition = condition.unwrap_or_default();
    Ok(Condition {
        if_match: decode_hashes("condition.if_match", &condition.if_match)?,
        if_match_any: condition.if_match_any,
        if_none_match: decode_hashes("condition.if_none_match", &condition.if_none_match)?,
        if_none_match_any: condition.if_none_match_any,
    })
}

impl From<Attributes> for v1::Attributes {
    fn from(attributes: Attributes) -> Self {
        Self { content_type: attributes.content_type, user_metadata: name_values(attributes.user_metadata) }
    }
}

impl From<v1::Attributes> for Attributes {
    fn from(attributes: v1::Attributes) -> Self {
        Self { content_type: attributes.content_type, user_metadata: pairs(attributes.user_metadata) }
    }
}

impl From<ChunkRef> for v1::ChunkRef {
    fn from(reference: ChunkRef) -> Self {
        Self { chunk: Some(reference.chunk.into()), new_copy: reference.new_copy.map(Into::into) }
    }
}

impl TryFrom<v1::ChunkRef> for ChunkRef {
    type Error = ConvertError;

    fn try_from(reference: v1::ChunkRef) -> Result<Self, ConvertError> {
        let new_copy: Option<Copy> = reference.new_copy.map(TryInto::try_into).transpose()?;
        Ok(Self {
            chunk: required("chunk_ref.chunk", reference.chunk)?.try_into()?,
            // A staged copy must arrive with its bytes, so a bare reference to one is ignored.
            new_copy: new_copy.filter(|copy| matches!(copy.location, Location::Volume { .. })),
        })
    }
}

impl From<NewContent> for Content {
    fn from(content: NewContent) -> Self {
        match content {
            NewContent::Empty => Self::Empty(v1::Empty {}),
            NewContent::Chunk(chunk) => Self::Chunk(chunk.into()),
            NewContent::Manifest { id, root, chunk_count, size } => Self::Manifest(v1::ManifestRef {
                id: id.to_wire(),
                root_hash: root.to_wire(),
                chunk_count,
                size,
            }),
        }
    }
}

impl TryFrom<Content> for NewContent {
    type Error = ConvertError;

    fn try_from(content: Content) -> Result<Self, ConvertError> {
        Ok(match content {
            Content::Empty(_) => Self::Empty,
            Content::Chunk(chunk) => Self::Chunk(chunk.try_into()?),
            Content::Manifest(manifest) => Self::Manifest {
                id: ManifestId::from_wire("manifest.id", &manifest.id)?,
                root: ContentHash::from_wire("manifest.root_hash", &manifest.root_hash)?,
                chunk_count: manifest.chunk_count,
                size: manifest.size,
            },
        })
    }
}

/// Encodes a put whose content may not be known yet. `content` is sent in place of the put's own.
pub(super) fn encode_put(put: PutFile, content: Option<NewContent>) -> v1::PutFile {
    let (idempotency_key, idempotency_fingerprint) = encode_idempotency(put.idempotency);
    let (directory_id_seed_high, directory_id_seed_low) = encode_seed(put.directory_seed);
    let attributes = Attributes { content_type: put.content_type, user_metadata: put.user_metadata };
    v1::PutFile {
        path: put.path.into(),
        condition: encode_condition(&put.condition),
        attributes: Some(attributes.into()),
        entry_id: put.entry_id.to_wire(),
        directory_id_seed_high,
        directory_id_seed_low,
        content: content.map(Into::into),
        idempotency_key,
        idempotency_fingerprint,
        staged: None,
        labels: put.labels.as_ref().map(to_postcard).unwrap_or_default(),
    }
}

/// Decodes a put whose content is optional, and also returns that content. Without one, the put creates an
/// empty file.
pub(super) fn decode_put(put: v1::PutFile) -> Result<(PutFile, Option<NewContent>), Failure> {
    let content = put.content.map(NewContent::try_from).transpose()?;
    let Attributes { content_type, user_metadata } = put.attributes.unwrap_or_default().into();
    let put = PutFile {
        path: decode_path(put.path)?,
        condition: decode_condition(put.condition)?,
        content_type,
        user_metadata,
        entry_id: EntryId::from_wire("put_file.entry_id", &put.entry_id)?,
        directory_seed: decode_seed(put.directory_id_seed_high, put.directory_id_seed_low),
        content: content.unwrap_or(NewContent::Empty),
        idempotency: decode_idempotency(put.idempotency_key, &put.idempotency_fingerprint)?,
        labels: (!put.labels.is_empty())
            .then(|| from_postcard("put_file.labels", &put.labels))
            .transpose()?,
    };
    Ok((put, content))
}

impl From<PutFile> for v1::PutFile {
    fn from(put: PutFile) -> Self {
        let content = put.content;
        encode_put(put, Some(content))
    }
}

impl TryFrom<v1::PutFile> for PutFile {
    type Error = Failure;

    fn try_from(put: v1::PutFile) -> Result<Self, Failure> {
        let (put, content) = decode_put(put)?;
        required("put_file.content", content)?;
        Ok(put)
    }
}

impl From<PutStaged> for v1::PutFile {
    fn from(put: PutStaged) -> Self {
        let staged = v1::StagedCopy {
            copy: put.copy.to_wire(),
            codec: put.codec.number().into(),
            data: Some(put.data.into()),
            encryption_params: put.codec.encryption_params().map(Into::into),
        };
        Self { staged: Some(staged), ..put.file.into() }
    }
}

impl TryFrom<v1::PutFile> for PutStaged {
    type Error = Failure;

    fn try_from(mut put: v1::PutFile) -> Result<Self, Failure> {
        let staged = required("put_file.staged", put.staged.take())?;
        Ok(Self {
            file: put.try_into()?,
            copy: CopyId::from_wire("staged_copy.copy", &staged.copy)?,
            codec: codec("staged_copy.codec", staged.codec, staged.encryption_params)?,
            data: required("staged_copy.data", staged.data)?.into(),
            staged_bytes_max: 0,
        })
    }
}

impl From<BeginPut> for v1::BeginRequest {
    fn from(begin: BeginPut) -> Self {
        Self {
            caller: Some(begin.caller.into()),
            put: Some(encode_put(begin.put, begin.content)),
            session: encode_optional(begin.ticket.map(|(session, _)| session)),
            sequence: begin.ticket.map_or(0, |(_, sequence)| sequence),
            size: begin.size,
            can_encrypt: begin.can_encrypt,
            md5: encode_optional_array(begin.md5),
        }
    }
}

impl TryFrom<v1::BeginRequest> for BeginPut {
    type Error = Failure;

    fn try_from(request: v1::BeginRequest) -> Result<Self, Failure> {
        let caller = decode_caller(request.caller)?;
        let (put, content) = decode_put(required("begin.put", request.put)?)?;
        let ticket = optional("begin.session", &request.session)?.map(|session| (session, request.sequence));
        let md5 = optional_array("begin.md5", &request.md5)?;
        Ok(Self { caller, put, content, size: request.size, ticket, can_encrypt: request.can_encrypt, md5 })
    }
}

impl From<BeginResult> for v1::BeginReply {
    fn from(result: BeginResult) -> Self {
        match result {
            BeginResult::Finished(put) => Self { finished: Some(put.into()), ..Self::default() },
            BeginResult::Proceed {
                tenant,
                required_encryption,
                stage_bytes_max,
                chunking,
                is_key_used,
                required_secret,
                existing_copy,
            } => Self {
                tenant: tenant.to_wire(),
                finished: None,
                required_encryption: required_encryption.map(Into::into),
                stage_bytes_max,
                is_content_defined: chunking == Chunking::Content,
                is_key_used,
                required_secret: required_secret.map(Into::into),
                existing_copy: existing_copy.map(Into::into),
            },
        }
    }
}

impl TryFrom<v1::BeginReply> for BeginResult {
    type Error = Failure;

    fn try_from(reply: v1::BeginReply) -> Result<Self, Failure> {
        if let Some(outcome) = reply.finished {
            return outcome.try_into().map(Self::Finished);
        }
        Ok(Self::Proceed {
            tenant: TenantId::from_wire("begin.tenant", &reply.tenant)?,
            required_encryption: reply.required_encryption.map(TryInto::try_into).transpose()?,
            stage_bytes_max: reply.stage_bytes_max,
            chunking: if reply.is_content_defined { Chunking::Content } else { Chunking::Fixed },
            is_key_used: reply.is_key_used,
            required_secret: reply.required_secret.map(TryInto::try_into).transpose()?,
            existing_copy: reply.existing_copy.map(TryInto::try_into).transpose()?,
        })
    }
}

impl From<Compose> for v1::Compose {
    fn from(compose: Compose) -> Self {
        Self { file: Some(compose.file.into()), sources: encode_all(compose.sources) }
    }
}

impl TryFrom<v1::Compose> for Compose {
    type Error = Failure;

    fn try_from(compose: v1::Compose) -> Result<Self, Failure> {
        let (file, content) = decode_put(required("compose.file", compose.file)?)?;
        required("compose.content", content)?;
        Ok(Self { file, sources: decode_all(compose.sources)? })
    }
}

impl From<SourceFile> for v1::SourceFile {
    fn from(source: SourceFile) -> Self {
        Self {
            tree: encode_optional(source.tree),
            path: source.path.into(),
            entry: source.entry.to_wire(),
            hash: source.hash.to_wire(),
            modified_ms: source.modified_ms,
        }
    }
}

impl TryFrom<v1::SourceFile> for SourceFile {
    type Error = Failure;

    fn try_from(source: v1::SourceFile) -> Result<Self, Failure> {
        Ok(Self {
            tree: optional("source_file.tree", &source.tree)?,
            path: decode_path(source.path)?,
            entry: EntryId::from_wire("source_file.entry", &source.entry)?,
            hash: ContentHash::from_wire("source_file.hash", &source.hash)?,
            modified_ms: source.modified_ms,
        })
    }
}

impl From<AddReferences> for v1::AddReferences {
    fn from(add: AddReferences) -> Self {
        Self {
            manifest: add.manifest.to_wire(),
            first_number: add.first_number,
            first_offset: add.first_offset,
            chunks: encode_all(add.chunks),
        }
    }
}

impl TryFrom<v1::AddReferences> for AddReferences {
    type Error = ConvertError;

    fn try_from(add: v1::AddReferences) -> Result<Self, ConvertError> {
        Ok(Self {
            manifest: ManifestId::from_wire("add_references.manifest", &add.manifest)?,
            first_number: add.first_number,
            first_offset: add.first_offset,
            chunks: decode_all(add.chunks)?,
        })
    }
}

impl From<Discard> for v1::Discard {
    fn from(discard: Discard) -> Self {
        Self {
            manifest: encode_optional(discard.manifest),
            stored_bytes: discard.stored_bytes,
            chunks: encode_all(discard.chunks),
        }
    }
}

impl TryFrom<v1::Discard> for Discard {
    type Error = ConvertError;

    fn try_from(discard: v1::Discard) -> Result<Self, ConvertError> {
        Ok(Self {
            manifest: optional("discard.manifest", &discard.manifest)?,
            stored_bytes: discard.stored_bytes,
            chunks: decode_all(discard.chunks)?,
        })
    }
}

impl From<MakeDirectory> for v1::MakeDirectory {
    fn from(mkdir: MakeDirectory) -> Self {
        let (idempotency_key, idempotency_fingerprint) = encode_idempotency(mkdir.idempotency);
        let (directory_id_seed_high, directory_id_seed_low) = encode_seed(mkdir.directory_seed);
        Self {
            path: mkdir.path.into(),
            entry_id: mkdir.entry_id.to_wire(),
            directory_id_seed_high,
            directory_id_seed_low,
            exist_ok: mkdir.exist_ok,
            idempotency_key,
            idempotency_fingerprint,
        }
    }
}

impl TryFrom<v1::MakeDirectory> for MakeDirectory {
    type Error = Failure;

    fn try_from(mkdir: v1::MakeDirectory) -> Result<Self, Failure> {
        Ok(Self {
            path: decode_path(mkdir.path)?,
            entry_id: EntryId::from_wire("make_directory.entry_id", &mkdir.entry_id)?,
            directory_seed: decode_seed(mkdir.directory_id_seed_high, mkdir.directory_id_seed_low),
            exist_ok: mkdir.exist_ok,
            idempotency: decode_idempotency(mkdir.idempotency_key, &mkdir.idempotency_fingerprint)?,
        })
    }
}

impl From<Delete> for v1::Delete {
    fn from(delete: Delete) -> Self {
        let (idempotency_key, idempotency_fingerprint) = encode_idempotency(delete.idempotency);
        Self {
            path: delete.path.into(),
            condition: encode_condition(&delete.condition),
            recursive: delete.recursive,
            idempotency_key,
            idempotency_fingerprint,
            directory: Bytes::new(),
        }
    }
}

impl TryFrom<v1::Delete> for Delete {
    type Error = Failure;

    fn try_from(delete: v1::Delete) -> Result<Self, Failure> {
        Ok(Self {
            path: decode_path(delete.path)?,
            condition: decode_condition(delete.condition)?,
            recursive: delete.recursive,
            idempotency: decode_idempotency(delete.idempotency_key, &delete.idempotency_fingerprint)?,
        })
    }
}

impl From<Rename> for v1::Rename {
    fn from(rename: Rename) -> Self {
        let (idempotency_key, idempotency_fingerprint) = encode_idempotency(rename.idempotency);
        let (directory_id_seed_high, directory_id_seed_low) = encode_seed(rename.directory_seed);
        Self {
            from: rename.from.into(),
            to: rename.to.into(),
            replace: rename.replace,
            condition: encode_condition(&rename.condition),
            directory_id_seed_high,
            directory_id_seed_low,
            idempotency_key,
            idempotency_fingerprint,
        }
    }
}

impl TryFrom<v1::Rename> for Rename {
    type Error = Failure;

    fn try_from(rename: v1::Rename) -> Result<Self, Failure> {
        Ok(Self {
            from: decode_path(rename.from)?,
            to: decode_path(rename.to)?,
            replace: rename.replace,
            condition: decode_condition(rename.condition)?,
            directory_seed: decode_seed(rename.directory_id_seed_high, rename.directory_id_seed_low),
            batch_size: 0,
            idempotency: decode_idempotency(rename.idempotency_key, &rename.idempotency_fingerprint)?,
        })
    }
}
