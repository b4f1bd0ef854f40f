//! Object versions and locks. They belong to a bucket, so writes through either API obey them.

pub(crate) mod history;
pub(crate) mod lock;
pub(crate) mod native;
pub(crate) mod relabel;
