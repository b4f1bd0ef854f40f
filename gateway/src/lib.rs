//! The gateway: a stateless, streaming HTTP server in front of the internal services.
//!
//! The gateway asks the filer about files on every request, and caches no access decisions.
//!
//! `docs/ARCHITECTURE.md` defines the terms that all crates share. Each module defines its own.
//!
//! # Layers
//!
//! A module imports only from its own layer and those before it.
//!
//! 1. `limits`, `meters`, `activity`, `outbound`, `tasks`: constants, metrics, HTTP clients and detached tasks.
//! 2. `encryption`, `identity`: the keys of contents, and the credentials of callers.
//! 3. `admission`, `memory`, `config`: the budgets that tenants share, and their settings.
//! 4. `transfer`, `records`: the write path and the read path, each with its own state; the records of requests.
//! 5. `message`: parses HTTP requests, and formats responses.
//! 6. `app`: holds the state of all lower layers.
//! 7. `operations`, `jobs`: file operations that know no protocol, and background work.
//! 8. `routes`, `s3`, `grpc`: the three APIs.
//! 9. `server`: accepts connections, and passes each request to its API.

mod activity;
mod admission;
mod app;
mod config;
mod encryption;
mod grpc;
mod identity;
mod jobs;
mod limits;
mod memory;
mod message;
mod meters;
mod operations;
mod outbound;
mod records;
mod routes;
mod s3;
mod server;
mod tasks;
#[cfg(test)]
mod tests;
mod transfer;

pub use config::RecordConfig;
pub use config::backups::{BackupSchedule, BackupScheduleError};
pub use config::cors::{CorsOrigin, ParseCorsOriginError};
pub use config::proxies::{ParseTrustedProxyError, TrustedProxy};
pub use config::{DropInConfig, GatewayConfig, GatewayDeps, ReadyCheck, RenderMetrics, S3Config};
pub use encryption::{
    BackupDecryptor, KeyFile, Keyring, LocalKeys, LocalKeysError, MasterKeys, SameKeyName, VaultAuth,
    VaultConfig, VaultError, VaultKeys,
};
pub use hay_s3::access_key::AccessKey;
pub use hay_s3::initial_bucket::InitialBucket;
pub use hay_s3::key_file::Ambiguous;
pub use identity::oidc::{Algorithm, OidcConfig, OidcConfigError, OidcRule, ParseAlgorithmError, SsoClient};
pub use identity::root_key::RootKey;
pub use limits::READ_CACHE_BYTES;
pub use outbound::{CaBundle, CaBundleError};
pub use routes::openapi::openapi;
pub use server::accept::{HttpsListener, Listeners};
pub use server::initial::InitialSetup;
pub use server::start::{Gateway, StartError};
