//! Assembles server processes from the four services.
//!
//! [`standalone`] is `hay server`, which runs all services in one process. [`roles`] runs each service as a
//! process of its own.

pub mod allocator;
pub mod directory;
mod limits;
pub mod open_files;
mod process;
pub mod roles;
mod signals;
pub mod standalone;
