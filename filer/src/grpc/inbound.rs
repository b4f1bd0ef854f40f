//! Converts wire messages to the filer's own types. A missing or malformed field is `invalid_argument`.

use bytes::Bytes;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ContentHash, CopyId, EntryId, ManifestId, SessionId, TenantId};
use hay_common::limits::RENAME_AT_ONCE_MAX;
use hay_common::model::{Copy, Location};
use hay_namespace::command::{
    Action, AddReferences, Caller, ChunkRef, ClientCommand, Condition, Delete, Idempotency, MakeDirectory,
    NewContent, PutFile, Rename, TokenHash,
};
use hay_namespace::compose::{Compose, Original};
use hay_namespace::path::PathError;
use hay_namespace::query::{ListQuery, WantedChunks};
use hay_namespace::refused::{Coming, Discard};
use hay_namespace::staging::PutStaged;
use hay_proto::convert::{ConvertError, WireId, array, codec, optional, pairs, required};
use hay_proto::v1;

use super::{permissions, shares, tenants, uploads};
use crate::limits::STAGED_BYTES_MAX;
use crate::server::core::{ResolveItem, Sent};

/// Decodes only the caller's token, for calls that do not address a tree.
pub(super) fn token(given: Option<v1::Caller>) -> Result<TokenHash, Failure> {
    caller(given).map(|caller| caller.token)
}

/// Decodes the caller. The only valid filer group is 0.
pub(super) fn caller(caller: Option<v1::Caller>) -> Result<Caller, Failure> {
    let caller = required("caller", caller)?;
    if caller.group != 0 {
        return Err(Failure::new(
            ErrorCode::InvalidArgument,
            format!("there is no group {} here", caller.group),
        ));
    }
    let tree = match caller.tree.is_empty() {
        true => None,
        false => Some(TenantId::from_wire("caller.tree", &caller.tree)?),
    };
    Ok(Caller { token: TokenHash(array("caller.token_hash", &caller.token_hash)?), tree })
}

fn path(bytes: Bytes) -> Result<String, Failure> {
    String::from_utf8(bytes.into()).map_err(|_| PathError::NotUtf8.into())
}

fn hashes(field: &'static str, hashes: &[Bytes]) -> Result<Vec<ContentHash>, ConvertError> {
    hashes.iter().map(|hash| ContentHash::from_wire(field, hash)).collect()
}

fn condition(condition: Option<v1::Condition>) -> Result<Condition, ConvertError> {
    let condition = condition.unwrap_or_default();
    Ok(Condition {
        if_match: hashes("condition.if_match", &condition.if_match)?,
        if_match_any: condition.if_match_any,
        if_none_match: hashes("condition.if_none_match", &condition.if_none_match)?,
        if_none_match_any: condition.if_none_match_any,
    })
}

pub(super) fn idempotency(key: String, fingerprint: &[u8]) -> Result<Option<Idempotency>, ConvertError> {
    if key.is_empty() {
        return Ok(None);
    }
    Ok(Some(Idempotency { key, fingerprint: array("idempotency_fingerprint", fingerprint)? }))
}

pub(super) fn seed(high: u64, low: u64) -> u128 {
    u128::from(high) << 64 | u128::from(low)
}

pub(super) fn chunk_ref(wanted: v1::ChunkRef) -> Result<ChunkRef, ConvertError> {
    let new_copy: Option<Copy> = wanted.new_copy.map(TryInto::try_into).transpose()?;
    Ok(ChunkRef {
        chunk: required("chunk_ref.chunk", wanted.chunk)?.try_into()?,
        // A staged copy must arrive with its bytes, so a bare reference to one is ignored.
        new_copy: new_copy.filter(|copy| matches!(copy.location, Location::Volume { .. })),
    })
}

fn put_staged(file: PutFile, staged: v1::StagedCopy) -> Result<PutStaged, ConvertError> {
    Ok(PutStaged {
        file,
        copy: CopyId::from_wire("staged_copy.copy", &staged.copy)?,
        codec: codec("staged_copy.codec", staged.codec, staged.seal)?,
        data: required("staged_copy.data", staged.data)?.into(),
        staged_bytes_max: STAGED_BYTES_MAX,
    })
}

