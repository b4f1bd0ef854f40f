//! The data of files: references, copies and manifests, with their quotas, encryption and garbage collection.
//!
//! Nothing here writes an entry.

pub mod backup;
pub mod chunking;
pub mod cross_tenant;
pub(crate) mod directory_quota;
pub mod distinct;
pub(crate) mod duplicates;
pub mod encryption;
pub mod fences;
pub mod gc;
pub(crate) mod imports;
pub mod leaves;
pub(crate) mod loans;
pub mod losses;
pub(crate) mod manifest;
pub mod merge;
pub(crate) mod open_uploads;
pub(crate) mod policy;
pub(crate) mod quota;
pub mod reconcile;
pub(crate) mod references;
pub mod reuse;
pub mod savings;
pub(crate) mod shipping;
pub mod spares;
pub mod staged;
pub mod stored_backup;
