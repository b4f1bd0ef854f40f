//! Who may do what, as relationship tuples `object#relation@subject`, after Zanzibar (USENIX ATC 2019).
//!
//! Pure: tuples are read through [`Tuples`], so that a check sees the same snapshot as what it guards; the time and all limits come in.
//! What can't be decided within the limits is denied, even where it depends on whom something excludes (docs/design/access-control.md).

mod check;
mod expand;
mod goals;
mod list;
pub mod model;
mod tuple;

pub use check::{Decision, Limits, Permissions};
pub use expand::Expanded;
pub use list::{ObjectsFound, SubjectsFound};
pub use model::Model;
pub use tuple::{Grant, Held, Id, Kind, Object, Relation, Subject, Tuple, Tuples, Userset, Which};

#[cfg(test)]
mod tests;
