use std::sync::atomic::Ordering;

use hay_common::clock::ManualClock;
use hay_common::ids::{ContentHash, CopyId, EntryId, SessionId};
use hay_common::model::Chunk;
use hay_common::random::SeededRandom;
use hay_rpc::convert::WireId;

use super::*;
use crate::limits::SESSIONS_PER_CLIENT;
use crate::testing::{FakeFiler, Fault};

const TOKEN: Caller = Caller::new(TokenHash([4; 32]), None);

fn fixture() -> (Arc<FakeFiler>, Arc<ManualClock>, FilerClient) {
    let filer = FakeFiler::new();
    let clock = ManualClock::at(1000);
    let client = FilerClient::new(filer.served(), clock.clone(), SeededRandom::shared(7));
    (filer, clock, client)
}

fn put_file(path: &str) -> PutFile {
    let ids = NewIds { entry: EntryId::from_random(1), directories: 2 };
    PutFile::new(path.to_owned(), Attributes::default(), ids)
}

fn delete(path: &str) -> Delete {
    Delete { path: path.to_owned(), condition: Condition::default(), recursive: false, idempotency: None }
}

fn ticket_id(ticket: &Ticket) -> (SessionId, u64) {
    (ticket.session(), ticket.sequence())
}

fn inject_faults(filer: &FakeFiler, faults: &[Fault]) {
    filer.faults.lock().extend(faults);
}

fn expire_sessions(filer: &FakeFiler) {
    filer.sessions.lock().clear();
}

#[tokio::test]
async fn waiters_share_session_and_get_unique_tickets() {
    let (filer, _, client) = fixture();
    let sessions = futures::future::join_all((0..64).map(|_| client.session())).await;
    let mut tickets: Vec<_> =
        sessions.into_iter().map(|session| ticket_id(&session.unwrap().ticket())).collect();
    assert_eq!(filer.session_opens.load(Ordering::SeqCst), 1);
    assert_eq!(filer.sessions.lock().len(), 1, "only one session is opened");
    tickets.sort();
    tickets.dedup();
    assert_eq!(tickets.len(), 64);
    assert!(tickets.iter().all(|(_, sequence)| *sequence >= 1));
}

#[tokio::test]
async fn session_pool_grows_with_holders() {
    let (filer, _, client) = fixture();
    let mut held = Vec::new();
    for _ in 0..512 {
        held.push(client.session().await.unwrap());
    }
    assert_eq!(filer.sessions.lock().len(), 1);
    *filer.failure.lock() = Some(ErrorCode::Overloaded);
    held.push(client.session().await.unwrap());
    assert_eq!(filer.sessions.lock().len(), 1, "the existing session is still shared");
    *filer.failure.lock() = None;
    for _ in 0..4096 {
        held.push(client.session().await.unwrap());
    }
    assert_eq!(filer.sessions.lock().len(), SESSIONS_PER_CLIENT);
    let mut tickets: Vec<_> = held.drain(..).map(|session| ticket_id(&session.ticket())).collect();
    tickets.sort();
    tickets.dedup();
    assert_eq!(tickets.len(), 513 + 4096);
    client.session().await.unwrap();
    assert_eq!(filer.sessions.lock().len(), SESSIONS_PER_CLIENT);
}

#[tokio::test]
async fn sessions_renew_at_half_life_and_survive_outage() {
    let (filer, clock, client) = fixture();
    let first = client.session().await.unwrap().id();
    clock.advance(Duration::from_secs(29));
    client.session().await.unwrap();
    assert_eq!(filer.session_opens.load(Ordering::SeqCst), 1);
    clock.advance(Duration::from_secs(1));
    let second = client.session().await.unwrap().id();
    assert_eq!(filer.session_opens.load(Ordering::SeqCst), 2);
    assert_ne!(first, second);

    clock.advance(Duration::from_secs(40));
    *filer.failure.lock() = Some(ErrorCode::Unavailable);
    client.session().await.unwrap();
    clock.advance(Duration::from_secs(20));
    assert_eq!(
        client.session().await.unwrap_err().code,
        ErrorCode::Unavailable,
        "an expired session is never handed out"
    );
}

