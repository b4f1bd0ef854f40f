//! Reads and writes local files.

pub mod disk;
pub mod error;
pub mod names;
pub mod overwrite;
pub mod position;
pub mod root;
pub mod source;
pub mod sparse;
pub mod walk;
