//! A FUSE file system on the HTTP API.
//!
//! A *draft* is the uncommitted content of an open file. A *commit* replaces the stored file with it.
//!
//! The mount stores ordinary files, not blocks, so that every interface can read them. The cost is that storing a
//! change takes time in proportion to the file's number of chunks. `docs/reference/clients.md` states what programs
//! can rely on.
//!
//! # Layers
//!
//! A module imports only from its own layer and those before it.
//!
//! 1. `limits`, `status`, `server`: the state of a mount, and requests to the gateway.
//! 2. `consistency`, `data`, `version`, `draft`: the rules for caches, and cached, opened and uncommitted contents.
//! 3. `publish`, `pending`, `cache`: commits, deferred commits, and what is known about entries.
//! 4. `file_system`, `operations`: the state of a mount, and its methods.
//! 5. `callers`, `interrupts`, `fuse`, `session`: the kernel's requests, and mounting.

mod cache;
mod callers;
mod consistency;
pub mod data;
mod draft;
mod file_system;
mod fuse;
mod interrupts;
mod limits;
mod operations;
pub mod pending;
mod publish;
mod server;
mod session;
mod status;
mod version;

pub use file_system::{FileSystem, Options};
pub use session::{Mount, MountPoint};
