//! A typed, asynchronous client of Haystore's HTTP API.
//!
//! [`Client`] has a method for each of the common operations. Requests and responses are the
//! types of the [`api`] crate, which the gateway uses too. [`Client::call`] and [`Client::mutate`] send any of its
//! JSON endpoints, with the arguments that [`route`] adds.
//!
//! ```no_run
//! use hay_common::random::SystemRandom;
//! use hay_http_client::Client;
//! use hay_http_client::config::{self, Sources};
//! use hay_http_client::remote::RemotePath;
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! // Reads the server's address and the token from ./data/credentials.toml.
//! let target = config::resolve(&Sources::default(), ".".as_ref())?;
//! let client = Client::new(target, SystemRandom::shared()?)?;
//!
//! client.put(&RemotePath::parse("/greetings/hello.txt")?, "hello".into()).await?;
//! for entry in client.list(&RemotePath::parse("/greetings/")?, false, None).await?.entries {
//!     println!("{} {}", entry.name, entry.size);
//! }
//! # Ok(())
//! # }
//! ```
//!
//! `examples/quickstart.rs` is a complete program.
//!
//! - **Retries.** Methods retry transient failures with backoff, unless their documentation says otherwise. A
//!   write carries the same `Idempotency-Key` on every attempt, so it takes effect once.
//! - **Failover.** If the target lists several gateways, the client moves to the next when one fails.
//! - **Proxies.** A response that is not a gateway's, such as a proxy's 404, is an [`ApiError::Connection`].
//! - **Errors.** [`ApiError::code`] returns the server's stable error code.
//! - **Pagination.** A method that takes `after` returns one page. Pass the page's `next` to get the
//!   following one, until `next` is `None`.
//! - **Versions.** The client ignores response fields that it does not know. It needs servers of 0.5.0 or
//!   later, and an older one is an [`ApiError::Connection`].

#![warn(missing_docs)]

mod activity;
mod archive;
mod archive_end;
mod audit;
mod backups;
mod bandwidth;
mod batch;
mod blocks;
mod body;
mod buckets;
mod changes;
mod client;
mod cluster;
mod compression;
pub mod config;
mod copies;
mod declarations;
mod delta;
mod error;
mod fetch;
mod files;
mod limits;
mod listings;
mod losses;
mod maintenance;
mod mirror_fences;
#[cfg(any(test, feature = "testing"))]
pub mod mock;
mod namespaces;
mod nodes;
mod offsite;
mod open_files;
mod permissions;
mod policies;
mod pools;
mod presigned;
mod proxy;
pub mod remote;
mod retries;
mod review;
mod routes;
mod servers;
mod shared_with_me;
mod shares;
mod sso;
mod stat;
mod tenants;
#[cfg(test)]
mod tests;
mod tiers;
mod tls;
mod undo;
mod uploads;
mod usage;
mod users;
mod webhooks;
mod write_options;

pub use hay_api as api;

pub use archive::Archive;
pub use audit::AuditFilter;
pub use bandwidth::Bandwidth;
pub use batch::BatchItem;
pub use blocks::{Received, Recipe};
pub use body::{Piece, PieceBody, UPLOAD_QUEUE_PIECES};
pub use client::Client;
pub use cluster::{Maintenance, MemberKind, RepairOptions};
pub use compression::Compression;
pub use error::ApiError;
pub use fetch::{DOWNLOAD_QUEUE_PIECES, DownloadEvent, Fetched};
pub use files::{Attributes, PutBody, Stored};
pub use losses::LostFilter;
pub use nodes::{FileVersion, Node, NodePage, Part, Precondition};
pub use permissions::Grantee;
pub use routes::{Route, route};
pub use stat::Stat;
pub use undo::UndoOperation;
pub use usage::TreeSpace;
pub use write_options::WriteOptions;
