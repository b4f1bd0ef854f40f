//! Tests of a complete filer, including its log, through the gRPC handlers.

mod group;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hay_common::clock::{SharedClock, SystemClock};
use hay_common::disk::RealDisk;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ClusterId, ContentHash, CopyId, EntryId, ManifestId, SessionId};
use hay_common::limits::{MIB, RPC_BATCH_ITEMS_MAX};
use hay_common::random::SeededRandom;
use hay_metadata::action::Action;
use hay_metadata::call::{self, AnyRequest, Method};
use hay_metadata::caller::Caller;
use hay_metadata::feed::{ChangesQuery, Since};
use hay_metadata::files::{AddReferences, BeginPut, ChunkRef, Condition, MakeDirectory, NewContent, PutFile};
use hay_metadata::lookup::{ListQuery, ManifestQuery, OwnedQuery};
use hay_metadata::requests::{Identify, NextChanges};
use hay_metadata::tenants::{Administer, Change};
use hay_namespace::model;
use hay_namespace::model::{with_copy, without_copy};
use hay_rpc::convert::{WireId, decode_reply, to_postcard};
use hay_rpc::v1;
use hay_rpc::v1::filer_server::Filer as _;
use tonic::{Request, Status};

use super::*;
use crate::postgres::{Address, OpenError};
use crate::store::{self, OpenStoreError};

mod audit;
mod backups;
mod charging;
mod collecting;
mod conversion;
mod encoded;
mod fairness;
mod feed;
mod hints;
mod merging;
mod packing;
mod partitions;
mod reconciling;
mod s3;
mod state_version;
mod undo;
mod uploads;

const TOKEN: crate::TokenHash = model::TOKEN;

fn config(dir: &Path) -> FilerConfig {
    FilerConfig {
        log_segment_bytes: MIB as u64,
        cache_size_mb: 8,
        free_space_reserve_bytes: 0,
        ..FilerConfig::new(dir.join("filer"), ClusterId::from_random(5))
    }
}

async fn start(config: FilerConfig) -> Arc<Filer> {
    start_with_clock(SystemClock::shared(), config).await
}

