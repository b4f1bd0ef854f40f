//! Copies buckets and accounts from MinIO or another S3 store into a tenant.
//!
//! A *run* is one call of [`Migration::run`]. A *pass* makes the target's objects equal to the source's. The *version
//! map* records which copy belongs to which version of the source. The *final step* adds what cannot be undone:
//! locks, lifecycle rules and keys.
//!
//! The state directory is locked, and the tenant's record names it, so two runs cannot overlap. Each run also
//! revokes the previous run's key, which stops requests in flight. The administrator's token is sent to the S3
//! endpoint only after that has accepted the run's new key and named its tenant, because `--to` may name another
//! store.
//!
//! The S3 client uses no HTTP proxy and no temporary credentials.
//!
//! # Layers
//!
//! A module imports only from its own layer and those before it.
//!
//! 1. `limits`, `error`, `options`, `report`, `version`: shared types.
//! 2. `plan`, `attributes`, `settings`, `iam`, `record`, `hidden`, `protection`: decisions, without I/O.
//! 3. `s3`, `state`: the S3 client and the state directory.
//! 4. `source`, `tenant`, `run`: the two stores.
//! 5. `transfer`, `key`, `merge`, `pass`: copies a version, a key and a bucket.
//! 6. `preflight`, `preview`, `locks`, `accounts`, `finish`: the dry run and the final step.
//! 7. `migration`: a whole run.

mod accounts;
mod attributes;
mod error;
mod finish;
mod hidden;
mod iam;
mod key;
mod limits;
mod locks;
mod merge;
mod migration;
mod options;
mod pass;
mod plan;
mod preflight;
mod preview;
mod protection;
mod record;
mod report;
mod run;
mod s3;
mod settings;
mod source;
mod state;
mod tenant;
mod transfer;
mod version;

pub use accounts::{Applier, ApplyMode};
pub use error::Error;
pub use migration::Migration;
pub use options::{AccountSource, Mode, Options};
pub use report::{Counts, Event, Note, Report};
pub use s3::{Endpoint, Environment};
