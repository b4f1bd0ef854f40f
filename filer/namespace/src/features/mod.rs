//! The commands and queries of the native API that build on trees and contents.

pub(crate) mod append;
pub mod charging;
pub mod compose;
pub mod conversion;
pub mod denials;
pub mod directory_quotas;
pub mod events;
pub mod leases;
pub mod links;
pub mod mirror_fences;
pub mod offsite;
pub mod presigned;
pub mod principals;
pub mod public_links;
pub mod query;
pub mod refused;
pub mod review;
pub(crate) mod session;
pub mod shared_namespaces;
pub mod shared_with_me;
pub mod shares;
pub mod staging;
pub mod tenants;
pub mod undo;
pub mod uploads;