async fn start_with_clock(clock: SharedClock, config: FilerConfig) -> Arc<Filer> {
    let deps = FilerDeps { disk: RealDisk::shared(), clock, random: SeededRandom::shared(1) };
    let filer = Filer::start(config, deps).await.unwrap();
    filer.bootstrap("default", TOKEN).await.unwrap();
    for _ in 0..200 {
        if filer.ready().is_ok() {
            break;
        }
        tokio::time::sleep(Duration::from_millis(25)).await;
    }
    filer.ready().unwrap();
    filer
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn filer_that_awaits_the_administrator_tells_gateways_that_it_is_not_ready() {
    let dir = tempfile::tempdir().unwrap();
    let filer = start(config(dir.path())).await;
    for awaits in [true, false] {
        filer.set_awaits_administrator(awaits);
        let status = filer.filer_status(Request::new(Default::default())).await.unwrap().into_inner();
        assert_eq!(status.ready, !awaits, "{}", status.not_ready_reason);
    }
    filer.shutdown().await.unwrap();
}

fn caller() -> Option<v1::Caller> {
    Some(v1::Caller { token_hash: Bytes::copy_from_slice(&TOKEN.0), group: 0, ..Default::default() })
}

fn session() -> Bytes {
    SessionId::from_random(9).to_wire()
}

async fn open_session(filer: &Filer) {
    let request = v1::OpenSessionsRequest { sessions: vec![session()] };
    let ttl_ms = filer.open_sessions(Request::new(request)).await.unwrap().into_inner().ttl_ms;
    assert_eq!(ttl_ms, 24 * 3_600_000);
}

fn put(path: &str, content: NewContent) -> PutFile {
    PutFile { entry_id: EntryId::from_random(1), directory_seed: 10, ..model::put(path, content) }
}

fn administration(change: Change) -> Action {
    Action::Administer(Administer { change, idempotency: None })
}

fn begin_request(put: PutFile) -> v1::BeginRequest {
    let content = Some(put.content);
    BeginPut { caller: Caller::from(&TOKEN), put, content, size: None, ticket: None, md5: None }.into()
}

const WHOAMI: Identify = Identify { action: None, allow_managers: false, allow_provisioners: false };

fn changes(since: Since) -> NextChanges {
    NextChanges { query: ChangesQuery { since, prefix: String::new(), limit: 10 }, wait: Duration::ZERO }
}

fn all_entries() -> ListQuery {
    ListQuery {
        directory: String::new(),
        prefix: String::new(),
        recursive: true,
        limit: 5_000,
        after: String::new(),
    }
}

async fn send(filer: &Filer, method: Method, message: Request<v1::QueryRequest>) -> Result<Bytes, Status> {
    let reply = match method {
        Method::Query => filer.query(message),
        Method::Changes => filer.changes(message),
        Method::Perform => filer.perform(message),
    };
    Ok(reply.await?.into_inner().reply)
}

async fn call_as<R: call::Request>(filer: &Filer, caller: Caller, request: R) -> Result<R::Reply, Status> {
    let request: AnyRequest = request.into();
    let message = Request::new(v1::QueryRequest::new(caller, &request));
    Ok(decode_reply(&send(filer, request.description().method, message).await?).unwrap())
}

async fn call<R: call::Request>(filer: &Filer, request: R) -> Result<R::Reply, ErrorCode> {
    call_as(filer, Caller::from(&TOKEN), request).await.map_err(|status| hay_rpc::to_failure(&status).code)
}

fn command(sequence: u64, action: Action) -> v1::Command {
    v1::Command {
        caller: caller(),
        session: session(),
        sequence,
        action: to_postcard(&action),
        ..Default::default()
    }
}

async fn commit(filer: &Filer, commands: Vec<v1::Command>) -> Vec<v1::Outcome> {
    let request = v1::CommitBatchRequest { commands };
    filer.commit_batch(Request::new(request)).await.unwrap().into_inner().outcomes
}

fn code(failure: &Option<v1::Failure>) -> Option<&str> {
    failure.as_ref().map(|f| f.code.as_str())
}

async fn resolve(filer: &Filer, path: &str) -> v1::Resolved {
    let item = v1::ResolveItem {
        caller: caller(),
        path: Bytes::copy_from_slice(path.as_bytes()),
        chunks: 8,
        ..Default::default()
    };
    let request = v1::ResolveBatchRequest { items: vec![item] };
    filer.resolve_batch(Request::new(request)).await.unwrap().into_inner().items.remove(0)
}

async fn status(filer: &Filer) -> v1::FilerStatusReply {
    filer.filer_status(Request::new(v1::FilerStatusRequest::default())).await.unwrap().into_inner()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn put_resolve_and_delete_survive_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let filer = start(config(dir.path())).await;
    open_session(&filer).await;
    let put_file = PutFile {
        content_type: Some("text/plain".into()),
        user_metadata: vec![("k".into(), "v".into())],
        ..put("d/e/file", with_copy(1, 100))
    };
    let outcomes = commit(
        &filer,
        vec![
            command(1, Action::PutFile(put_file.clone())),
            command(2, Action::PutFile(put("d", with_copy(2, 101)))),
            v1::Command { caller: None, ..command(3, Action::PutFile(put_file.clone())) },
            command(
                4,
                Action::MakeDirectory(MakeDirectory {
                    path: "m/".into(),
                    entry_id: EntryId::from_random(3),
                    directory_seed: 0,
                    exist_ok: false,
                    idempotency: None,
                }),
            ),
        ],
    )
    .await;
    let codes: Vec<_> = outcomes.iter().map(|o| code(&o.failure)).collect();
    // The commands of a batch run concurrently, so "d" may be applied before "d/e/file".
    assert!(matches!(codes[..2], [None, Some("is_directory")] | [Some("not_directory"), None]), "{codes:?}");
    assert_eq!(codes[2..], [Some("invalid_argument"), None]);
    let outcomes = commit(&filer, vec![command(5, Action::PutFile(put("z/file", with_copy(3, 103))))]).await;
    let entry = outcomes[0].entry.clone().unwrap();
    assert!(outcomes[0].created);
    assert_eq!((entry.path, entry.size, entry.chunk_count), (Bytes::from_static(b"z/file"), 103, 1));
    filer.shutdown().await.unwrap();
    drop(filer);

    let filer = start(config(dir.path())).await;
    let found = resolve(&filer, "z/file").await;
    assert_eq!(found.entry.unwrap().size, 103);
    assert_eq!(found.chunks[0].copy, Some(model::copy(103).into()));
    assert_eq!(code(&resolve(&filer, "z").await.failure), Some("is_directory"));
    assert_eq!(code(&resolve(&filer, "nothing").await.failure), Some("not_found"));
    // A retry after the restart is still applied only once.
    let retried = commit(&filer, vec![command(5, Action::PutFile(put("z/file", with_copy(3, 103))))]).await;
    assert!(retried[0].created && retried[0].entry.is_some());
    let remove = model::delete("z/", true);
    let removed = commit(&filer, vec![command(6, remove)]).await;
    assert_eq!((removed[0].removed, removed[0].more), (2, false));
    let page = call(&filer, all_entries()).await.unwrap();
    assert!(page.entries.iter().all(|e| !e.path.starts_with('z')) && !page.more);
    let status = status(&filer).await;
    // The delete queue holds the removed file's copy and that of the rejected command.
    assert!(status.ready && status.sessions == 1 && status.delete_queue == 2, "{status:?}");
    assert_eq!((status.durability.as_str(), status.path_index_mode.as_str()), ("sync", "rocksdb"));
    filer.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn begin_commits_only_an_empty_file() {
    let dir = tempfile::tempdir().unwrap();
    let filer = start(config(dir.path())).await;
    open_session(&filer).await;
    let begin = async |put: PutFile, sequence| {
        let request = v1::BeginRequest { session: session(), sequence, ..begin_request(put) };
        filer.begin(Request::new(request)).await.map(|reply| reply.into_inner().finished)
    };
    assert_eq!(begin(put("a", without_copy(1)), 1).await.unwrap(), None, "the content is new");
    let without_content = v1::BeginRequest {
        has_content: false,
        session: session(),
        sequence: 1,
        ..begin_request(put("a", NewContent::Empty))
    };
    let finished = filer.begin(Request::new(without_content)).await.unwrap().into_inner().finished;
    assert_eq!(finished, None, "the hash is not known yet");
    commit(&filer, vec![command(1, Action::PutFile(put("a", with_copy(1, 100))))]).await;
    let duplicate = begin_request(put("b", without_copy(1)));
    let existing_copy = filer.begin(Request::new(duplicate)).await.unwrap().into_inner().existing_copy;
    assert_eq!(existing_copy, Some(model::copy(100).into()));
    assert_eq!(begin(put("b", without_copy(1)), 2).await.unwrap(), None, "the copy is not verified yet");
    let finished = begin(put("c", NewContent::Empty), 3).await.unwrap();
    assert_eq!(finished.unwrap().entry.unwrap().size, 0);
    // A retry after a lost reply gets the stored reply, although its own put has made the precondition false.
    let only_new = PutFile {
        condition: Condition { if_none_match_any: true, ..Default::default() },
        ..put("e", NewContent::Empty)
    };
    let first = begin(only_new.clone(), 7).await.unwrap();
    assert!(first.is_some());
    assert_eq!(begin(only_new.clone(), 7).await.unwrap(), first);
    let refused = begin(only_new, 8).await.unwrap_err();
    assert_eq!(hay_rpc::to_failure(&refused).code, ErrorCode::PreconditionFailed);
    let refused = begin(put("a/b", without_copy(1)), 4).await.unwrap_err();
    assert_eq!(hay_rpc::to_failure(&refused).code, ErrorCode::NotDirectory);
    let mut unknown = begin_request(put("d", without_copy(9)));
    unknown.caller =
        Some(v1::Caller { token_hash: Bytes::from_static(&[1; 32]), group: 0, ..Default::default() });
    let refused = filer.begin(Request::new(unknown)).await.unwrap_err();
    assert_eq!(hay_rpc::to_failure(&refused).code, ErrorCode::Unauthenticated);
    let owned =
        OwnedQuery { hashes: vec![model::chunk(1).hash, model::chunk(2).hash], path: None, incoming: None };
    assert_eq!(call(&filer, owned).await.unwrap().owned, [true, false]);
    let info = call(&filer, WHOAMI).await.unwrap();
    assert!(info.principal.administrator && info.tenant_name == "default");
    filer.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn next_put_replaces_a_damaged_copy() {
    let dir = tempfile::tempdir().unwrap();
    let filer = start(config(dir.path())).await;
    open_session(&filer).await;
    commit(&filer, vec![command(1, Action::PutFile(put("a", with_copy(1, 100))))]).await;
    let report = Action::ReportDamaged { hash: model::chunk(1).hash, copy: CopyId::from_random(100) };
    let outcomes = commit(&filer, vec![command(2, report)]).await;
    assert_eq!(outcomes[0], v1::Outcome::default());
    let found = resolve(&filer, "a").await.chunks.remove(0).copy.unwrap();
    assert_eq!(found, v1::Copy { damaged: true, ..model::copy(100).into() });
    let begin =
        v1::BeginRequest { session: session(), sequence: 3, ..begin_request(put("a", without_copy(1))) };
    let reply = filer.begin(Request::new(begin)).await.unwrap().into_inner();
    assert_eq!(reply.finished, None, "the bytes must be uploaded again");
    commit(&filer, vec![command(3, Action::PutFile(put("a", with_copy(1, 101))))]).await;
    assert_eq!(resolve(&filer, "a").await.chunks[0].copy, Some(model::copy(101).into()));
    filer.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn status_lists_each_background_job_once() {
    let dir = tempfile::tempdir().unwrap();
    let filer = start(config(dir.path())).await;
    collecting::collect(&filer, &Arc::default());
    let jobs = status(&filer).await.background_jobs;
    let names: std::collections::BTreeSet<&str> = jobs.iter().map(|job| job.name.as_str()).collect();
    assert_eq!(names.len(), jobs.len(), "{jobs:?}");
    assert!(names.contains("log-time") && names.contains("garbage-collection"), "{names:?}");
    filer.shutdown().await.unwrap();
}

/// A wrong counter must not make the filer fill its log with commands.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn drainer_terminates_despite_a_wrong_counter() {
    let dir = tempfile::tempdir().unwrap();
    start(config(dir.path())).await.shutdown().await.unwrap();
    store::tests::corrupt_draining_counter(&dir.path().join("filer"));
    let filer = start(config(dir.path())).await;
    assert_eq!(status(&filer).await.manifests_draining, 1);
    // Regression check: the drainer must terminate.
    tokio::time::timeout(Duration::from_secs(60), jobs::drainer::drain_all(&filer.core))
        .await
        .unwrap()
        .unwrap();
    filer.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_file_is_published_read_and_drained() {
    let dir = tempfile::tempdir().unwrap();
    let filer = start(config(dir.path())).await;
    open_session(&filer).await;
    let id = ManifestId::from_random(4);
    let mut offset = 0;
    for batch in 0..3u32 {
        let chunks: Vec<_> = (0..64)
            .map(|n| ChunkRef { chunk: model::chunk(n), new_copy: Some(model::copy(u128::from(n) + 200)) })
            .collect();
        let bytes: u64 = (0..64).map(|n| u64::from(model::chunk(n).size)).sum();
        let add = AddReferences { manifest: id, first_number: batch * 64, first_offset: offset, chunks };
        offset += bytes;
        let outcomes = commit(&filer, vec![command(u64::from(batch) + 1, Action::AddReferences(add))]).await;
        assert_eq!(outcomes[0].failure, None);
    }
    assert_eq!(status(&filer).await.manifests_unpublished, 1);
    let content = NewContent::Manifest { id, root: ContentHash([9; 32]), chunk_count: 192, size: offset };
    let outcomes = commit(&filer, vec![command(9, Action::PutFile(put("big", content)))]).await;
    assert_eq!(outcomes[0].failure, None);
    let page = ManifestQuery { manifest: id, first_number: 100, count: 1000 };
    let chunks = call(&filer, page).await.unwrap();
    assert_eq!((chunks.len(), chunks[0].number), (64, 100));
    let before = status(&filer).await;
    assert_eq!((before.references, before.contents_owned, before.manifests_unpublished), (192, 64, 0));
    let remove = model::delete("big", false);
    commit(&filer, vec![command(10, remove)]).await;
    let mut after = status(&filer).await;
    for _ in 0..200 {
        if after.references == 0 {
            break;
        }
        tokio::time::sleep(Duration::from_millis(25)).await;
        after = status(&filer).await;
    }
    assert_eq!((after.references, after.manifests_draining, after.delete_queue), (0, 0, 64));
    assert_eq!(after.tenants[0].logical_bytes, 0);
    filer.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_deletes_succeed_below_the_reserve() {
    let dir = tempfile::tempdir().unwrap();
    let filer = start(config(dir.path())).await;
    open_session(&filer).await;
    commit(&filer, vec![command(1, Action::PutFile(put("a", with_copy(1, 100))))]).await;
    filer.shutdown().await.unwrap();
    drop(filer);
    let full = FilerConfig { free_space_reserve_bytes: u64::MAX, ..config(dir.path()) };
    let filer = start(full).await;
    let outcomes = commit(
        &filer,
        vec![command(2, Action::PutFile(put("b", with_copy(2, 101)))), command(3, model::delete("a", false))],
    )
    .await;
    assert_eq!(outcomes.iter().map(|o| code(&o.failure)).collect::<Vec<_>>(), [Some("storage_full"), None]);
    let begin = begin_request(put("b", without_copy(2)));
    let refused = filer.begin(Request::new(begin)).await.unwrap_err();
    assert_eq!(hay_rpc::to_failure(&refused).code, ErrorCode::StorageFull);
    // A gateway that has just started needs a session to delete files.
    open_session(&filer).await;
    filer.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn malformed_messages_are_refused_item_by_item() {
    let dir = tempfile::tempdir().unwrap();
    let filer = start(config(dir.path())).await;
    open_session(&filer).await;
    let item = |path: &'static [u8], caller| v1::ResolveItem {
        caller,
        path: Bytes::from_static(path),
        ..Default::default()
    };
    let short = Some(v1::Caller { token_hash: Bytes::from_static(b"short"), group: 0, ..Default::default() });
    let wrong_group = Some(v1::Caller { group: 1, ..caller().unwrap() });
    let items = vec![
        item(b"", caller()),
        item(b"\xff", caller()),
        item(b"a", None),
        item(b"a", short),
        item(b"a", wrong_group),
        item(b"a//b", caller()),
    ];
    let request = Request::new(v1::ResolveBatchRequest { items });
    let items = filer.resolve_batch(request).await.unwrap().into_inner().items;
    let codes: Vec<_> = items.iter().map(|i| code(&i.failure)).collect();
    let invalid_argument = Some("invalid_argument");
    assert_eq!(
        codes,
        [
            None,
            Some("invalid_path"),
            invalid_argument,
            invalid_argument,
            invalid_argument,
            Some("invalid_path")
        ]
    );
    let long = vec![item(b"", caller()); RPC_BATCH_ITEMS_MAX + 1];
    let refused =
        filer.resolve_batch(Request::new(v1::ResolveBatchRequest { items: long })).await.unwrap_err();
    assert_eq!(hay_rpc::to_failure(&refused).code, ErrorCode::InvalidArgument);
    let valid = command(1, Action::PutFile(put("a", without_copy(1))));
    let truncated = v1::Command { action: valid.action.slice(..valid.action.len() - 1), ..valid.clone() };
    let empty = v1::Command { action: Bytes::new(), ..valid };
    let outcomes = commit(&filer, vec![truncated, empty]).await;
    assert!(outcomes.iter().all(|o| code(&o.failure) == invalid_argument), "{outcomes:?}");
    filer.shutdown().await.unwrap();
}
