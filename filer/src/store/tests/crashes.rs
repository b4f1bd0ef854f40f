//! Tests crashes between the steps of snapshotting and log purging, and checks that breaking each ordering
//! rule is detected.
//!
//! Fault model: a crash keeps only what the engine had flushed, by itself or on request. The log and
//! published snapshots stay intact. At the next start, a state that is older than the snapshot installs it
//! and replays the rest of the log, as the consensus crate does.

use super::*;

/// Deliberate violations of the ordering rules.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    /// The applied position is written before the commands' changes instead of atomically with them.
    NotAtomic,
    /// A snapshot is labelled with a command that was applied after it was copied.
    LabelledTooEarly,
    /// The log is purged up to the applied position instead of the snapshot.
    PurgedTooFar,
    /// The database is copied without a flush.
    Unsynced,
}

const FAULTS: [Fault; 4] = [Fault::NotAtomic, Fault::LabelledTooEarly, Fault::PurgedTooFar, Fault::Unsynced];

/// A member's durable state apart from the database.
#[derive(Clone, Default)]
struct DurableState {
    log: Vec<bytes::Bytes>,
    purged: usize,
    snapshot: Option<(usize, PathBuf)>,
}

/// A member that crashes after a given number of steps.
struct CrashingMember {
    engine: TestStore,
    durable: DurableState,
    steps_left: usize,
    crash_image: Option<(PathBuf, DurableState)>,
}

impl CrashingMember {
    fn step(&mut self) {
        if self.steps_left == 0 && self.crash_image.is_none() {
            let crash_image = self.engine.dir.with_extension("crashed");
            crash_copy(&self.engine.dir, &crash_image);
            self.crash_image = Some((crash_image, self.durable.clone()));
        }
        self.steps_left = self.steps_left.saturating_sub(1);
    }

    fn apply(&mut self, batch: &[Proposal], fault: Option<Fault>) {
        let from = self.engine.log.len();
        self.engine.log.extend(batch.iter().map(encode));
        self.durable.log = self.engine.log.clone();
        if fault == Some(Fault::NotAtomic) {
            let db = self.engine.shared().db();
            let applied = position(self.engine.log.len()).to_vec();
            db.write(&Changes::from([(keys::applied(), Some(applied))])).unwrap();
            db.flush().unwrap();
            self.step();
        }
        self.engine.apply_log(from);
        if fault == Some(Fault::PurgedTooFar) {
            self.durable.purged = from;
        }
        self.step();
    }

    /// Copies the state for a snapshot.
    fn copy(&mut self, fault: Option<Fault>) -> (usize, PathBuf) {
        let to = self.engine.dir.with_extension(format!("snapshot-{}", self.engine.log.len()));
        if fault == Some(Fault::Unsynced) {
            crash_copy(&self.engine.dir.join("state-1"), &to.join(layout::snapshot_subdir(self.engine.mode)));
        } else {
            self.engine.shared().db().flush().unwrap();
            self.step();
            std::fs::create_dir(&to).unwrap();
            self.engine.machine().snapshot(&to).unwrap();
        }
        self.step();
        (self.engine.log.len(), to)
    }

    fn publish(&mut self, snapshot: (usize, PathBuf)) {
        let label = snapshot.0;
        self.durable.snapshot = Some(snapshot);
        self.step();
        self.durable.purged = label.saturating_sub(5);
        self.step();
    }
}

/// Recovers as the next start would.
fn recovered(mode: PathIndexMode, dir: &Path, durable: DurableState) -> Result<TestStore, String> {
    let mut engine = TestStore::open_in(mode, dir);
    if engine.machine().check().is_err() {
        engine.machine().quarantine().map_err(|error| error.to_string())?;
    }
    let mut applied = engine.applied();
    if let Some((label, path)) = durable.snapshot.filter(|(label, _)| *label > applied) {
        engine.machine().install(&path, position(label)).map_err(|error| error.to_string())?;
        applied = label;
    }
    if applied < durable.purged {
        return Err(format!("the log begins after {}, the state ends at {applied}", durable.purged));
    }
    engine.log = durable.log;
    engine.apply_log(applied);
    Ok(engine)
}

