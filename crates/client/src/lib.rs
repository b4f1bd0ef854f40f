//! Clients of the inner services, the same over both bindings: domain types in, domain types out.

pub mod filer;
pub mod group;
mod grpc;
mod hedges;
mod limits;
pub mod master;
pub mod members;
mod peers;
mod places;
pub mod remover;
pub mod replicas;
mod tasks;
pub mod volume;
pub mod writer;

pub use filer::FilerClient;
pub use master::MasterClient;
pub use peers::Peers;
pub use places::Places;
pub use remover::Remover;
pub use replicas::ReplicaReader;
pub use tasks::on_its_own;
pub use volume::VolumeClient;
pub use writer::Writer;

#[cfg(test)]
mod testing;