#[tokio::test]
async fn command_applies_once_despite_lost_replies() {
    let (filer, _, client) = fixture();
    let session = client.session().await.unwrap();
    inject_faults(&filer, &[Fault::ReplyLost, Fault::Lost, Fault::ReplyLost]);
    let put = client.put(TOKEN, &session.ticket(), put_file("a"), NewContent::Empty, None).await.unwrap();
    assert!(put.created);
    inject_faults(&filer, &[Fault::ReplyLost]);
    let deleted = Deleted { removed: 1, more: false, directory: None };
    assert_eq!(client.delete(TOKEN, delete("b"), None).await.unwrap(), deleted);
    assert_eq!(*filer.applied.lock(), ["a", "b"]);
}

#[tokio::test]
async fn damage_report_applies_once() {
    let (filer, _, client) = fixture();
    inject_faults(&filer, &[Fault::ReplyLost]);
    client.report_damaged(TOKEN, ContentHash([3; 32]), CopyId::from_random(9)).await.unwrap();
    let expected = [&[3; 32][..], &CopyId::from_random(9).to_wire()].concat();
    assert_eq!(*filer.applied.lock(), [expected]);
}

#[tokio::test]
async fn retries_are_bounded() {
    let (filer, _, client) = fixture();
    let session = client.session().await.unwrap();
    inject_faults(&filer, &[Fault::Lost; 100]);
    let failure =
        client.put(TOKEN, &session.ticket(), put_file("a"), NewContent::Empty, None).await.unwrap_err();
    assert_eq!(failure.code, ErrorCode::Unavailable);
    assert_eq!(filer.faults.lock().len(), 96);
}

#[tokio::test]
async fn rejection_after_lost_reply_reports_unknown_outcome() {
    let (filer, _, client) = fixture();
    for code in [ErrorCode::SequencePassed, ErrorCode::SessionExpired] {
        inject_faults(&filer, &[Fault::ReplyLost, Fault::Refused(code)]);
        let failure = client.delete(TOKEN, delete("a"), None).await.unwrap_err();
        assert_eq!(failure.code, ErrorCode::Unavailable, "{code}");
    }
    assert_eq!(*filer.applied.lock(), ["a", "a"], "neither command was resent with a new ticket");
}

#[tokio::test]
async fn overtaken_command_is_resent_in_a_session_of_its_own() {
    let (filer, _, client) = fixture();
    for path in ["a", "b"] {
        inject_faults(&filer, &[Fault::Refused(ErrorCode::SequencePassed)]);
        client.delete(TOKEN, delete(path), None).await.unwrap();
    }
    assert_eq!(*filer.applied.lock(), ["a", "b"]);
    assert_eq!(filer.sessions.lock().len(), 2);
}

#[tokio::test]
async fn command_without_copies_switches_session() {
    let (filer, _, client) = fixture();
    client.session().await.unwrap();
    expire_sessions(&filer);
    client.delete(TOKEN, delete("a"), None).await.unwrap();
    assert_eq!(*filer.applied.lock(), ["a"]);
}

#[tokio::test]
async fn command_with_copies_reports_expired_session() {
    let (filer, _, client) = fixture();
    let session = client.session().await.unwrap();
    expire_sessions(&filer);
    let failure =
        client.put(TOKEN, &session.ticket(), put_file("a"), NewContent::Empty, None).await.unwrap_err();
    assert_eq!(failure.code, ErrorCode::SessionExpired);
    let failure = client.begin(TOKEN, &session.ticket(), &put_file("a"), None, None).await.unwrap_err();
    assert_eq!(failure.code, ErrorCode::SessionExpired);
    assert!(filer.applied.lock().is_empty());
    // The sessions that were pooled with the expired one are no longer handed out.
    let session = client.session().await.unwrap();
    client.put(TOKEN, &session.ticket(), put_file("b"), NewContent::Empty, None).await.unwrap();
}

