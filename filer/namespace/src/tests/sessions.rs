//! Tests of at-most-once commands, and of expiry by log time.
//!
//! Test content `n` has 100 + `n` bytes. `TOKEN` is the administrator's token.
//!
//! `with_copy(content, copy_id)` is a content with a newly uploaded copy. `without_copy(content)` names a
//! content by its hash only. The flag of `delete` means recursive.

use super::*;

#[test]
fn repeated_command_applies_once() {
    let mut world = World::new();
    let first = world.command(Action::PutFile(put("a", with_copy(1, 100))));
    let answer = world.send(&first).unwrap();
    let remove = world.command(delete("a", false));
    world.send(&remove).unwrap();
    // A delayed duplicate of the put must not resurrect the file.
    assert_eq!(world.send(&first), Ok(answer));
    assert_eq!(world.resolve("a", ChunkRange::default()), Err(ErrorCode::NotFound));
    assert_eq!(world.send(&remove), Ok(Answer::Deleted { removed: 1, more: false }));
    // A different command with a used sequence number is refused.
    let other = ClientCommand { action: delete("b", false), ..first.clone() };
    assert_eq!(world.send(&other), Err(ErrorCode::InvalidArgument));
    assert_eq!(world.send(&ClientCommand { sequence: 0, ..first }), Err(ErrorCode::InvalidArgument));
}

#[test]
fn refused_command_frees_its_sequence() {
    let mut world = World::new();
    let rows_before = dump(&world.rows);
    let refused = world.command(Action::PutFile(put("x/y/a", without_copy(1))));
    assert_eq!(world.send(&refused), Err(ErrorCode::CopyGone));
    assert_eq!(dump(&world.rows), rows_before);
    let with_new_copy = ClientCommand { action: Action::PutFile(put("x/y/a", with_copy(1, 100))), ..refused };
    assert!(world.send(&with_new_copy).is_ok());
}

#[test]
fn commands_below_the_window_are_refused() {
    let mut world = World::new();
    let mut put_with_sequence = |sequence, path: &str| {
        let action = Action::PutFile(put(path, NewContent::Empty));
        let command = ClientCommand { token: TOKEN, session: world.session, sequence, action };
        world.send(&command).map(|_| ())
    };
    assert_eq!(put_with_sequence(1, "a"), Ok(()));
    assert_eq!(put_with_sequence(SESSION_WINDOW, "b"), Ok(()));
    assert_eq!(put_with_sequence(1, "a"), Ok(()), "the reply is still stored");
    assert_eq!(put_with_sequence(SESSION_WINDOW + 1, "c"), Ok(()));
    assert_eq!(put_with_sequence(1, "a"), Err(ErrorCode::SequencePassed));
    assert_eq!(put_with_sequence(2, "d"), Ok(()), "late but in the window");
    assert_eq!(put_with_sequence(10 * SESSION_WINDOW, "e"), Ok(()));
    for passed in [1, 2, SESSION_WINDOW, SESSION_WINDOW + 1, 9 * SESSION_WINDOW] {
        assert_eq!(put_with_sequence(passed, "f"), Err(ErrorCode::SequencePassed), "{passed}");
    }
    assert_eq!(put_with_sequence(9 * SESSION_WINDOW + 1, "g"), Ok(()));
    let answers = rows_of::<Answer>(&dump(&world.rows), keys::Family::Answer);
    assert_eq!(answers.len(), 2, "replies below the window are removed");
}

#[test]
fn sessions_expire_by_log_time() {
    let mut world = World::new();
    for file_number in 0..3000 {
        let command = world.command(Action::PutFile(put(&format!("{file_number}"), NewContent::Empty)));
        world.send(&command).unwrap();
    }
    world.advance(SESSION_TTL.as_millis() as u64 - 1);
    assert!(world.put("still", NewContent::Empty).is_ok());
    world.advance(1);
    assert_eq!(world.put("over", NewContent::Empty), Err(ErrorCode::SessionExpired));
    let mut rounds = 0;
    while let Reply::Progress { more: true, .. } = world.op(Op::Expire) {
        rounds += 1;
        check_invariants(&world.rows);
    }
    assert!(rounds >= 2, "bounded by EXPIRE_BATCH_MAX");
    assert_eq!(world.counters().sessions, 0);
    assert!(rows_of::<Answer>(&dump(&world.rows), keys::Family::Answer).is_empty());
    assert_eq!(world.put("unknown", NewContent::Empty), Err(ErrorCode::SessionExpired));
}

