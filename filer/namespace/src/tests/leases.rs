//! Tests of locks, handles and settled writes. Each starts with the file `f` of 101 bytes.

use std::time::Duration;

use hay_metadata::leases::{LeaseAnswer, LeaseOp, LockRange, SetLocks, WriteOptions, WrittenFile};
use hay_metadata::undo::{Source, UndoOp};

use super::*;
use crate::model::multi_tenant::{MultiTenant, tenant_id};
use crate::schema::keys::Family;

const RANGE: LockRange = LockRange { first: 0, last: 9, is_exclusive: true };
const DONE: Result<LeaseAnswer, ErrorCode> = Ok(LeaseAnswer::Done);
const CONFLICT: Result<LeaseAnswer, ErrorCode> = Ok(LeaseAnswer::Conflict(RANGE));

pub(super) fn edit() -> WriteOptions {
    WriteOptions { is_edit: true, ..WriteOptions::default() }
}

/// Like [`World::act`], with write options.
pub(super) fn act_with(
    world: &mut World,
    options: WriteOptions,
    action: Action,
) -> Result<Answer, ErrorCode> {
    let op = Box::new(Op::Client(world.command(action)));
    let reply = world.op(Op::WithOptions { options, suggested_type: Some("text/suggested".into()), op });
    check_invariants(&world.rows);
    let Reply::Client(result) = reply else { panic!("wrong reply") };
    result.map_err(|failure| failure.code)
}

fn with_file() -> World {
    let mut world = World::new();
    world.op(Op::ActivateVersion { version: STATE_VERSION });
    world.put("f", with_copy(1, 100)).unwrap();
    world
}

fn file_id() -> EntryId {
    put("f", NewContent::Empty).entry_id
}

/// Lets time pass, runs the background jobs, and replaces the session, which may have expired.
fn wait(world: &mut World, time: Duration) {
    world.advance(time.as_millis() as u64);
    world.op(Op::Expire);
    // A set is first discarded, and then released.
    for _ in 0..2 {
        for (tenant, tasks) in crate::undo::due_tasks(&world.rows, true).unwrap() {
            world.op(Op::SweepSaved { tenant, tasks, entries: 100 });
        }
    }
    world.session = SessionId::from_random(u128::from(world.wall_ms));
    world.sequence = 0;
    world.op(Op::OpenSessions { sessions: vec![world.session] });
}

fn lease(world: &mut World, op: LeaseOp) -> Result<LeaseAnswer, ErrorCode> {
    let Answer::Lease(answer) = world.act(Action::Lease(op))? else { panic!("wrong answer") };
    Ok(answer)
}

fn locks(holder: u64, sequence: u64) -> SetLocks {
    SetLocks {
        path: "f".into(),
        entry: file_id(),
        holder,
        sequence,
        ranges: vec![RANGE],
        is_removed: false,
        is_dry_run: false,
    }
}

fn lock(world: &mut World, request: SetLocks) -> Result<LeaseAnswer, ErrorCode> {
    lease(world, LeaseOp::SetLocks(request))
}

fn hold(path: &str, holder: u64) -> LeaseOp {
    LeaseOp::Hold { path: path.into(), holder, if_match: None }
}

fn address() -> String {
    Source::Handle(1).address("f")
}

fn held_size(world: &World) -> Result<u64, ErrorCode> {
    world.resolve(&address(), ChunkRange::default()).map(|resolved| resolved.1)
}

fn used_bytes(world: &World) -> u64 {
    crate::contents::quota::usage(&world.rows, tenant()).unwrap().logical_bytes
}

fn lease_count(world: &World) -> usize {
    check_invariants(&world.rows);
    world.rows.range(keys::all(Family::Lease)).count()
}

#[test]
fn expired_lock_lasts_until_a_takeover_fences_its_writes() {
    let mut world = with_file();
    let options = WriteOptions { lease: Some((file_id(), 1)), ..edit() };
    let write = Action::PutFile(put("f", without_copy(1)));
    assert_eq!(lock(&mut world, locks(1, 0)), DONE);
    wait(&mut world, LOCK_TTL);
    assert_eq!(lock(&mut world, locks(1, 1)), DONE);
    assert_eq!(lock(&mut world, locks(2, 0)), CONFLICT);
    wait(&mut world, LOCK_TTL);
    assert_eq!(lock(&mut world, SetLocks { is_dry_run: true, ..locks(2, 0) }), DONE);
    act_with(&mut world, options, write.clone()).unwrap();
    assert_eq!(lock(&mut world, locks(2, 0)), DONE);
    assert_eq!(act_with(&mut world, options, write), Err(ErrorCode::PreconditionFailed));
    assert_eq!(lock(&mut world, locks(1, 2)), Err(ErrorCode::PreconditionFailed));
    wait(&mut world, LOCK_KEPT + LOCK_TTL);
    assert_eq!(lease_count(&world), 0);
}

#[test]
fn delayed_lock_request_undoes_nothing() {
    let mut world = with_file();
    let release = |sequence| SetLocks { ranges: Vec::new(), ..locks(1, sequence) };
    for sequence in [0, 2, 2] {
        assert_eq!(lock(&mut world, locks(1, sequence)), DONE);
    }
    assert_eq!(lock(&mut world, release(1)), Err(ErrorCode::InvalidArgument));
    assert_eq!(lock(&mut world, release(3)), DONE);
    assert_eq!(lock(&mut world, locks(1, 2)), Err(ErrorCode::PreconditionFailed));
    assert_eq!(lease_count(&world), 0);
}

