//! Encryption at rest. The gateway encrypts and decrypts contents, so filers and volume servers see neither
//! plaintext nor keys.
//!
//! There are three levels of keys. A *master key*, which only gateways have, wraps (encrypts) secrets. A
//! *secret* belongs to a tenant or to the cluster. A *content key* is derived from a secret and encrypts one
//! content (`format`). Wrapped secrets are stored in the metadata, and the filer returns them with a write or
//! a file lookup. `secrets` unwraps and caches them, and `rewrap` does the maintenance that needs the master
//! key. `health` reports master keys that cannot be used.

mod backup;
pub(crate) mod format;
mod health;
mod local;
mod master;
mod rewrap;
mod secrets;
mod vault;

pub use backup::BackupDecryptor;
pub(crate) use health::{monitor, unusable_keys};
pub use local::{LocalKeys, LocalKeysError};
pub use master::MasterKeys;
pub(crate) use rewrap::{rewrap_periodically, rotate};
pub(crate) use secrets::Secrets;
pub use vault::{VaultConfig, VaultError, VaultKeys};