fn open_sessions(world: &mut World, first_id: u128, count: u128) -> Result<(), ErrorCode> {
    let sessions = (first_id..first_id + count).map(SessionId::from_random).collect();
    match world.op(Op::OpenSessions { sessions }) {
        Reply::Sessions(result) => result.map(|_| ()).map_err(|failure| failure.code),
        other => panic!("{other:?}"),
    }
}

fn use_session(world: &mut World, session_number: u128) -> Result<Answer, ErrorCode> {
    let mut command = world.command(Action::PutFile(put("a", NewContent::Empty)));
    command.session = SessionId::from_random(session_number);
    world.send(&command)
}

/// A world with the maximum number of sessions. Their ids start at 1000, and they are opened in groups one
/// second apart. The world's own session is used last.
fn full_world() -> World {
    let mut world = World::new();
    for index in 0..u128::from(SESSIONS_MAX) - 1 {
        if index % 16 == 0 {
            world.wall_ms += 1000;
            world.op(Op::Tick);
        }
        open_sessions(&mut world, 1000 + index, 1).unwrap();
    }
    world.put("own", NewContent::Empty).unwrap();
    assert_eq!(world.counters().sessions, SESSIONS_MAX);
    world
}

#[test]
fn session_limit_evicts_least_recently_used() {
    let mut world = World::new();
    assert_eq!(open_sessions(&mut world, 1, 0), Err(ErrorCode::InvalidArgument));
    assert_eq!(
        open_sessions(&mut world, 1, u128::from(SESSIONS_PER_GRANT_MAX) + 1),
        Err(ErrorCode::InvalidArgument)
    );
    let mut world = full_world();
    use_session(&mut world, 1001).unwrap();
    // A restarted gateway's sessions replace abandoned ones.
    open_sessions(&mut world, 10_000, 16).unwrap();
    check_invariants(&world.rows);
    assert_eq!(use_session(&mut world, 1000), Err(ErrorCode::SessionExpired), "never used, and the oldest");
    assert_eq!(use_session(&mut world, 1016), Err(ErrorCode::SessionExpired));
    for surviving in [1001, 1017, 10_000, 10_015] {
        assert!(use_session(&mut world, surviving).is_ok(), "{surviving}");
    }
    assert!(world.put("still", NewContent::Empty).is_ok());
    // Evicted sessions are removed by the next expiry. Reopening the same sessions evicts none.
    open_sessions(&mut world, 10_000, 16).unwrap();
    assert_eq!(world.counters().sessions, SESSIONS_MAX + 16);
    world.op(Op::Expire);
    assert_eq!(world.counters().sessions, SESSIONS_MAX);
}

#[test]
fn active_session_is_never_evicted() {
    let mut world = full_world();
    for index in 0..u128::from(SESSIONS_MAX) - 1 {
        use_session(&mut world, 1000 + index).unwrap();
    }
    assert_eq!(open_sessions(&mut world, 10_000, 1), Err(ErrorCode::Overloaded));
    // All but one have been idle for long.
    world.advance(SESSION_IDLE_MIN.as_millis() as u64 - 1);
    assert_eq!(open_sessions(&mut world, 10_000, 1), Err(ErrorCode::Overloaded));
    use_session(&mut world, 1000).unwrap();
    world.advance(1);
    open_sessions(&mut world, 10_000, 1).unwrap();
    assert!(use_session(&mut world, 1000).is_ok());
    // Sessions opened by the same command do not evict each other.
    let mut world = full_world();
    for index in 8..u128::from(SESSIONS_MAX) - 1 {
        use_session(&mut world, 1000 + index).unwrap();
    }
    let rows_before = dump(&world.rows);
    assert_eq!(open_sessions(&mut world, 10_000, 9), Err(ErrorCode::Overloaded));
    assert_eq!(dump(&world.rows), rows_before, "a request for sessions is refused atomically");
    open_sessions(&mut world, 10_000, 8).unwrap();
}