pub(super) fn content(content: v1::put_file::Content) -> Result<NewContent, ConvertError> {
    Ok(match content {
        v1::put_file::Content::Empty(_) => NewContent::Empty,
        v1::put_file::Content::Chunk(chunk) => NewContent::Chunk(chunk_ref(chunk)?),
        v1::put_file::Content::Manifest(manifest) => NewContent::Manifest {
            id: ManifestId::from_wire("manifest.id", &manifest.id)?,
            root: ContentHash::from_wire("manifest.root_hash", &manifest.root_hash)?,
            chunk_count: manifest.chunk_count,
            size: manifest.size,
        },
    })
}

/// Decodes a put. Also returns its content, if the request has one.
pub(super) fn put_file(put: v1::PutFile) -> Result<(PutFile, Option<NewContent>), Failure> {
    let known = put.content.map(content).transpose()?;
    let attributes = put.attributes.unwrap_or_default();
    let wanted = PutFile {
        path: path(put.path)?,
        condition: condition(put.condition)?,
        content_type: attributes.content_type,
        user_metadata: pairs(attributes.user_metadata),
        entry_id: EntryId::from_wire("put_file.entry_id", &put.entry_id)?,
        directory_seed: seed(put.directory_id_seed_high, put.directory_id_seed_low),
        content: known.unwrap_or(NewContent::Empty),
        idempotency: idempotency(put.idempotency_key, &put.idempotency_fingerprint)?,
    };
    Ok((wanted, known))
}

fn compose(wanted: v1::Compose) -> Result<Compose, Failure> {
    let original = |original: v1::Original| {
        Ok::<_, Failure>(Original {
            tree: optional("original.tree", &original.tree)?,
            path: path(original.path)?,
            entry: EntryId::from_wire("original.entry", &original.entry)?,
            hash: ContentHash::from_wire("original.hash", &original.hash)?,
            modified_ms: original.modified_ms,
        })
    };
    let (file, known) = put_file(required("compose.file", wanted.file)?)?;
    required("compose.content", known)?;
    Ok(Compose { file, of: wanted.of.into_iter().map(original).collect::<Result<_, _>>()? })
}

fn delete(wanted: v1::Delete) -> Result<Action, Failure> {
    let begun = optional("delete.directory", &wanted.directory)?;
    let delete = Delete {
        path: path(wanted.path)?,
        condition: condition(wanted.condition)?,
        recursive: wanted.recursive,
        idempotency: idempotency(wanted.idempotency_key, &wanted.idempotency_fingerprint)?,
    };
    Ok(match begun {
        Some(begun) => Action::DeleteRest(begun, delete),
        None => Action::Delete(delete),
    })
}

