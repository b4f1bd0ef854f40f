//! The groups of flags that `hay server` shares with the separate roles. Each setting is declared here once, and each
//! group builds the part of its role's configuration that does not depend on how the roles are connected.

mod filer;
mod gateway;
mod master;
mod process;
mod volumes;

pub use filer::FilerFlags;
pub use gateway::GatewayFlags;
pub use master::MasterFlags;
pub use process::{DataFlags, ProcessFlags, StorageFlags};
pub use volumes::VolumeFlags;
