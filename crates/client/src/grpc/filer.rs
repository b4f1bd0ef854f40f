//! Core filer calls and the conversions of their messages.

use bytes::Bytes;
use hay_common::chunking::Chunking;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{
    ClusterId, ContentHash, CopyId, ManifestId, PrincipalId, SessionId, TenantId, VolumeId,
};
use hay_common::model::{Chunk, LocatedChunk, Principal};
use hay_proto::convert::{ConvertError, WireId, name_values, optional, required};
use hay_proto::rpc::{DynFiler, to_failure};
use hay_proto::v1::{self, command::Op, put_file};
use tonic::Request;

use super::{members, only, tenants};
use crate::filer::types::{
    AddReferences, Begun, Caller, ChunkRef, Coming, Condition, Content, ContentsChecked, Delete, Deleted,
    Discard, FilerStatus, Garbage, Idempotency, List, MakeDirectory, ManifestRef, Merging, NewIds, Owned,
    Page, Put, PutFile, Reconciling, Rename, Resolve, Resolved, StagedCopy, Staging, Unread, Usage,
    VolumeChecked, Whoami,
};
use crate::filer::{Original, Ticket};
use crate::members::{MembersChange, MembersChanged};

/// The filers' Raft group. There is only one.
const GROUP: u32 = 0;

pub(super) fn caller(from: Caller) -> Option<v1::Caller> {
    let tree = from.tree.map(|tree| tree.to_wire()).unwrap_or_default();
    Some(v1::Caller { token_hash: Bytes::copy_from_slice(&from.token_hash), group: GROUP, tree })
}

/// `wants` names an action that requires an administrator or, if `managers` is set, a manager of the tenant.
pub(crate) async fn whoami(
    filer: &DynFiler,
    from: Caller,
    (wants, managers): (Option<String>, bool),
) -> Result<Whoami, Failure> {
    let request = v1::WhoamiRequest { caller: caller(from), wants, managers };
    let reply = filer.whoami(Request::new(request)).await.map_err(|status| to_failure(&status))?.into_inner();
    let principal = Principal {
        id: PrincipalId::from_wire("whoami.principal", &reply.principal)?,
        tenant: TenantId::from_wire("whoami.tenant", &reply.tenant)?,
        administrator: reply.administrator,
    };
    let user = Some(reply.user).filter(|name| !name.is_empty());
    Ok(Whoami { principal, tenant_name: reply.tenant_name, user, is_manager: reply.manager })
}

pub(crate) fn begin_request(
    from: Caller,
    ticket: &Ticket,
    put: &PutFile,
    known: Option<Content>,
    size: Option<u64>,
) -> v1::BeginRequest {
    v1::BeginRequest {
        caller: caller(from),
        put: Some(put_file(put.clone(), known)),
        session: ticket.session().to_wire(),
        sequence: ticket.sequence(),
        size,
        encrypts: true,
    }
}

pub(crate) async fn begin(filer: &DynFiler, request: v1::BeginRequest) -> Result<Begun, Failure> {
    let reply = filer.begin(Request::new(request)).await.map_err(|status| to_failure(&status))?.into_inner();
    match reply.finished {
        Some(outcome) => put_done(outcome).map(Begun::Finished),
        None => Ok(Begun::Proceed {
            tenant: TenantId::from_wire("begin.tenant", &reply.tenant)?,
            seal: reply.seal.map(TryInto::try_into).transpose()?,
            stage_bytes_max: reply.stage_bytes_max,
            chunking: if reply.by_content { Chunking::Content } else { Chunking::Fixed },
            was_asked: reply.was_asked,
            opener: reply.opener.map(TryInto::try_into).transpose()?,
        }),
    }
}

/// Builds a command, which every retry sends unchanged.
pub(crate) fn command(from: Caller, ticket: &Ticket, op: Op) -> v1::Command {
    v1::Command {
        caller: caller(from),
        session: ticket.session().to_wire(),
        sequence: ticket.sequence(),
        op: Some(op),
    }
}

