//! Object versions and locks. They belong to a bucket, so writes through either API obey them.
//!
//! The functions that replace and remove entries enforce versioning and locks, so no call can bypass them. Retention is
//! compared with log time, which a wrong clock cannot move far.

pub(crate) mod history;
pub(crate) mod lock;
pub(crate) mod native;
pub(crate) mod relabel;
