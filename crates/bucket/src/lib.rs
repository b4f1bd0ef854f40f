//! Object storage for the cold tier and the off-site copy: S3, Google Cloud Storage or a directory.
//!
//! [`Bucket`] names the objects (docs/formats/volumes.md) and bounds every call in time and concurrency, so
//! that an outage of the bucket does not hold up its callers. No error contains a credential.

mod backend;
mod breaker;
mod bucket;
mod cloud;
mod config;
mod credentials;
mod directory;
mod error;
mod limits;
mod listing;
mod patience;
mod profile;
mod transport;

#[cfg(test)]
mod tests;

pub use hay_common::tiers::ObjectName;

pub use crate::bucket::Bucket;
pub use crate::bucket::claim::WriteRight;
pub use crate::bucket::immutable::Listed;
pub use crate::config::{Access, Addressing, BucketConfig, CredentialSource};
pub use crate::error::{BucketError, ObjectFault};
pub use crate::listing::{IndexName, Listing, Owner};
pub use crate::patience::Patience;
