//! Encryption at rest. The gateway encrypts and decrypts contents, so filers and volume servers see neither
//! plaintext nor keys.
//!
//! A master key, which only gateways have, wraps secrets. Each content key is derived from a secret, and the
//! data key from the content key (`sealed`). Wrapped secrets are stored in the metadata, and the filer
//! returns them with a write or a file lookup. `secrets` unwraps and caches them, and `keeper` does the
//! maintenance that needs the master key. `health` reports master keys that cannot be used.

mod health;
mod keeper;
mod local;
mod master;
mod parts;
pub(crate) mod sealed;
mod secrets;
mod vault;

pub(crate) use health::{monitor, unusable_keys};
pub(crate) use keeper::{keep, rotate};
pub use local::{LocalKeys, LocalKeysError};
pub use master::MasterKeys;
pub use parts::BackupOpener;
pub(crate) use secrets::Secrets;
pub use vault::{VaultConfig, VaultError, VaultKeys};