#[tokio::test]
async fn reads_are_retried_and_replies_validated() {
    let (filer, _, client) = fixture();
    assert!(client.whoami(TOKEN).await.unwrap().principal.administrator);
    let hash = ContentHash([1; 32]);
    assert_eq!(client.find_owned(TOKEN, &[hash], None, None).await.unwrap().owned, [true]);
    assert_eq!(
        client.find_owned(TOKEN, &[hash, hash], None, None).await.unwrap_err().code,
        ErrorCode::Internal
    );
    let range = ChunkRange { count: 1, ..ChunkRange::default() };
    assert_eq!(client.resolve(TOKEN, "a".into(), range).await.unwrap_err().code, ErrorCode::Internal);
    let list = ListQuery {
        directory: String::new(),
        prefix: String::new(),
        recursive: false,
        limit: 10,
        after: "b".into(),
    };
    assert!(client.call(TOKEN, list).await.unwrap().more);

    *filer.failure.lock() = Some(ErrorCode::NotLeader);
    let before = filer.calls.load(Ordering::SeqCst);
    assert_eq!(client.resolve(TOKEN, "a".into(), range).await.unwrap_err().code, ErrorCode::NotLeader);
    assert_eq!(filer.calls.load(Ordering::SeqCst), before + 4);
    *filer.failure.lock() = Some(ErrorCode::NotFound);
    assert_eq!(client.resolve(TOKEN, "a".into(), range).await.unwrap_err().code, ErrorCode::NotFound);
    assert_eq!(filer.calls.load(Ordering::SeqCst), before + 5);
}

fn assert_send<T: Send>(_: &T) {}

/// Handlers run on any worker: every method's future must be `Send`.
#[expect(dead_code, reason = "compiled, never run")]
fn futures_are_send(client: &FilerClient, ticket: &Ticket, put: &PutFile, range: ChunkRange) {
    assert_send(&client.session());
    assert_send(&client.whoami(TOKEN));
    assert_send(&client.begin(TOKEN, ticket, put, None, None));
    assert_send(&client.put(TOKEN, ticket, put.clone(), NewContent::Empty, None));
    assert_send(&client.find_owned(TOKEN, &[], None, None));
    assert_send(&client.call(TOKEN, requests::TreeQuota {}));
    assert_send(&client.resolve(TOKEN, "a".into(), range));
}

#[tokio::test]
async fn staging_limit_follows_every_reply() {
    let (filer, _, client) = fixture();
    assert_eq!(client.stage_bytes_max(), 0);
    filer.stage_bytes_max.store(8192, Ordering::SeqCst);
    let session = client.session().await.unwrap();
    assert_eq!(client.stage_bytes_max(), 8192);
    let chunk = Chunk { hash: ContentHash([1; 32]), size: 3 };
    let staged = |path| PutStaged {
        file: PutFile { content: NewContent::Chunk(ChunkRef { chunk, new_copy: None }), ..put_file(path) },
        staged_bytes_max: 0,
        copy: CopyId::from_random(5),
        codec: hay_common::model::Codec::PLAIN,
        data: hay_common::staged::StagedData::new("abc".into()),
    };
    // The command applies once, however often it is sent.
    inject_faults(&filer, &[Fault::ReplyLost]);
    client.put_staged(TOKEN, &session.ticket(), staged("a"), None).await.unwrap();
    assert_eq!(*filer.applied.lock(), ["a"]);
    filer.stage_bytes_max.store(0, Ordering::SeqCst);
    inject_faults(&filer, &[Fault::Refused(ErrorCode::CopyGone)]);
    let refused = client.put_staged(TOKEN, &session.ticket(), staged("b"), None).await;
    assert_eq!(refused.unwrap_err().code, ErrorCode::CopyGone);
    assert_eq!(client.stage_bytes_max(), 0);
}

#[tokio::test]
async fn oversized_commands_and_queries_are_refused() {
    let (filer, _, client) = fixture();
    let huge = "x".repeat(hay_rpc::MESSAGE_BYTES_MAX);
    let action = hay_rpc::convert::to_postcard(&Action::Delete(delete(&huge)));
    let command = hay_rpc::v1::Command { action, ..Default::default() };
    assert_eq!(client.send(command).await.unwrap_err().code, ErrorCode::TooLarge);
    assert_eq!(filer.calls.load(Ordering::SeqCst), 0);

    let query = SharedWithMeQuery { kinds: Vec::new(), after: Some(huge.into_bytes()), limit: 1 };
    let failure = client.call(TOKEN, query).await.unwrap_err();
    assert_eq!(failure.code, ErrorCode::TooLarge);
}