#[test]
fn removed_file_keeps_its_locks_but_a_false_claim_yields() {
    let mut world = with_file();
    let removed = SetLocks { path: "other".into(), is_removed: true, ..locks(2, 0) };
    assert_eq!(lock(&mut world, removed.clone()), DONE);
    assert_eq!(lock(&mut world, locks(1, 0)), DONE);
    world.act(delete("f", false)).unwrap();
    assert_eq!(lock(&mut world, locks(1, 1)), DONE);
    assert_eq!(lock(&mut world, locks(2, 0)), Err(ErrorCode::NotFound));
    assert_eq!(lock(&mut world, removed), CONFLICT);
}

#[test]
fn held_file_counts_once_until_its_last_holder_closes() {
    let mut world = with_file();
    for holder in [1, 2] {
        lease(&mut world, hold("f", holder)).unwrap();
    }
    assert_eq!(used_bytes(&world), 101);
    world.act(delete("f", false)).unwrap();
    for holder in [1, 2] {
        lease(&mut world, hold(&address(), holder)).unwrap();
        assert_eq!((held_size(&world), used_bytes(&world)), (Ok(101), 101));
        assert_eq!(lease(&mut world, LeaseOp::CloseHandle { id: 1, holder }), DONE);
    }
    wait(&mut world, Duration::from_secs(1));
    assert_eq!((used_bytes(&world), world.counters().references, lease_count(&world)), (0, 0, 0));
}

#[test]
fn handle_expires_without_renewal() {
    let mut world = with_file();
    lease(&mut world, hold("f", 1)).unwrap();
    world.put("f", NewContent::Empty).unwrap();
    wait(&mut world, HANDLE_TTL / 2);
    assert_eq!(held_size(&world), Ok(101));
    wait(&mut world, HANDLE_TTL);
    assert_eq!(held_size(&world), Err(ErrorCode::NotFound));
    assert_eq!((world.counters().references, lease_count(&world)), (0, 0));
}

#[test]
fn handle_on_a_removed_file_is_renewed_for_one_day() {
    let mut world = with_file();
    lease(&mut world, hold("f", 1)).unwrap();
    world.act(delete("f", false)).unwrap();
    let end_ms = world.wall_ms + HANDLE_DISPLACED_MAX.as_millis() as u64;
    while world.wall_ms < end_ms {
        lease(&mut world, hold(&address(), 1)).unwrap();
        wait(&mut world, HANDLE_TTL * 4 / 5);
    }
    assert_eq!(lease(&mut world, hold(&address(), 1)), Err(ErrorCode::NotFound));
    wait(&mut world, HANDLE_TTL);
    assert_eq!((used_bytes(&world), world.counters().references), (0, 0));
}

#[test]
fn deleted_tenant_leaves_no_handles() {
    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open(&mut rows, 1);
    driver.put(1, "f", with_copy(1, 100));
    driver.act(1, Action::Lease(hold("f", 1))).unwrap();
    driver.administer(Change::DeleteTenant { tenant: tenant_id(1) }).unwrap();
    driver.sweep();
    assert_eq!(driver.counters().references, 0);
    for _ in 0..=HANDLE_TTL.as_secs() {
        driver.wall_ms += 1_000;
        driver.op(Op::Tick);
        driver.op(Op::Expire);
    }
    let later_rows = rows.range(keys::all(Family::SavedState).start..);
    assert_eq!(later_rows.filter(|(key, _)| key[0] != Family::RemovedTenant as u8).count(), 0);
}

#[test]
fn emptying_the_trash_ends_more_than_a_batch_of_handles() {
    let mut world = with_file();
    lease(&mut world, hold("f", 1)).unwrap();
    for number in 0..=DELETE_BATCH_MAX {
        let path = format!("removed-{number}");
        for action in [
            Action::PutFile(put(&path, without_copy(1))),
            Action::Lease(hold(&path, 1)),
            delete(&path, false),
        ] {
            let command = world.command(action);
            world.send(&command).unwrap();
        }
    }
    let mut resume = None;
    for has_more in [true, false] {
        let action = crate::model::undo_suite::step(
            UndoOp::EmptyTrash { item: None, prefix: String::new() },
            resume,
            0,
        );
        let Ok(Answer::Undo(progress)) = world.act(action) else { panic!("wrong answer") };
        resume = progress.resume;
        assert_eq!(resume.is_some(), has_more);
    }
    assert_eq!(world.rows.range(keys::all(Family::SavedSet)).count(), 1);
    assert_eq!(held_size(&world), Ok(101));
}

#[test]
fn settle_knows_an_edit_for_seven_days_and_stops_a_delayed_one() {
    let mut world = with_file();
    let settle = |key: &str| LeaseOp::Settle { path: "f".into(), key: key.into() };
    let write = |key: &str| {
        let idempotency = Some(Idempotency { key: key.into(), fingerprint: [1; 32] });
        Action::PutFile(PutFile { idempotency, ..put("f", without_copy(1)) })
    };
    act_with(&mut world, edit(), write("applied")).unwrap();
    assert_eq!(lease(&mut world, settle("delayed")), DONE);
    wait(&mut world, Duration::from_secs(7 * 24 * 3600 - 1));
    assert_eq!(act_with(&mut world, edit(), write("delayed")), Err(ErrorCode::IdempotencyConflict));
    let file = WrittenFile { id: file_id(), etag: chunk(1).hash, size: 101 };
    assert_eq!(lease(&mut world, settle("applied")), Ok(LeaseAnswer::Applied(Some(file))));
    wait(&mut world, Duration::from_secs(2));
    assert_eq!(world.rows.range(keys::all(Family::Idempotency)).count(), 0);
}
