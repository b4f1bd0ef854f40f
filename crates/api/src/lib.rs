//! The endpoints of the HTTP API (docs/reference/http.md), and their JSON request and response bodies.
//!
//! The gateway and `hay-http-client` share them. The OpenAPI document is generated from each [`Endpoint`] and its
//! types, whose doc comments are its descriptions.
//!
//! # Terms
//!
//! - A *tree* is the directory tree of one tenant or shared namespace.
//! - A *content* is the data of one chunk, identified by its SHA-256. A *copy* is one stored instance of a
//!   content: a *needle* in a volume. A *replica* is one server's instance of a whole volume.
//!
//! # Compatibility
//!
//! - The JSON field names and schema names are those of the manual, and generated clients use them. Where the Rust name
//!   differs, a `rename` attribute gives the documented one.
//! - Requests reject unknown fields, so that the server never ignores a misspelt option.
//! - Responses ignore unknown fields, so that a response can gain one. Add it to the existing type.

mod activity;
mod audit;
mod backups;
mod batch;
mod buckets;
mod cluster;
mod consistency;
mod conversion;
mod declarations;
mod delta;
mod endpoint;
mod endpoints;
mod error;
mod files;
mod health;
mod jobs;
mod keys;
mod labels;
pub mod limits;
mod losses;
mod mirror_fences;
mod namespaces;
mod narrow_tokens;
mod offsite;
mod open_files;
mod parameters;
mod policies;
mod presigned;
mod public_links;
mod ranges;
mod review;
mod root_sign_in;
mod s3;
mod savings;
mod shared_with_me;
mod sharing;
mod space;
mod sso;
mod status;
mod tenants;
mod tiers;
mod tiers_by_path;
mod timestamp;
mod undo;
mod uploads;
mod usage;
mod usage_csv;
mod users;
mod volumes;
mod webhooks;

pub use activity::*;
pub use audit::*;
pub use backups::*;
pub use batch::*;
pub use buckets::*;
pub use cluster::*;
pub use consistency::*;
pub use conversion::*;
pub use declarations::*;
pub use delta::*;
pub use endpoint::*;
pub use endpoints::*;
pub use error::*;
pub use files::*;
pub use health::*;
pub use jobs::*;
pub use keys::*;
pub use labels::*;
pub use losses::*;
pub use mirror_fences::*;
pub use namespaces::*;
pub use narrow_tokens::*;
pub use offsite::*;
pub use open_files::*;
pub use parameters::*;
pub use policies::*;
pub use presigned::*;
pub use public_links::*;
pub use ranges::*;
pub use review::*;
pub use root_sign_in::*;
pub use s3::*;
pub use savings::*;
pub use shared_with_me::*;
pub use sharing::*;
pub use space::*;
pub use sso::*;
pub use status::*;
pub use tenants::*;
pub use tiers::*;
pub use tiers_by_path::*;
pub use timestamp::*;
pub use undo::*;
pub use uploads::*;
pub use usage::*;
pub use usage_csv::tree_label;
pub use users::*;
pub use volumes::*;
pub use webhooks::*;
