//! A FUSE file system on the HTTP API. `docs/design/mount.md` explains the design.
//!
//! `fuse` translates the kernel's requests into methods of [`FileSystem`], which `names`, `listing`, `files`
//! and `commit` implement. `inodes` caches metadata, and [`data`] caches contents.
//!
//! A *draft* is the uncommitted content of an open file. A *commit* replaces the stored file with it.

pub mod attributes;
mod commit;
pub mod data;
mod draft;
mod feed;
mod file_system;
mod files;
mod fuse;
mod inodes;
mod limits;
mod listing;
mod names;
mod server;
mod session;
mod status;

use fuser::Errno;

pub use file_system::{FileSystem, Options};
pub use session::{Mount, MountPoint};

type Result<T, E = Errno> = std::result::Result<T, E>;