/// Commits one command. Returns its outcome and the filer's staging limit in bytes.
pub(crate) async fn commit(
    filer: &DynFiler,
    command: v1::Command,
) -> Result<(Result<v1::Outcome, Failure>, u32), Failure> {
    let request = v1::CommitBatchRequest { commands: vec![command] };
    let reply = filer.commit_batch(Request::new(request)).await.map_err(|status| to_failure(&status))?;
    let v1::CommitBatchReply { outcomes, stage_bytes_max } = reply.into_inner();
    let mut outcome = only(outcomes, "commit_batch")?;
    let outcome = outcome.failure.take().map_or(Ok(outcome), |failure| Err(failure.into()));
    Ok((outcome, stage_bytes_max))
}

pub(crate) fn put_op(put: PutFile, content: Content) -> Op {
    Op::PutFile(put_file(put, Some(content)))
}

pub(crate) fn compose_op(put: PutFile, content: Content, of: Vec<Original>) -> Op {
    let original = |original: Original| v1::Original {
        tree: original.tree.map(|tree| tree.to_wire()).unwrap_or_default(),
        path: original.path.into(),
        entry: original.entry.to_wire(),
        hash: original.hash.to_wire(),
        modified_ms: original.modified_ms,
    };
    let (file, of) = (Some(put_file(put, Some(content))), of.into_iter().map(original).collect());
    Op::Compose(v1::Compose { file, of })
}

pub(crate) fn put_staged_op(put: PutFile, chunk: Chunk, staged: StagedCopy) -> Op {
    let StagedCopy { copy, codec, data } = staged;
    let staged = v1::StagedCopy {
        copy: copy.to_wire(),
        codec: codec.number().into(),
        data: Some(data.into()),
        seal: codec.seal().map(Into::into),
    };
    let content = Content::Chunk(ChunkRef { chunk, new_copy: None });
    Op::PutFile(v1::PutFile { staged: Some(staged), ..put_file(put, Some(content)) })
}

pub(crate) fn add_references_op(add: AddReferences) -> Op {
    Op::AddReferences(v1::AddReferences {
        manifest: add.manifest.to_wire(),
        first_number: add.first_number,
        first_offset: add.first_offset,
        chunks: add.chunks.into_iter().map(chunk_ref).collect(),
    })
}

pub(crate) fn abandon_op(manifest: ManifestId) -> Op {
    Op::AbandonManifest(v1::AbandonManifest { manifest: manifest.to_wire() })
}

pub(crate) fn discard_op(discard: Discard) -> Op {
    Op::Discard(v1::Discard {
        manifest: discard.manifest.map(|manifest| manifest.to_wire()).unwrap_or_default(),
        stored_bytes: discard.stored_bytes,
        chunks: discard.chunks.into_iter().map(chunk_ref).collect(),
    })
}

pub(crate) fn make_directory_op(make: MakeDirectory) -> Op {
    let (idempotency_key, idempotency_fingerprint) = idempotency(make.idempotency);
    let (high, low) = halves(make.ids);
    Op::MakeDirectory(v1::MakeDirectory {
        path: make.path.into(),
        entry_id: make.ids.entry.to_wire(),
        directory_id_seed_high: high,
        directory_id_seed_low: low,
        exist_ok: make.exist_ok,
        idempotency_key,
        idempotency_fingerprint,
    })
}

pub(crate) fn delete_op(delete: Delete) -> Op {
    let (idempotency_key, idempotency_fingerprint) = idempotency(delete.idempotency);
    Op::Delete(v1::Delete {
        path: delete.path.into(),
        condition: condition(delete.condition),
        recursive: delete.recursive,
        idempotency_key,
        idempotency_fingerprint,
        directory: delete.directory.map(|id| id.to_wire()).unwrap_or_default(),
    })
}

pub(crate) fn rename_op(rename: Rename) -> Op {
    let (idempotency_key, idempotency_fingerprint) = idempotency(rename.idempotency);
    Op::Rename(v1::Rename {
        from: rename.from.into(),
        to: rename.to.into(),
        replace: rename.replace,
        condition: condition(rename.condition),
        directory_id_seed_high: (rename.directories >> 64) as u64,
        directory_id_seed_low: rename.directories as u64,
        idempotency_key,
        idempotency_fingerprint,
    })
}

pub(crate) fn report_damaged_op(hash: ContentHash, copy: CopyId) -> Op {
    Op::ReportDamaged(v1::ReportDamaged { hash: hash.to_wire(), copy: copy.to_wire() })
}

