//! The commands that change the machines of a cluster of `hay server --peers`.
//!
//! They keep no state. Each poll derives the next step from the cluster's status, so a command can be repeated after
//! a kill at any point.

mod grow;
mod plan;
mod retire;
mod steps;

pub use grow::{GrowArgs, grow};
pub use retire::{RemoveMachineArgs, ReplaceMachineArgs, remove, replace};