fn action(op: v1::command::Op) -> Result<Action, Failure> {
    Ok(match op {
        v1::command::Op::PutFile(mut put) => {
            let staged = put.staged.take();
            let (wanted, known) = put_file(put)?;
            required("put_file.content", known)?;
            match staged {
                Some(staged) => Action::PutStaged(put_staged(wanted, staged)?),
                None => Action::PutFile(wanted),
            }
        }
        v1::command::Op::AddReferences(add) => Action::AddReferences(AddReferences {
            manifest: ManifestId::from_wire("add_references.manifest", &add.manifest)?,
            first_number: add.first_number,
            first_offset: add.first_offset,
            chunks: add.chunks.into_iter().map(chunk_ref).collect::<Result<_, _>>()?,
        }),
        v1::command::Op::AbandonManifest(abandon) => Action::AbandonManifest {
            manifest: ManifestId::from_wire("abandon_manifest.manifest", &abandon.manifest)?,
        },
        v1::command::Op::MakeDirectory(make) => Action::MakeDirectory(MakeDirectory {
            path: path(make.path)?,
            entry_id: EntryId::from_wire("make_directory.entry_id", &make.entry_id)?,
            directory_seed: seed(make.directory_id_seed_high, make.directory_id_seed_low),
            exist_ok: make.exist_ok,
            idempotency: idempotency(make.idempotency_key, &make.idempotency_fingerprint)?,
        }),
        v1::command::Op::Delete(wanted) => delete(wanted)?,
        v1::command::Op::ReportDamaged(report) => Action::ReportDamaged {
            hash: ContentHash::from_wire("report_damaged.hash", &report.hash)?,
            copy: CopyId::from_wire("report_damaged.copy", &report.copy)?,
        },
        v1::command::Op::Rename(rename) => Action::Rename(Rename {
            from: path(rename.from)?,
            to: path(rename.to)?,
            replace: rename.replace,
            condition: condition(rename.condition)?,
            directory_seed: seed(rename.directory_id_seed_high, rename.directory_id_seed_low),
            at_once: RENAME_AT_ONCE_MAX as u32,
            idempotency: idempotency(rename.idempotency_key, &rename.idempotency_fingerprint)?,
        }),
        v1::command::Op::Administer(wanted) => Action::Administer(tenants::administer(wanted)?),
        v1::command::Op::Permit(wanted) => Action::Permit(permissions::permit(wanted)?),
        v1::command::Op::Sharing(wanted) => Action::Sharing(shares::sharing(wanted)?),
        v1::command::Op::Upload(wanted) => Action::Upload(uploads::uploading(wanted)?),
        v1::command::Op::Compose(wanted) => Action::Compose(compose(wanted)?),
        v1::command::Op::Discard(wanted) => Action::Discard(Discard {
            manifest: optional("discard.manifest", &wanted.manifest)?,
            stored_bytes: wanted.stored_bytes,
            chunks: wanted.chunks.into_iter().map(chunk_ref).collect::<Result<_, _>>()?,
        }),
    })
}

/// Decodes a client command.
pub(super) fn command(command: v1::Command) -> Result<Sent, Failure> {
    let Caller { token, tree } = caller(command.caller)?;
    let command = ClientCommand {
        token,
        session: SessionId::from_wire("command.session", &command.session)?,
        sequence: command.sequence,
        action: action(required("command.op", command.op)?)?,
    };
    Ok(Sent { command, tree })
}

/// Decodes one lookup of a batch.
pub(super) fn resolve_item(item: v1::ResolveItem) -> Result<ResolveItem, Failure> {
    Ok(ResolveItem {
        caller: caller(item.caller)?,
        path: path(item.path)?,
        chunks: WantedChunks { offset: item.offset, suffix: item.suffix, count: item.chunks },
        tenant: Some(item.tenant).filter(|name| !name.is_empty()),
    })
}

/// Decodes a listing request.
pub(super) fn list(request: v1::ListRequest) -> Result<(Caller, ListQuery), Failure> {
    let query = ListQuery {
        directory: path(request.directory)?,
        prefix: path(request.prefix)?,
        recursive: request.recursive,
        limit: request.limit as usize,
        after: path(request.after)?,
    };
    Ok((caller(request.caller)?, query))
}

/// The target path of an upload, if known, and the amount of data about to be stored.
type Wanted = (Option<String>, Option<Coming>);

/// Decodes a query for which of some contents the tenant already has.
pub(super) fn find_own(request: v1::FindOwnRequest) -> Result<(Caller, Vec<ContentHash>, Wanted), Failure> {
    let path = Some(path(request.path)?).filter(|path| !path.is_empty());
    let coming = request.coming.map(|v1::Coming { bytes, replaces }| Coming { bytes, replaces });
    Ok((caller(request.caller)?, hashes("find_own.hashes", &request.hashes)?, (path, coming)))
}

/// Decodes the ids of the sessions to open.
pub(super) fn sessions(request: v1::OpenSessionsRequest) -> Result<Vec<SessionId>, Failure> {
    let one = |id: &Bytes| SessionId::from_wire("open_sessions.sessions", id);
    Ok(request.sessions.iter().map(one).collect::<Result<_, _>>()?)
}
