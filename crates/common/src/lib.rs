//! Foundations shared by the other crates: ids, limits, hashes, errors, and the clock, randomness and disk
//! interfaces.
//!
//! Nothing here depends on a service, a wire format or a file layout.

pub mod address;
pub mod audit;
pub mod backup;
pub mod buffers;
pub mod charging;
pub mod chunking;
pub mod clock;
pub mod cluster;
pub mod codec;
pub mod date;
pub mod disk;
pub mod encryption;
pub mod error;
pub mod filter;
pub mod hashing;
pub mod identity;
pub mod ids;
pub mod jobs;
pub mod last_good;
pub mod limits;
pub mod maintenance;
pub mod manifest;
pub mod metric_catalog;
pub mod model;
pub mod name_clashes;
pub mod offsite;
pub mod prefixed;
pub mod process;
pub mod random;
pub mod resources;
pub mod retry;
pub mod shell;
pub mod space;
pub mod staged;
pub mod telemetry;
pub mod text;
pub mod text_file;
pub mod tiers;
pub mod units;
