//! Volume maintenance: compaction and scrubbing. One background job runs these tasks one at a time, in short
//! steps, limited to a byte rate.
//!
//! `select` chooses the next task, without I/O. A task is an async function that takes a `TaskContext`. Its
//! steps block briefly, and it sleeps between them to leave the disk to other work. At shutdown the task is
//! dropped between steps or while awaiting one, which still runs to completion. A task must therefore leave
//! nothing that the next startup does not clean up.
//!
//! To add a task, add a variant to [`TaskKind`], a rule to `select` and a match arm to `job`.

mod compact;
mod context;
mod job;
mod scheduler;
mod scrub;
mod select;
mod table;
mod task;
#[cfg(test)]
pub(crate) mod tests;

pub(crate) use job::MaintenanceJob;
pub use scheduler::Maintenance;
pub use task::{TaskError, TaskKind, TaskState, TaskStatus};