pub(crate) fn put_done(mut outcome: v1::Outcome) -> Result<Put, Failure> {
    if let Some(failure) = outcome.failure.take() {
        return Err(failure.into());
    }
    let entry = required("outcome.entry", outcome.entry)?.try_into()?;
    Ok(Put { entry, created: outcome.created })
}

pub(crate) fn deleted(outcome: &v1::Outcome) -> Result<Deleted, Failure> {
    let directory = optional("outcome.directory", &outcome.directory)?;
    Ok(Deleted { removed: outcome.removed, more: outcome.more, directory })
}

pub(super) fn put_file(put: PutFile, content: Option<Content>) -> v1::PutFile {
    let (idempotency_key, idempotency_fingerprint) = idempotency(put.idempotency);
    let (high, low) = halves(put.ids);
    v1::PutFile {
        path: put.path.into(),
        condition: condition(put.condition),
        attributes: Some(v1::Attributes {
            content_type: put.attributes.content_type,
            user_metadata: name_values(put.attributes.user_metadata),
        }),
        entry_id: put.ids.entry.to_wire(),
        directory_id_seed_high: high,
        directory_id_seed_low: low,
        content: content.map(|content| match content {
            Content::Empty => put_file::Content::Empty(v1::Empty {}),
            Content::Chunk(chunk) => put_file::Content::Chunk(chunk_ref(chunk)),
            Content::Manifest(manifest) => put_file::Content::Manifest(manifest_ref(manifest)),
        }),
        idempotency_key,
        idempotency_fingerprint,
        staged: None,
    }
}

pub(super) fn halves(ids: NewIds) -> (u64, u64) {
    ((ids.directories >> 64) as u64, ids.directories as u64)
}

pub(super) fn idempotency(idempotency: Option<Idempotency>) -> (String, Bytes) {
    idempotency.map_or_else(Default::default, |i| (i.key, Bytes::copy_from_slice(&i.fingerprint)))
}

fn condition(condition: Condition) -> Option<v1::Condition> {
    if condition == Condition::default() {
        return None;
    }
    let hashes = |hashes: Vec<ContentHash>| hashes.iter().map(WireId::to_wire).collect();
    Some(v1::Condition {
        if_match: hashes(condition.if_match),
        if_match_any: condition.if_match_any,
        if_none_match: hashes(condition.if_none_match),
        if_none_match_any: condition.if_none_match_any,
    })
}

pub(super) fn chunk_ref(chunk: ChunkRef) -> v1::ChunkRef {
    v1::ChunkRef { chunk: Some(chunk.chunk.into()), new_copy: chunk.new_copy.map(Into::into) }
}

pub(super) fn manifest_ref(manifest: ManifestRef) -> v1::ManifestRef {
    v1::ManifestRef {
        id: manifest.id.to_wire(),
        root_hash: manifest.root_hash.to_wire(),
        chunk_count: manifest.chunk_count,
        size: manifest.size,
    }
}

/// Looks up an entry in the tree of `tenant`, if that is not empty. Also returns the tenant's id if it is not
/// the caller's own.
pub(crate) async fn resolve(
    filer: &DynFiler,
    from: Caller,
    tenant: &str,
    resolve: Resolve,
) -> Result<(Resolved, Option<TenantId>), Failure> {
    let item = v1::ResolveItem {
        caller: caller(from),
        path: resolve.path.into(),
        offset: resolve.offset,
        chunks: resolve.chunks,
        suffix: resolve.suffix,
        tenant: tenant.to_owned(),
    };
    let request = v1::ResolveBatchRequest { items: vec![item] };
    let reply = filer.resolve_batch(Request::new(request)).await.map_err(|status| to_failure(&status))?;
    let item = only(reply.into_inner().items, "resolve_batch")?;
    if let Some(failure) = item.failure {
        return Err(failure.into());
    }
    let tree =
        (!item.tree.is_empty()).then(|| TenantId::from_wire("resolved.tree", &item.tree)).transpose()?;
    let entry = required("resolved.entry", item.entry)?.try_into()?;
    Ok((Resolved { entry, chunks: located(item.chunks)? }, tree))
}

fn located(chunks: Vec<v1::LocatedChunk>) -> Result<Vec<LocatedChunk>, ConvertError> {
    chunks.into_iter().map(TryInto::try_into).collect()
}

