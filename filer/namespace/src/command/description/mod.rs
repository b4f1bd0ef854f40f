//! The one description of each action: its paths, the access that it needs and its audit records.
//!
//! [`describe`] only states the decisions. The checks that enforce them read a [`Description`] and name no action.
//! It has no wildcard arm, and no security decision has a default, so a new action compiles only once all of them
//! are made. A description borrows from its action and allocates nothing.

mod actions;
mod terms;

pub use self::actions::describe;
pub use self::terms::{
    Description, Exclusion, Handling, Needs, Paths, PolicyCheck, Record, RequiredAccess, Written,
};
