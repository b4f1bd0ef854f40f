//! Encryption at rest. The gateway encrypts and decrypts contents, so filers and volume servers see neither
//! plaintext nor keys.
//!
//! There are three levels of keys. A *master key*, which only gateways have, wraps (encrypts) secrets. A
//! *secret* belongs to a tenant or to the cluster. A *content key* is derived from a secret and encrypts one
//! content (`format`). Wrapped secrets are stored in the metadata, and the filer returns them with a write or
//! a file lookup. `secrets` unwraps and caches them.

mod backup;
pub(crate) mod format;
mod local;
mod master;
pub(crate) mod secrets;
mod vault;

pub use backup::BackupDecryptor;
pub use local::{LocalKeys, LocalKeysError};
pub use master::MasterKeys;
pub(crate) use secrets::Secrets;
pub use vault::{VaultConfig, VaultError, VaultKeys};
