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
    NotAtOnce,
    /// A snapshot is labelled with a command that was applied after it was copied.
    LabelledTooEarly,
    /// The log is purged up to the applied position instead of the snapshot.
    PurgedTooFar,
    /// The database is copied without a flush.
    Unsynced,
}

const FAULTS: [Fault; 4] = [Fault::NotAtOnce, Fault::LabelledTooEarly, Fault::PurgedTooFar, Fault::Unsynced];

/// A member's durable state apart from the database.
#[derive(Clone, Default)]
struct Kept {
    log: Vec<bytes::Bytes>,
    purged: usize,
    snapshot: Option<(usize, PathBuf)>,
}

/// A member that crashes after a given number of steps.
struct Life {
    stored: Stored,
    kept: Kept,
    steps_left: usize,
    left: Option<(PathBuf, Kept)>,
}

impl Life {
    fn step(&mut self) {
        if self.steps_left == 0 && self.left.is_none() {
            let left = self.stored.dir.with_extension("left");
            crash_copy(&self.stored.dir, &left);
            self.left = Some((left, self.kept.clone()));
        }
        self.steps_left = self.steps_left.saturating_sub(1);
    }

    fn apply(&mut self, batch: &[Proposal], fault: Option<Fault>) {
        let from = self.stored.log.len();
        self.stored.log.extend(batch.iter().map(encode));
        self.kept.log = self.stored.log.clone();
        if fault == Some(Fault::NotAtOnce) {
            let db = self.stored.shared().db();
            let applied = position(self.stored.log.len()).to_vec();
            db.write(&Changes::from([(keys::applied(), Some(applied))])).unwrap();
            db.flush().unwrap();
            self.step();
        }
        self.stored.apply_log(from);
        if fault == Some(Fault::PurgedTooFar) {
            self.kept.purged = from;
        }
        self.step();
    }

    /// Copies the state for a snapshot.
    fn copy(&mut self, fault: Option<Fault>) -> (usize, PathBuf) {
        let to = self.stored.dir.with_extension(format!("snapshot-{}", self.stored.log.len()));
        if fault == Some(Fault::Unsynced) {
            crash_copy(&self.stored.dir.join("state-1"), &to.join(machine::snapshot_of(self.stored.mode)));
        } else {
            self.stored.shared().db().flush().unwrap();
            self.step();
            std::fs::create_dir(&to).unwrap();
            self.stored.machine().snapshot(&to).unwrap();
        }
        self.step();
        (self.stored.log.len(), to)
    }

    fn publish(&mut self, snapshot: (usize, PathBuf)) {
        let label = snapshot.0;
        self.kept.snapshot = Some(snapshot);
        self.step();
        self.kept.purged = label.saturating_sub(5);
        self.step();
    }
}

/// Recovers as the next start would.
fn recovered(mode: PathIndexMode, dir: &Path, kept: Kept) -> Result<Stored, String> {
    let mut stored = Stored::open_in(mode, dir);
    let mut applied = stored.applied();
    if let Some((label, path)) = kept.snapshot.filter(|(label, _)| *label > applied) {
        stored.machine().install(&path, position(label)).map_err(|error| error.to_string())?;
        applied = label;
    }
    if applied < kept.purged {
        return Err(format!("the log begins after {}, the state ends at {applied}", kept.purged));
    }
    stored.log = kept.log;
    stored.apply_log(applied);
    Ok(stored)
}

/// Crashes after `steps` steps and verifies the recovery. Returns `None` if the run has fewer steps.
fn cut_off(mode: PathIndexMode, fault: Option<Fault>, steps: usize) -> Option<Result<(), String>> {
    let dir = tempfile::tempdir().unwrap();
    let all = commands(240);
    let stored = Stored::open_in(mode, &dir.path().join("filer"));
    let mut life = Life { stored, kept: Kept::default(), steps_left: steps, left: None };
    for (round, batch) in all.chunks(30).enumerate() {
        let early = (round % 3 == 2 && fault == Some(Fault::LabelledTooEarly)).then(|| life.copy(fault));
        life.apply(batch, fault);
        match early {
            Some((_, path)) => life.publish((life.stored.log.len(), path)),
            None if round % 3 == 2 => {
                let snapshot = life.copy(fault);
                life.publish(snapshot);
            }
            None => {}
        }
    }
    let (left, kept) = life.left.take()?;
    let there = kept.log.len();
    Some(recovered(mode, &left, kept).and_then(|mut stored| {
        stored.apply(&all[there..]);
        let mut wanted = MemoryRows::new();
        Engine::apply(&mut wanted, &all);
        if dump(&stored) == dump(&wanted) { Ok(()) } else { Err("other rows".to_owned()) }
    }))
}

#[test]
fn a_crash_between_any_two_steps_costs_nothing() {
    for mode in PathIndexMode::ALL {
        let steps = (0..).map_while(|steps| cut_off(mode, None, steps));
        let ends: Vec<_> = steps.inspect(|end| assert_eq!(*end, Ok(()), "{mode}")).collect();
        assert!(ends.len() >= 16, "{}", ends.len());
    }
}

#[test]
fn each_broken_rule_is_found() {
    for (mode, fault) in PathIndexMode::ALL.into_iter().flat_map(|mode| FAULTS.map(|fault| (mode, fault))) {
        let found = (0..).map_while(|steps| cut_off(mode, Some(fault), steps)).any(|end| end.is_err());
        assert!(found, "{fault:?} in {mode}");
    }
}

#[test]
fn a_damaged_database_is_made_again_from_the_snapshot_and_the_log() {
    for mode in PathIndexMode::ALL {
        let first = if mode == PathIndexMode::Memory { "rows" } else { "CURRENT" };
        is_made_again(mode, |database| {
            // Unlink the file first, because the snapshot has a hard link to it.
            std::fs::remove_file(database.join(first)).unwrap();
            std::fs::write(database.join(first), "nonsense").unwrap();
        });
    }
}

/// The engine silently creates an empty database in its place.
#[test]
fn a_database_that_is_gone_is_made_again_from_the_snapshot_and_the_log() {
    for mode in PathIndexMode::ALL {
        is_made_again(mode, |database| std::fs::remove_dir_all(database).unwrap());
    }
}

fn is_made_again(mode: PathIndexMode, damage: impl FnOnce(&Path)) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("filer");
    let mut stored = Stored::open_in(mode, &path);
    let all = commands(100);
    stored.apply(&all[..60]);
    let snapshot = dir.path().join("snapshot");
    std::fs::create_dir(&snapshot).unwrap();
    stored.machine().snapshot(&snapshot).unwrap();
    stored.apply(&all[60..]);
    let (whole, log) = (dump(&stored), stored.log.clone());
    drop(stored);
    damage(&path.join("state-1"));
    assert!(opened(mode, &path).is_err(), "{mode}: without a log there is nothing to make it from");
    std::fs::create_dir(path.join("raft")).unwrap();
    let kept = Kept { log, purged: 55, snapshot: Some((60, snapshot)) };
    let again = recovered(mode, &path, kept).unwrap();
    assert_eq!(dump(&again), whole, "{mode}");
    drop(again);
    assert!(path.join("unused-state-1-0").exists(), "{mode}: it is kept for people");
    assert!(Stored::open_in(mode, &path).applied() > 0);
}
