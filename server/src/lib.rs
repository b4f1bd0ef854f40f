//! Assembles server processes from the four services.
//!
//! [`standalone`] is `hay server`, which runs all services in one process, alone or with peers. [`roles`] runs each service as a
//! process of its own. [`tiers`] runs the volume servers of either, one for each tier directory.
//! [`drop_in`] starts `hay server` from MinIO's command line.

pub mod allocator;
mod ballast;
pub mod build_profile;
mod copies;
pub mod directory;
pub mod drop_in;
mod empty_metadata;
pub mod flags;
mod gauges;
pub mod key_origin;
mod limited_disk;
mod limits;
mod mounts;
pub mod open_files;
mod process;
mod recorder;
mod restart;
pub mod roles;
mod rotation;
mod secret_file;
mod service_manager;
mod signals;
pub mod standalone;
pub mod tiers;
pub mod traces;

pub use limits::CLUSTER_REPLICAS;
