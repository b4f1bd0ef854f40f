//! Runs each role as a separate process: `hay master`, `hay volume-server`, `hay filer` and `hay gateway`.
//! The processes communicate by gRPC. Each role's directory has the same layout as under `hay server`.
//! `hay server --peers` calls the `start` functions of all four in one process.

mod administrator;
mod backups;
mod connection;
mod cors;
mod database;
pub(crate) mod filer;
pub(crate) mod flags;
mod followed;
pub(crate) mod gateway;
mod healing;
mod https;
mod initial;
pub(crate) mod integrity;
mod internal_tls;
pub(crate) mod last_point;
pub(crate) mod listen;
pub(crate) mod master;
mod master_key;
mod offsite;
mod oidc;
pub(crate) mod operations;
mod proxies;
mod reachable;
mod records;
mod restored_filer;
pub(crate) mod running;
mod s3;
mod settings;
pub(crate) mod shared;
pub(crate) mod start;
pub(crate) mod upgrade;
pub(crate) mod volume_server;

pub use database::PostgresFlags;
pub use filer::{FilerArgs, run as run_filer};
pub use gateway::{GatewayArgs, run as run_gateway};
pub use https::HttpsFlags;
pub use integrity::IntegrityFlags;
pub use internal_tls::InternalTlsFlags;
pub use master::{MasterArgs, run as run_master};
pub use master_key::MasterKeyFlags;
pub use offsite::{OffsiteAccessFlags, OffsiteFlags};
pub use operations::serve_metrics;
pub use settings::{SettingsError, setting_keys, with_settings};
pub use volume_server::{VolumeServerArgs, run as run_volume_server};
