//! Checks and changes of a stopped member's directory.

pub mod check;
pub(crate) mod forced_recovery;
pub(crate) mod from_state;
pub(crate) mod superseded;
