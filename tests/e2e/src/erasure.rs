//! Erasure coding, on the disks of one `hay server` and in a cluster.

mod admin;
mod capacity;
mod damage;
mod fixture;
mod kill;
mod lifecycle;
mod outages;
mod recovery;
pub mod setup;
pub mod shards;
