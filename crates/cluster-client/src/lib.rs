//! Clients of the internal services. They take and return domain types, and work the same in process and over
//! the network.

mod addresses;
mod commit_marks;
pub mod filer;
pub mod group;
mod grpc;
mod hedges;
mod limits;
pub mod machine_address;
pub mod master;
mod peers;
pub mod remover;
pub mod replicas;
mod tasks;
pub mod volume;
pub mod writer;

pub use addresses::ReplicaAddresses;
pub use commit_marks::{CommitMark, CommitMarkClient};
pub use filer::FilerClient;
pub use limits::{DIRECTORY_PORT_STEP, TIER_DIRECTORIES_MAX};
pub use master::MasterClient;
pub use peers::Peers;
pub use remover::Remover;
pub use replicas::ReplicaReader;
pub use tasks::run_in_task;
pub use volume::VolumeClient;
pub use writer::Writer;

#[cfg(test)]
mod testing;
