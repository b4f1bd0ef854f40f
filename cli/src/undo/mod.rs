//! The commands that bring back earlier states of files: `hay trash`, `hay versions` and `hay snapshot`.

mod grants;
pub mod restore;
pub mod snapshots;
mod steps;
pub mod trash;
pub mod versions;
