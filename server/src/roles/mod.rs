//! Runs each role as a separate process: `hay master`, `hay volume-server`, `hay filer` and `hay gateway`.
//! The processes communicate by gRPC. Each role's directory has the same layout as under `hay server`.

mod administrator;
mod backups;
mod connection;
mod cors;
mod database;
mod filer;
mod flags;
mod gateway;
mod healing;
mod https;
mod initial;
mod integrity;
mod internal_tls;
pub(crate) mod listen;
mod master;
mod master_key;
mod offsite;
pub(crate) mod operations;
mod proxies;
mod reachable;
mod records;
mod restored_filer;
mod s3;
mod settings;
mod start;
mod volume_server;

pub use backups::BackupFlags;
pub use cors::CorsFlags;
pub use database::PostgresFlags;
pub use filer::{FilerArgs, run as run_filer};
pub use flags::OidcFlags;
pub use gateway::{GatewayArgs, run as run_gateway};
pub use https::HttpsFlags;
pub use integrity::IntegrityFlags;
pub use internal_tls::InternalTlsFlags;
pub use master::{MasterArgs, run as run_master};
pub use master_key::MasterKeyFlags;
pub use offsite::{OffsiteAccessFlags, OffsiteFlags};
pub use operations::serve_metrics;
pub use proxies::ProxyFlags;
pub use records::RecordFlags;
pub use s3::S3Flags;
pub use settings::{SettingsError, tree, with_settings};
pub use volume_server::{VolumeServerArgs, run as run_volume_server};