pub(crate) async fn read_manifest(
    filer: &DynFiler,
    from: Caller,
    manifest: ManifestId,
    first_number: u32,
    count: u32,
) -> Result<Vec<LocatedChunk>, Failure> {
    let request =
        v1::ReadManifestRequest { caller: caller(from), manifest: manifest.to_wire(), first_number, count };
    let reply = filer.read_manifest(Request::new(request)).await.map_err(|status| to_failure(&status))?;
    Ok(located(reply.into_inner().chunks)?)
}

pub(crate) async fn find_own(
    filer: &DynFiler,
    from: Caller,
    hashes: &[ContentHash],
    (path, coming): (Option<&str>, Option<Coming>),
) -> Result<Owned, Failure> {
    let request = v1::FindOwnRequest {
        caller: caller(from),
        hashes: hashes.iter().map(WireId::to_wire).collect(),
        path: path.unwrap_or_default().to_owned().into(),
        coming: coming.map(|Coming { bytes, replaces }| v1::Coming { bytes, replaces }),
    };
    let reply =
        filer.find_own(Request::new(request)).await.map_err(|status| to_failure(&status))?.into_inner();
    if reply.owned.len() != hashes.len() {
        let text = format!("find_own answered {} hashes with {} answers", hashes.len(), reply.owned.len());
        return Err(Failure::new(ErrorCode::Internal, text));
    }
    Ok(Owned {
        owned: reply.owned,
        seal: reply.seal.map(TryInto::try_into).transpose()?,
        openers: reply.openers.into_iter().map(TryInto::try_into).collect::<Result<_, ConvertError>>()?,
    })
}

pub(crate) async fn list(filer: &DynFiler, from: Caller, list: List) -> Result<Page, Failure> {
    let request = v1::ListRequest {
        caller: caller(from),
        directory: list.directory.into(),
        prefix: list.prefix.into(),
        recursive: list.recursive,
        limit: list.limit,
        after: list.after.unwrap_or_default().into(),
    };
    let reply = filer.list(Request::new(request)).await.map_err(|status| to_failure(&status))?.into_inner();
    let entries = reply.entries.into_iter().map(TryInto::try_into).collect::<Result<_, ConvertError>>()?;
    Ok(Page { entries, more: reply.more })
}

/// Opens `sessions`. Returns their lifetime in ms and the filer's staging limit in bytes.
pub(crate) async fn open_sessions(filer: &DynFiler, sessions: &[SessionId]) -> Result<(u64, u32), Failure> {
    let request = v1::OpenSessionsRequest { sessions: sessions.iter().map(WireId::to_wire).collect() };
    let reply = filer.open_sessions(Request::new(request)).await.map_err(|status| to_failure(&status))?;
    let v1::OpenSessionsReply { ttl_ms, stage_bytes_max } = reply.into_inner();
    Ok((ttl_ms, stage_bytes_max))
}

pub(crate) async fn check_volume(
    filer: &DynFiler,
    volume: VolumeId,
    from: Option<&str>,
    remove: bool,
) -> Result<VolumeChecked, Failure> {
    let from = from.unwrap_or_default().to_owned();
    let request = v1::CheckVolumeRequest { volume: volume.0, from, remove };
    let reply = filer.check_volume(Request::new(request)).await.map_err(|status| to_failure(&status))?;
    let reply = reply.into_inner();
    Ok(VolumeChecked {
        needles: reply.needles,
        strays: reply.strays,
        stray_bytes: reply.stray_bytes,
        young: reply.young,
        removed: reply.removed,
        next: Some(reply.next).filter(|next| !next.is_empty()),
        problem: reply.problem,
    })
}

pub(crate) async fn check_contents(
    filer: &DynFiler,
    after: Option<ContentHash>,
) -> Result<ContentsChecked, Failure> {
    let after = after.map(|hash| hash.to_wire()).unwrap_or_default();
    let request = v1::CheckContentsRequest { after };
    let reply = filer.check_contents(Request::new(request)).await.map_err(|status| to_failure(&status))?;
    let reply = reply.into_inner();
    let unread = |copy: v1::LostCopy| -> Result<Unread, ConvertError> {
        let hash = ContentHash::from_wire("lost_copy.hash", &copy.hash)?;
        Ok(Unread { hash, volume: VolumeId(copy.volume), lost: copy.lost, problem: copy.problem })
    };
    let next = (!reply.next.is_empty()).then(|| ContentHash::from_wire("check_contents.next", &reply.next));
    Ok(ContentsChecked {
        copies: reply.copies,
        unread: reply.unread.into_iter().map(unread).collect::<Result<_, _>>()?,
        next: next.transpose()?,
    })
}