#[test]
fn idempotency_key_applies_once_until_expiry() {
    let mut world = World::new();
    let key = |fingerprint| Some(Idempotency { key: "k-1".into(), fingerprint: [fingerprint; 32] });
    let request = |fingerprint| PutFile { idempotency: key(fingerprint), ..put("a", with_copy(1, 100)) };
    let first_answer = world.act(Action::PutFile(request(1))).unwrap();
    world.act(delete("a", false)).unwrap();
    assert_eq!(
        world.act(Action::PutFile(request(1))),
        Ok(first_answer),
        "another sequence, the same request"
    );
    let checked = query::check_put(&world.rows, &TOKEN, &request(1), None, None).unwrap();
    assert_eq!(checked.stored_answer, Some(first_answer));
    assert_eq!(world.act(Action::PutFile(request(2))), Err(ErrorCode::IdempotencyConflict));
    let remove = Action::Delete(Delete {
        path: "a".into(),
        condition: Condition::default(),
        recursive: false,
        idempotency: key(1),
    });
    assert_eq!(world.act(remove), Err(ErrorCode::InvalidArgument), "a put's reply does not match a delete");
    world.advance(IDEMPOTENCY_KEY_TTL.as_millis() as u64);
    assert!(matches!(world.act(Action::PutFile(request(2))), Ok(Answer::Put { created: true, .. })));
    world.advance(IDEMPOTENCY_KEY_TTL.as_millis() as u64);
    world.op(Op::Expire);
    check_invariants(&world.rows);
    assert!(rows_of::<IdempotencyRow>(&dump(&world.rows), keys::Family::Idempotency).is_empty());
}

#[test]
fn log_time_is_monotonic_with_bounded_steps() {
    let mut world = World::new();
    let step = LOG_TIME_JUMP_MAX.as_millis() as u64;
    let mut tick = |wall_ms| match world.rows.apply(&[Proposal { wall_ms, op: Op::Tick }]).remove(0) {
        Reply::Ticked { log_ms, behind_ms } => (log_ms - START_MS, behind_ms),
        other => panic!("{other:?}"),
    };
    assert_eq!(tick(START_MS + 10), (10, 0));
    assert_eq!(tick(START_MS - 5000), (10, 0));
    assert_eq!(tick(START_MS + 10 + step), (10 + step, 0));
    assert_eq!(tick(START_MS + 10 + 4 * step), (10 + 2 * step, 2 * step));
    assert_eq!(tick(START_MS + 10 + 4 * step), (10 + 3 * step, step));
    assert_eq!(tick(START_MS + 10 + 4 * step), (10 + 4 * step, 0));
}

/// The leader's clock jumps two hours ahead and is then corrected. Nothing expires early, and commands keep
/// working.
#[test]
fn clock_jump_expires_nothing() {
    let mut world = World::new();
    let key = Some(Idempotency { key: "k".into(), fingerprint: [1; 32] });
    let request = PutFile { idempotency: key, ..put("a", with_copy(1, 100)) };
    let first_answer = world.act(Action::PutFile(request.clone())).unwrap();
    let correct_ms = world.wall_ms;
    for wall_ms in [correct_ms + 2 * 3_600_000, correct_ms + 2 * 3_600_000 + 10_000, correct_ms + 20_000] {
        world.wall_ms = wall_ms;
        let Reply::Ticked { log_ms, .. } = world.op(Op::Tick) else { panic!("no tick") };
        assert!(
            log_ms - correct_ms <= 3 * LOG_TIME_JUMP_MAX.as_millis() as u64,
            "log time advances in bounded steps"
        );
        world.op(Op::Expire);
        world.op(Op::MarkGarbage { grace_ms: GC_GRACE.as_millis() as u64, max: 10 });
        assert_eq!(
            world.act(Action::PutFile(request.clone())),
            Ok(first_answer),
            "the idempotency key has not expired"
        );
        assert_eq!((world.counters().sessions, world.counters().copies), (1, 1));
    }
    assert!(world.put("b", with_copy(2, 101)).is_ok());
}

