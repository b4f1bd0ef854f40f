//! Permission evaluation on relationship tuples, `object#relation@subject`, as in Zanzibar (USENIX ATC 2019).
//!
//! The crate does no I/O. Tuples are read through [`Tuples`], so a check sees the same snapshot as the
//! operation that it guards. The caller supplies the time and all limits. A query that cannot be decided
//! within the limits is denied, even if the undecided part is an exclusion (docs/design/tenants.md).

mod check;
mod expand;
mod goals;
mod limits;
mod list;
pub mod model;
pub mod s3;
mod tuple;

pub use check::{Decision, Limits, Permissions};
pub use expand::Expanded;
pub use list::{ObjectsFound, SubjectsFound};
pub use model::Model;
pub use tuple::{
    Grant, Id, Kind, Object, Relation, ReverseTuples, Subject, SubjectFilter, Tuple, Tuples, Userset,
};

#[cfg(test)]
mod tests;
