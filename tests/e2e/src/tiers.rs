//! Tiered storage: moves between hot, warm and cold, promotion, and their failures.

mod abandon;
pub mod admin;
pub mod cluster;
mod configuration;
pub mod corpus;
mod erasure;
mod faults;
pub mod files;
mod findings;
pub mod fixture;
mod guide;
#[cfg(feature = "interop")]
mod interop;
mod jobs;
pub mod kill;
pub mod reads;
pub mod recovery;
mod soak;
pub mod store;