/// Crashes after `steps` steps and verifies the recovery. Returns `None` if the run has fewer steps.
fn interrupt(mode: PathIndexMode, fault: Option<Fault>, steps: usize) -> Option<Result<(), String>> {
    let dir = tempfile::tempdir().unwrap();
    let all = commands(240);
    let engine = TestStore::open_in(mode, &dir.path().join("filer"));
    let mut member =
        CrashingMember { engine, durable: DurableState::default(), steps_left: steps, crash_image: None };
    for (round, batch) in all.chunks(30).enumerate() {
        let early = (round % 3 == 2 && fault == Some(Fault::LabelledTooEarly)).then(|| member.copy(fault));
        member.apply(batch, fault);
        match early {
            Some((_, path)) => member.publish((member.engine.log.len(), path)),
            None if round % 3 == 2 => {
                let snapshot = member.copy(fault);
                member.publish(snapshot);
            }
            None => {}
        }
    }
    let (crash_image, durable) = member.crash_image.take()?;
    let logged = durable.log.len();
    Some(recovered(mode, &crash_image, durable).and_then(|mut engine| {
        engine.apply(&all[logged..]);
        let mut expected = MemoryRows::new();
        Engine::apply(&mut expected, &all);
        if dump(&engine) == dump(&expected) { Ok(()) } else { Err("the recovered rows differ".to_owned()) }
    }))
}

#[test]
fn crash_between_any_two_steps_loses_nothing() {
    for mode in PathIndexMode::ALL {
        let steps = (0..).map_while(|steps| interrupt(mode, None, steps));
        let results: Vec<_> = steps.inspect(|result| assert_eq!(*result, Ok(()), "{mode}")).collect();
        assert!(results.len() >= 16, "{}", results.len());
    }
}

#[test]
fn each_ordering_violation_is_detected() {
    for (mode, fault) in PathIndexMode::ALL.into_iter().flat_map(|mode| FAULTS.map(|fault| (mode, fault))) {
        let found =
            (0..).map_while(|steps| interrupt(mode, Some(fault), steps)).any(|result| result.is_err());
        assert!(found, "{fault:?} in {mode}");
    }
}

#[test]
fn corrupt_database_is_rebuilt() {
    for mode in PathIndexMode::ALL {
        let first = if mode == PathIndexMode::Memory { "rows" } else { "CURRENT" };
        check_rebuild(mode, |database| {
            // Unlink the file first, because the snapshot has a hard link to it.
            std::fs::remove_file(database.join(first)).unwrap();
            std::fs::write(database.join(first), "nonsense").unwrap();
        });
    }
}

/// An engine would silently create an empty database in its place.
#[test]
fn missing_database_is_rebuilt() {
    for mode in PathIndexMode::ALL {
        check_rebuild(mode, |database| std::fs::remove_dir_all(database).unwrap());
    }
}

fn check_rebuild(mode: PathIndexMode, damage: impl FnOnce(&Path)) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("filer");
    let mut engine = TestStore::open_in(mode, &path);
    let all = commands(100);
    engine.apply(&all[..60]);
    let snapshot = dir.path().join("snapshot");
    std::fs::create_dir(&snapshot).unwrap();
    engine.machine().snapshot(&snapshot).unwrap();
    engine.apply(&all[60..]);
    let (all_rows, log) = (dump(&engine), engine.log.clone());
    drop(engine);
    damage(&path.join("state-1"));
    let has_files = path.join("state-1").exists();
    assert!(open_store(mode, &path).is_err(), "{mode}: a rebuild needs a log");
    std::fs::create_dir(path.join("raft")).unwrap();
    let durable = DurableState { log, purged: 55, snapshot: Some((60, snapshot)) };
    let rebuilt = recovered(mode, &path, durable).unwrap();
    assert_eq!(dump(&rebuilt), all_rows, "{mode}");
    drop(rebuilt);
    assert_eq!(
        path.join("unused-state-1-0").exists(),
        has_files,
        "{mode}: the corrupt database is quarantined"
    );
    assert!(TestStore::open_in(mode, &path).applied() > 0);
}