/// After downtime, log time runs faster than the clock until it has caught up.
#[test]
fn lifetimes_hold_while_log_time_catches_up() {
    let mut world = World::new();
    world.wall_ms += 10 * 3_600_000;
    let key = Some(Idempotency { key: "k".into(), fingerprint: [1; 32] });
    let request = PutFile { idempotency: key, ..put("a", with_copy(1, 100)) };
    let first_answer = world.act(Action::PutFile(request.clone())).unwrap();
    let manifest = ManifestId::from_random(5);
    let chunks = vec![ChunkRef { chunk: chunk(2), new_copy: Some(copy(101)) }];
    let add = AddReferences { manifest, first_number: 0, first_offset: 0, chunks };
    world.act(Action::AddReferences(add)).unwrap();
    open_sessions(&mut world, 1000, 1).unwrap();
    let advance_seconds = |world: &mut World, seconds: u64| {
        for _ in 0..seconds / 10 {
            world.wall_ms += 10_000;
            world.op(Op::Tick);
            world.op(Op::Expire);
        }
    };
    advance_seconds(&mut world, IDEMPOTENCY_KEY_TTL.as_secs() - 10);
    assert_eq!(
        world.act(Action::PutFile(request.clone())),
        Ok(first_answer),
        "the idempotency key has not expired"
    );
    advance_seconds(&mut world, 23 * 3600);
    assert_eq!(world.counters().manifests_unpublished, 1);
    assert!(use_session(&mut world, 1000).is_ok());
    // By now log time has caught up, and everything expires on schedule.
    advance_seconds(&mut world, 3600 + 10);
    assert_eq!((world.counters().manifests_unpublished, world.counters().sessions), (0, 0));
    // A clock that is briefly wrong by years does not extend lifetimes by years.
    let mut world = World::new();
    world.wall_ms += 20 * 365 * 24 * 3_600_000;
    open_sessions(&mut world, 1000, 1).unwrap();
    world.wall_ms = START_MS;
    world.advance((SESSION_TTL + LOG_TIME_LEAD_MAX).as_millis() as u64);
    world.op(Op::Expire);
    assert_eq!(world.counters().sessions, 0);
}

#[test]
fn retried_begin_gets_stored_answer() {
    let mut world = World::new();
    world.put("a", with_copy(1, 100)).unwrap();
    let request = PutFile {
        condition: Condition { if_none_match_any: true, ..Condition::default() },
        ..put("b", without_copy(1))
    };
    let known_content = Some(&request.content);
    let command = world.command(Action::PutFile(request.clone()));
    let command_id = Some((command.session, command.sequence));
    let first_check = query::check_put(&world.rows, &TOKEN, &request, known_content, command_id).unwrap();
    assert_eq!((first_check.stored_answer, first_check.needs_no_upload), (None, true));
    let answer = world.send(&command).unwrap();
    // The precondition now fails because of this put's own effect.
    let second_check = query::check_put(&world.rows, &TOKEN, &request, known_content, command_id).unwrap();
    assert_eq!(second_check.stored_answer, Some(answer));
    let refusal_code = |session, sequence| match query::check_put(
        &world.rows,
        &TOKEN,
        &request,
        known_content,
        Some((session, sequence)),
    ) {
        Err(Refusal::Failure(failure)) => failure.code,
        other => panic!("{other:?}"),
    };
    assert_eq!(refusal_code(command.session, command.sequence + 1), ErrorCode::PreconditionFailed);
    assert_eq!(refusal_code(SessionId::from_random(77), 1), ErrorCode::PreconditionFailed);
    let remove = world.command(delete("a", false));
    world.send(&remove).unwrap();
    let refusal_code = |sequence| match query::check_put(
        &world.rows,
        &TOKEN,
        &request,
        known_content,
        Some((command.session, sequence)),
    ) {
        Err(Refusal::Failure(failure)) => failure.code,
        other => panic!("{other:?}"),
    };
    assert_eq!(refusal_code(remove.sequence), ErrorCode::InvalidArgument);
}
