//! Loads a gateway's master key, the root of the key hierarchy for encryption at rest.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context;
use hay_gateway::{LocalKeys, MasterKeys, VaultConfig, VaultKeys};

use super::flags::ca_bundle;
use crate::secret_file::check_private;

/// Environment variable that holds the keys, in the key file's format. There is no flag for it, because other
/// users can see command lines.
const ENV_VAR: &str = "HAY_MASTER_KEY";

/// Flags that select the source of the master key.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct MasterKeyFlags {
    /// Master key file for encryption at rest (`hay encryption`); the same on all gateways. Alternatively,
    /// put the key in HAY_MASTER_KEY
    #[arg(long, value_name = "FILE", env = "HAY_MASTER_KEY_FILE")]
    pub master_key_file: Option<PathBuf>,
    /// Use a master key in HashiCorp Vault at this URL, which must be HTTPS or loopback
    #[arg(
        long,
        value_name = "URL",
        env = "HAY_VAULT_ADDRESS",
        conflicts_with = "master_key_file",
        requires = "vault_token_file"
    )]
    pub vault_address: Option<String>,
    /// Name of the key in Vault's transit engine
    #[arg(long, value_name = "NAME", default_value = "haystore", env = "HAY_VAULT_KEY")]
    pub vault_key: String,
    /// File with the Vault token, such as Vault Agent's. The token is renewed, and reread when replaced
    #[arg(long, value_name = "FILE", env = "HAY_VAULT_TOKEN_FILE")]
    pub vault_token_file: Option<PathBuf>,
    /// Vault namespace that contains the transit engine
    #[arg(long, value_name = "PATH", env = "HAY_VAULT_NAMESPACE")]
    pub vault_namespace: Option<String>,
    /// PEM file with CA certificates to trust for Vault, besides the system's
    #[arg(long, value_name = "FILE", env = "HAY_VAULT_CA_FILE")]
    pub vault_ca_file: Option<PathBuf>,
}

impl MasterKeyFlags {
    /// Loads the configured master keys. With `None`, the gateway can neither encrypt nor decrypt.
    pub fn keys(&self) -> anyhow::Result<Option<Arc<dyn MasterKeys>>> {
        if let Some(address) = &self.vault_address {
            // clap does not check `requires` for values from a settings file.
            let token_file =
                self.vault_token_file.clone().context("--vault-address needs --vault-token-file")?;
            check_token_file(&token_file)?;
            let keys = VaultKeys::new(VaultConfig {
                address: address.clone(),
                key: self.vault_key.clone(),
                token_file,
                namespace: self.vault_namespace.clone(),
                ca: ca_bundle("--vault-ca-file", self.vault_ca_file.as_deref())?,
            })?;
            return Ok(Some(Arc::new(keys)));
        }
        let (text, from) = match (&self.master_key_file, std::env::var(ENV_VAR)) {
            (Some(file), _) => {
                check_private(file, &metadata(file)?, "gives access to encrypted data")?;
                let text = hay_common::text_file::read_path(file, crate::limits::MASTER_KEY_FILE_BYTES_MAX);
                (text.with_context(|| format!("cannot read {}", file.display()))?, file.display().to_string())
            }
            (None, Ok(text)) => (text, ENV_VAR.to_owned()),
            (None, Err(_)) => return Ok(None),
        };
        let keys = LocalKeys::parse(&text).with_context(|| format!("invalid master key in {from}"))?;
        Ok(Some(Arc::new(keys)))
    }
}

fn metadata(file: &Path) -> anyhow::Result<std::fs::Metadata> {
    std::fs::metadata(file).with_context(|| format!("cannot read {}", file.display()))
}

/// Vault Agent runs as its own user, and shares the token through the file's group.
fn check_token_file(file: &Path) -> anyhow::Result<()> {
    let mode = metadata(file)?.mode() & 0o777;
    anyhow::ensure!(
        mode & 0o007 == 0,
        "{0} gives access to encrypted data, but other users can access it (mode {mode:04o}); run `chmod 640 {0}`",
        file.display()
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn key_file_readable_by_others_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("master.key");
        std::fs::write(&file, "ab".repeat(32)).unwrap();
        let flags = MasterKeyFlags { master_key_file: Some(file.clone()), ..MasterKeyFlags::default() };
        let mode = |mode| std::fs::set_permissions(&file, std::fs::Permissions::from_mode(mode)).unwrap();
        for others in [0o644, 0o660, 0o604] {
            mode(others);
            assert!(flags.keys().unwrap_err().to_string().contains("chmod 600"), "{others:o}");
        }
        mode(0o440);
        assert_eq!(flags.keys().is_ok(), metadata(&file).unwrap().uid() == 0);
        mode(0o600);
        let keys = flags.keys().unwrap().unwrap();
        assert!(!format!("{keys:?}").contains("abab"));
        std::fs::write(&file, "no key").unwrap();
        assert!(flags.keys().is_err());
    }

    #[test]
    fn vault_token_file_may_be_group_readable() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let flags = MasterKeyFlags {
            vault_address: Some("http://127.0.0.1:1".to_owned()),
            vault_key: "haystore".to_owned(),
            vault_token_file: Some(file.path().to_owned()),
            ..MasterKeyFlags::default()
        };
        let with_mode = |mode| {
            std::fs::set_permissions(&file, std::fs::Permissions::from_mode(mode)).unwrap();
            flags.keys()
        };
        assert!(with_mode(0o640).unwrap().is_some());
        assert!(with_mode(0o644).unwrap_err().to_string().contains("chmod 640"));
        let without = MasterKeyFlags { vault_token_file: None, ..flags };
        assert!(without.keys().unwrap_err().to_string().contains("--vault-token-file"));
    }
}
