//! Repeats a start that found damage only while it replayed the log. The second start finds the `damaged`
//! marker and rebuilds the state.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use super::Group;
use crate::error::StartError;
use crate::machine::{CommandTime, Compactor, StateError, StateMachine, Verifier};
use crate::storage::apply::Applier;
use crate::storage::files::Speed;
use crate::storage::health::Health;

/// Calls `start`, and once more if it fails with a corrupt state.
pub(crate) async fn start_or_rebuild<F: Future<Output = Result<Group, StartError>>>(
    dir: &Path,
    machine: Box<dyn StateMachine>,
    start: impl Fn(Box<dyn StateMachine>) -> F,
) -> Result<Group, StartError> {
    let machine = Arc::new(Mutex::new(machine));
    let mut is_retry = false;
    loop {
        match start(Box::new(Lent(machine.clone()))).await {
            Err(StartError::State { source: StateError::Corrupt(what), .. }) if is_retry => {
                return Err(StartError::Corrupt { path: dir.to_owned(), what });
            }
            Err(StartError::State { source: StateError::Corrupt(_), .. }) => is_retry = true,
            other => return other,
        }
    }
}

/// If damage is why Raft failed to start, records it and returns it instead of `error`.
pub(crate) async fn explain_failed_start(
    health: &Arc<Health>,
    applier: &Applier,
    error: StartError,
) -> StartError {
    let (StartError::Raft { group, .. }, Some(damage)) = (&error, health.damage()) else { return error };
    let (source, applied) = (StateError::Corrupt(damage.describe()), applier.applied_index());
    // Without the marker, the next start fails in the same way.
    let _ = health.run(Speed::Full, move |health, _| Ok(health.write_marker(&damage, applied))).await;
    StartError::State { group: group.clone(), source }
}

/// A state machine that outlives a failed start. The lock is never contended.
struct Lent(Arc<Mutex<Box<dyn StateMachine>>>);

impl StateMachine for Lent {
    fn applied(&self) -> Result<Option<Bytes>, StateError> {
        self.0.lock().applied()
    }

    fn apply(&mut self, commands: Vec<Bytes>, applied: Bytes) -> Result<Vec<Bytes>, StateError> {
        self.0.lock().apply(commands, applied)
    }

    fn after_apply(&mut self) {
        self.0.lock().after_apply();
    }

    fn snapshot(&mut self, dir: &Path) -> Result<(), StateError> {
        self.0.lock().snapshot(dir)
    }

    fn install(&mut self, dir: &Path, applied: Bytes) -> Result<(), StateError> {
        self.0.lock().install(dir, applied)
    }

    fn verifier(&self) -> Arc<dyn Verifier> {
        self.0.lock().verifier()
    }

    fn compactor(&self) -> Compactor {
        self.0.lock().compactor()
    }

    fn check(&self) -> Result<(), StateError> {
        self.0.lock().check()
    }

    fn quarantine(&mut self) -> Result<(), StateError> {
        self.0.lock().quarantine()
    }

    fn warnings(&self) -> Vec<String> {
        self.0.lock().warnings()
    }

    fn command_time(&self) -> CommandTime {
        self.0.lock().command_time()
    }

    fn wants_final_snapshot(&self) -> bool {
        self.0.lock().wants_final_snapshot()
    }
}