pub(crate) async fn status(filer: &DynFiler) -> Result<FilerStatus, Failure> {
    let reply = filer
        .filer_status(Request::new(v1::FilerStatusRequest {}))
        .await
        .map_err(|status| to_failure(&status))?;
    Ok(filer_status(reply.into_inner())?)
}

fn garbage(report: v1::GarbageReport) -> Garbage {
    Garbage {
        grace_ms: report.grace_ms,
        oldest_ms: report.oldest_ms,
        condemned: report.condemned,
        condemned_bytes: report.condemned_bytes,
        gone: report.gone,
        gone_bytes: report.gone_bytes,
        hindered: report.hindered,
        problem: report.problem,
    }
}

fn staging(report: v1::StagingReport) -> Staging {
    let v1::StagingReport { bytes_max, contents, bytes, problem } = report;
    Staging { bytes_max, contents, bytes, problem }
}

fn merging(report: v1::MergerReport) -> Merging {
    let v1::MergerReport { running, looked, joined, joined_bytes, ended_ms, problem } = report;
    Merging { running, looked, joined, joined_bytes, ended_ms, problem }
}

fn reconciling(report: v1::ReconcilerReport) -> Reconciling {
    let v1::ReconcilerReport { needles, strays, removed, copies, lost, last_ms } = report;
    Reconciling { needles, strays, removed, copies, lost, last_ms }
}

pub(crate) async fn bootstrap(
    filer: &DynFiler,
    tenant: &str,
    token_hash: [u8; 32],
    renew: bool,
) -> Result<bool, Failure> {
    let token_hash = Bytes::copy_from_slice(&token_hash);
    let request = v1::BootstrapRequest { tenant_name: tenant.to_owned(), token_hash, renew };
    let reply = filer.bootstrap(Request::new(request)).await.map_err(|status| to_failure(&status))?;
    Ok(reply.into_inner().known)
}

pub(crate) async fn change_filers(
    filer: &DynFiler,
    name: &str,
    change: MembersChange,
    dry_run: bool,
) -> Result<MembersChanged, Failure> {
    let request = Request::new(members::change(name, change, dry_run));
    let reply = filer.change_filers(request).await.map_err(|status| to_failure(&status))?;
    Ok(members::changed(reply.into_inner())?)
}

fn filer_status(status: v1::FilerStatusReply) -> Result<FilerStatus, ConvertError> {
    Ok(FilerStatus {
        cluster: ClusterId::from_wire("filer_status.cluster", &status.cluster)?,
        raft_term: status.raft_term,
        raft_applied: status.raft_applied,
        log_time_ms: status.log_time_ms,
        tenants: status.tenants.into_iter().map(usage).collect::<Result<_, _>>()?,
        contents_owned: status.contents_owned,
        references: status.references,
        copies: status.copies,
        copy_bytes: status.copy_bytes,
        delete_queue: status.delete_queue,
        manifests_unpublished: status.manifests_unpublished,
        manifests_draining: status.manifests_draining,
        sessions: status.sessions,
        durability: status.durability,
        path_index_mode: status.path_index_mode,
        not_ready: (!status.ready).then_some(status.not_ready_reason),
        garbage: garbage(status.garbage.unwrap_or_default()),
        staging: staging(status.staging.unwrap_or_default()),
        merger: merging(status.merger.unwrap_or_default()),
        reconciler: reconciling(status.reconciler.unwrap_or_default()),
        dedup_across_tenants: status.dedup_across_tenants,
        filers: status.filers.into_iter().map(members::member).collect(),
        filers_problem: (!status.filers_problem.is_empty()).then_some(status.filers_problem),
    })
}

pub(super) fn usage(usage: v1::UsageReport) -> Result<Usage, ConvertError> {
    Ok(Usage {
        tenant: TenantId::from_wire("usage.tenant", &usage.tenant)?,
        name: usage.name,
        logical_bytes: usage.logical_bytes,
        uploading_bytes: usage.uploading_bytes,
        quota: tenants::quota(usage.quota),
        files: usage.files,
        directories: usage.directories,
    })
}
