//! Kills the process at every call that modifies the disk (a *change*) while a replica is created, prepared
//! for a fill (a copy from other servers), rewritten or removed.
//!
//! The process dies before its nth change. Earlier changes persist, and later ones never happen.

use std::ops::Deref;

use hay_simulated_disk::{Choices, CrashKind, Failure, SimulatedDisk};
use tokio::runtime::{Builder, Runtime};

use super::*;

/// The replica is created in `EPOCH`, sealed in this later epoch, and filled in `FILL_EPOCH`.
const SEAL_EPOCH: Epoch = Epoch(4);
const FILL_EPOCH: Epoch = Epoch(7);
/// How many of the disk calls that create a replica are made to fail, one per run.
const CREATION_CALLS: u64 = 20;

/// A store on a simulated disk, with all its work running on one thread.
struct Process<'a> {
    store: Store,
    disk: &'a SimulatedDisk,
    runtime: &'a Runtime,
}

impl<'a> Process<'a> {
    fn start(disk: &'a SimulatedDisk, runtime: &'a Runtime) -> Self {
        let config = StoreConfig { zero_ahead_bytes: 0, ..config(Path::new("/d")) };
        Self { store: try_open(config, disk.start()).unwrap(), disk, runtime }
    }

    fn assert_holds(&self, keys: std::ops::Range<u128>) {
        keys.for_each(|key| self.runtime.block_on(assert_holds(&self.store, SMALL, key, 100)));
    }

    /// Counts the files whose names contain `part`.
    fn count(&self, part: &str) -> usize {
        self.disk.image().paths().filter(|path| path.to_str().unwrap().contains(part)).count()
    }
}

impl Deref for Process<'_> {
    type Target = Store;

    fn deref(&self) -> &Store {
        &self.store
    }
}

fn members() -> Vec<NodeId> {
    (1..4).map(NodeId::from_random).collect()
}

fn create(store: &Process<'_>) -> Result<(), StoreError> {
    store.create_replica(SMALL, EPOCH, SizeClass::Small, &members())
}

fn begin_fill(store: &Process<'_>) -> Result<(), StoreError> {
    store.begin_fill(SMALL, FILL_EPOCH, SizeClass::Small, &members(), 0).map(drop)
}

