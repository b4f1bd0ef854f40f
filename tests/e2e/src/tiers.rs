//! Tiered storage: moves between hot, warm and cold, promotion, and their failures.

mod abandon;
pub mod admin;
mod cluster;
mod configuration;
mod erasure;
mod faults;
pub mod files;
mod findings;
mod fixture;
mod guide;
#[cfg(feature = "interop")]
mod interop;
mod jobs;
mod kill;
mod reads;
pub mod recovery;
mod soak;
pub mod store;
