//! Tiered storage: moves between hot, warm and cold, promotion, and their failures.

mod admin;
mod cluster;
mod configuration;
mod erasure;
mod faults;
mod files;
mod fixture;
mod guide;
#[cfg(feature = "interop")]
mod interop;
mod jobs;
mod kill;
mod reads;
mod soak;
mod store;
