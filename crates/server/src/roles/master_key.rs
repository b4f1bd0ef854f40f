//! Where a gateway has its master key from, which contents are encrypted with in the end.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context;
use hay_gateway::{LocalKeys, MasterKeys, VaultKeys};

/// Holds the keys themselves, as the file does. No flag: others on the machine see command lines.
const VARIABLE: &str = "HAY_MASTER_KEY";

/// Flags of those who encrypt contents.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct MasterKeyFlags {
    /// The master key for contents that are encrypted at rest (`hay encryption`): the same for all gateways. It can also stand in HAY_MASTER_KEY
    #[arg(long, value_name = "FILE", env = "HAY_MASTER_KEY_FILE")]
    pub master_key_file: Option<PathBuf>,
    /// Instead of a file, HashiCorp Vault keeps it: its address, by https or on this machine
    #[arg(
        long,
        value_name = "URL",
        env = "HAY_VAULT_ADDRESS",
        conflicts_with = "master_key_file",
        requires = "vault_token_file"
    )]
    pub vault_address: Option<String>,
    /// The name of the key in Vault's transit engine
    #[arg(long, value_name = "NAME", default_value = "haystore", env = "HAY_VAULT_KEY")]
    pub vault_key: String,
    /// The token for Vault; a file that is replaced is read anew
    #[arg(long, value_name = "FILE", env = "HAY_VAULT_TOKEN_FILE")]
    pub vault_token_file: Option<PathBuf>,
}

impl MasterKeyFlags {
    /// What a gateway is told; `None`: nothing is encrypted here, nor opened.
    ///
    /// # Errors
    /// Says what can't be used.
    pub fn keys(&self) -> anyhow::Result<Option<Arc<dyn MasterKeys>>> {
        if let (Some(address), Some(token)) = (&self.vault_address, &self.vault_token_file) {
            is_ours_alone(token)?;
            let keys = VaultKeys::new(address, &self.vault_key, token.clone());
            return Ok(Some(Arc::new(keys.context("--vault-address and --vault-key can't be used")?)));
        }
        let (text, from) = match (&self.master_key_file, std::env::var(VARIABLE)) {
            (Some(file), _) => {
                is_ours_alone(file)?;
                let text = std::fs::read_to_string(file);
                (
                    text.with_context(|| format!("{} can't be read", file.display()))?,
                    file.display().to_string(),
                )
            }
            (None, Ok(text)) => (text, VARIABLE.to_owned()),
            (None, Err(_)) => return Ok(None),
        };
        let keys = LocalKeys::parse(&text).with_context(|| format!("{from} can't be used"))?;
        Ok(Some(Arc::new(keys)))
    }
}

/// Refuses a file that others on the machine can read.
fn is_ours_alone(file: &Path) -> anyhow::Result<()> {
    let metadata = std::fs::metadata(file).with_context(|| format!("{} can't be read", file.display()))?;
    let mode = metadata.mode() & 0o777;
    anyhow::ensure!(
        mode & 0o077 == 0,
        "{0} can be read by others (mode {mode:04o}), and whoever has it can read all that is encrypted: run `chmod 600 {0}`",
        file.display()
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_file_that_others_can_read_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("master.key");
        std::fs::write(&file, "ab".repeat(32)).unwrap();
        let flags = MasterKeyFlags { master_key_file: Some(file.clone()), ..MasterKeyFlags::default() };
        let mode = |mode| std::fs::set_permissions(&file, std::fs::Permissions::from_mode(mode)).unwrap();
        for others in [0o644, 0o640, 0o604] {
            mode(others);
            assert!(flags.keys().unwrap_err().to_string().contains("chmod 600"), "{others:o}");
        }
        mode(0o600);
        let keys = flags.keys().unwrap().unwrap();
        assert!(!format!("{keys:?}").contains("abab"));
        std::fs::write(&file, "no key").unwrap();
        assert!(flags.keys().is_err());
    }
}
