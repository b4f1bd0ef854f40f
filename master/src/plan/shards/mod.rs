//! The stripes of erasure-coded volumes: their index, their adoption and their deletion.
//! See docs/design/erasure-coding.md.

pub(super) mod adopt;
pub(super) mod cleanup;
pub(super) mod index;
