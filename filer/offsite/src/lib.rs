//! The objects of the off-site copy. See docs/design/recovery.md and docs/formats/other.md.
//!
//! - A *point* is a state of the store that can be restored. Points are numbered, and each is one small object.
//! - A *stream* is a list of records in numbered objects, its parts.
//! - A *base* is a stream of all metadata rows. A point's metadata is its base plus the commands since then.
//! - A *chain* is a series of points without a gap in the commands. It starts with a base.
//! - A *timeline* is the points of one store's history. A restored store starts a new one.
//! - A *hold* keeps a point from being pruned while a restore needs it.

mod audit;
mod catalog;
mod cipher;
mod confirmations;
mod error;
mod holds;
pub mod limits;
mod points;
mod prune;
mod repository;
mod salvage;
mod settings;
mod stream;

pub use audit::ChainAudit;
pub use catalog::Catalog;
pub use cipher::{OffsiteKey, extent};
pub use error::{OffsiteError, blocking};
pub use hay_bucket::{Access, Addressing, BucketConfig, CredentialSource, Patience};
pub use points::{Base, LogPosition, Point};
pub use prune::PrunePlan;
pub use repository::{DataListing, Repository};
pub use settings::{decode_settings, encode_settings};
pub use stream::{Part, Stream};
