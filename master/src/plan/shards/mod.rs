//! Plans everything about the shards of erasure-coded volumes. Coding and decoding themselves are
//! [moves](super::moves). See docs/design/erasure-coding.md.

pub(super) mod adopt;
pub(super) mod cleanup;
pub(super) mod foreign;
pub(super) mod health;
pub(super) mod index;
pub(super) mod placement;
pub(super) mod rebuild;
pub(super) mod relocate;
pub(super) mod status;