/// Runs `setup` and then `work`, killing the process before each disk change of `work` in turn.
/// `check_restarted` gets the restarted store and whether `work` succeeded.
fn crash_at_every_change(
    setup: impl Fn(&Process<'_>),
    work: impl Fn(&Process<'_>) -> Result<(), StoreError>,
    check_restarted: impl Fn(&Process<'_>, bool, &str),
) {
    let runtime = Builder::new_current_thread().enable_time().build().unwrap();
    let _inside = runtime.enter();
    for change in 1.. {
        let disk = SimulatedDisk::new(Choices::first());
        let process = Process::start(&disk, &runtime);
        setup(&process);
        disk.schedule_crash(Some((change, CrashKind::Killed)));
        let has_succeeded = work(&process).is_ok();
        let is_alive = !disk.has_crashed();
        disk.crash(CrashKind::Killed);
        drop(process);
        let after = Process::start(&disk, &runtime);
        let when = format!("killed before change {change}");
        assert_eq!(after.broken().len(), 0, "{when}");
        check_restarted(&after, has_succeeded, &when);
        if is_alive {
            assert!(change > 3, "only {change} crash points");
            return;
        }
    }
}

/// A setup step: a creation that fails on one disk call, in a process that keeps running.
fn after_failed_attempt(calls_before: u64) -> impl Fn(&Process<'_>) {
    move |process| {
        process.disk.fail_after(calls_before, Failure::Io);
        assert!(create(process).is_err());
    }
}

#[test]
fn interrupted_creation_never_loses_the_members() {
    for failed_before in 0..CREATION_CALLS {
        crash_at_every_change(after_failed_attempt(failed_before), create, |store, has_succeeded, when| {
            let when = format!("{when}, after an attempt whose call {failed_before} failed");
            match store.state(SMALL) {
                None => assert!(!has_succeeded, "{when}: the created volume is missing"),
                Some(state) => {
                    assert_eq!((&state.members, state.epoch), (&members(), EPOCH), "{when}");
                    assert!(!state.filling && state.sealed.is_none(), "{when}");
                }
            }
            // The master repeats the command.
            create(store).unwrap();
            assert_eq!(store.state(SMALL).unwrap().members, members(), "{when}");
        });
    }
}

#[test]
fn interrupted_fill_creation_is_never_authoritative() {
    for failed_before in 0..CREATION_CALLS {
        crash_at_every_change(
            after_failed_attempt(failed_before),
            begin_fill,
            |store, has_succeeded, when| {
                let when = format!("{when}, after a creation whose call {failed_before} failed");
                if let Some(state) = store.state(SMALL) {
                    assert_eq!(state.members, members(), "{when}");
                    assert!(state.filling || state.epoch == EPOCH, "{when}: {state:?}");
                }
                assert!(!has_succeeded || store.state(SMALL).is_some_and(|state| state.filling), "{when}");
                begin_fill(store).unwrap();
                let state = store.state(SMALL).unwrap();
                assert!(
                    state.filling && state.epoch == FILL_EPOCH && state.members == members(),
                    "{when}: {state:?}"
                );
            },
        );
    }
}

/// A setup step: a replica with 20 needles and two members, optionally sealed.
fn with_a_replica(sealed: bool) -> impl Fn(&Process<'_>) {
    move |store| {
        store.create_replica(SMALL, EPOCH, SizeClass::Small, &members()[..2]).unwrap();
        let needles = (0..20).map(|key| needle(key, 100)).collect();
        let results = store.runtime.block_on(store.append(SMALL, needles));
        assert!(results.iter().all(Result::is_ok));
        if sealed {
            store.seal(SMALL, SEAL_EPOCH).unwrap();
            // Finish the seal's disk calls now, so that they are not counted as crash points.
            wait_until_truncated(store, SMALL);
        }
    }
}

#[test]
fn replica_never_looks_filled_early() {
    for sealed in [false, true] {
        crash_at_every_change(with_a_replica(sealed), begin_fill, |store, has_succeeded, when| {
            let state = store.state(SMALL).unwrap();
            let is_filled = state.sealed.is_some() && state.epoch >= FILL_EPOCH && !state.filling;
            assert!(!is_filled, "{when}: {state:?}");
            assert_eq!(state.filling, state.epoch == FILL_EPOCH, "{when}: {state:?}");
            let expected_members = if state.filling { members() } else { members()[..2].to_vec() };
            assert_eq!(state.members, expected_members, "{when}");
            assert!(!has_succeeded || state.filling, "{when}");
            store.assert_holds(0..20);
            begin_fill(store).unwrap();
            assert!(store.state(SMALL).unwrap().filling, "{when}");
        });
    }
}

/// A sealed replica that is read-only after a failed sync.
fn with_a_damaged_replica(store: &Process<'_>) {
    with_a_replica(true)(store);
    store.volume(SMALL).unwrap().fail("a sync failed");
}

/// Rebuilds the volume with all needles except one that no source has.
fn rebuild(store: &Process<'_>) -> Result<(), StoreError> {
    let Ok(FillStart::Rebuilding) = store.begin_fill(SMALL, FILL_EPOCH, SizeClass::Small, &members(), 0)
    else {
        return Err(StoreError::Closed(SMALL));
    };
    let missing = (0..19).filter(|key| !store.has(SMALL, NeedleKey(*key), Cookie(1)));
    let needles: Vec<_> = missing
        .map(|key| {
            NewNeedle::new(FILL_EPOCH, NeedleKey(key), Cookie(1), 2, vec![data(key, 100)], None).unwrap()
        })
        .collect();
    if !store.runtime.block_on(store.fill(SMALL, needles)).iter().all(Result::is_ok) {
        return Err(StoreError::Closed(SMALL));
    }
    store.finish_fill(SMALL, FILL_EPOCH, true)
}

#[test]
fn interrupted_rebuild_leaves_old_or_new_file() {
    crash_at_every_change(with_a_damaged_replica, rebuild, |store, has_succeeded, when| {
        let state = store.state(SMALL).unwrap();
        let is_new = state.read_only.is_none();
        assert!(is_new || !has_succeeded, "{when}");
        assert_eq!(
            (is_new, is_new, state.filling),
            (state.epoch == FILL_EPOCH, state.incomplete, false),
            "{when}"
        );
        store.assert_holds(0..19);
        assert_eq!((store.count(".anew."), store.count(".replaced-")), (0, usize::from(is_new)), "{when}");
        let reported = store.infos().remove(0).fill_problem;
        assert_eq!(reported.is_some_and(|reported| reported.contains(".replaced-")), is_new, "{when}");
        if is_new {
            assert_eq!(state.sealed, Some(end_of(store, SMALL)), "{when}");
        } else {
            store.assert_holds(19..20);
            rebuild(store).unwrap();
            assert_eq!(read_only(store, SMALL), None, "{when}");
        }
    });
}

/// A sealed replica with half of its needles deleted.
fn with_garbage(store: &Process<'_>) {
    with_a_replica(true)(store);
    assert_eq!(store.delete(SMALL, (0..10).map(|key| (NeedleKey(key), Cookie(1))).collect()).unwrap(), 10);
}

#[test]
fn interrupted_compaction_leaves_old_or_new_file() {
    let work = |store: &Process<'_>| match compact(store, SMALL) {
        Ok(_) => Ok(()),
        Err(_) => Err(StoreError::Closed(SMALL)),
    };
    for incomplete in [false, true] {
        let setup = |store: &Process<'_>| {
            with_garbage(store);
            if incomplete {
                store.volume(SMALL).unwrap().mark_incomplete().unwrap();
            }
        };
        crash_at_every_change(setup, work, |store, has_succeeded, when| {
            let state = store.state(SMALL).unwrap();
            let expected = (SEAL_EPOCH, false, None, incomplete);
            assert_eq!(
                (state.epoch, state.filling, state.read_only.as_ref(), state.incomplete),
                expected,
                "{when}"
            );
            let end = Some(end_of(store, SMALL));
            assert_eq!((&state.members[..], state.sealed), (&members()[..2], end), "{when}");
            let info = store.infos().remove(0);
            assert!(!has_succeeded || info.garbage_bytes == 0, "{when}");
            assert_eq!(info.needles, 10, "{when}");
            store.assert_holds(10..20);
            // The old file is not kept after a compaction, even if the volume was incomplete.
            assert_eq!((store.count(".anew."), store.count(".replaced-")), (0, 0), "{when}");
            compact(store, SMALL).unwrap();
            assert_eq!(store.infos()[0].garbage_bytes, 0, "{when}");
        });
    }
}

#[test]
fn interrupted_removal_is_atomic() {
    let remove = |store: &Process<'_>| match store.remove_empty_volume(SMALL)? {
        true => Ok(()),
        // Truncating or syncing the file failed, so it no longer counts as empty.
        false => Err(StoreError::Closed(SMALL)),
    };
    crash_at_every_change(
        |store| create(store).unwrap(),
        remove,
        |store, has_succeeded, when| {
            if let Some(state) = store.state(SMALL) {
                assert!(!has_succeeded && state.members == members(), "{when}: {state:?}");
            }
            // The master repeats the command.
            store.remove_empty_volume(SMALL).unwrap();
            assert!(store.state(SMALL).is_none(), "{when}");
            assert_eq!(store.count("7.vol"), 0, "{when}");
        },
    );
}
