//! Loads a gateway's master key, the root of the key hierarchy for encryption at rest.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, bail};
use hay_common::shell;
use hay_gateway::{KeyFile, Keyring, LocalKeys, MasterKeys, VaultAuth, VaultConfig, VaultKeys};

use crate::secret_file::check_private;

/// Environment variable that holds the keys, in the key file's format. There is no flag for it, because other
/// users can see command lines.
const ENV_VAR: &str = "HAY_MASTER_KEY";

/// Where Kubernetes mounts the token of a pod's service account.
const SERVICE_ACCOUNT_TOKEN: &str = "/var/run/secrets/kubernetes.io/serviceaccount/token";

/// A source of master keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum MasterKeySource {
    /// --master-key-file or HAY_MASTER_KEY
    Local,
    /// The key of the --vault flags
    Vault,
    /// The key of the --second-vault flags
    SecondVault,
}

/// Flags that select the sources of the master key.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct MasterKeyFlags {
    /// Master key file for encryption at rest (`hay encryption`); the same on all gateways, and reread when
    /// replaced. Alternatively, put the key in HAY_MASTER_KEY
    #[arg(long, value_name = "FILE", env = "HAY_MASTER_KEY_FILE")]
    pub master_key_file: Option<PathBuf>,
    /// While the master key moves: the source that wraps secrets. The others only unwrap them [default: vault
    /// if it is set, otherwise local]
    #[arg(long, value_enum, value_name = "SOURCE", env = "HAY_MASTER_KEY_SOURCE")]
    pub master_key_source: Option<MasterKeySource>,
    /// Use a master key in HashiCorp Vault at this URL, which must be HTTPS or loopback
    #[arg(long, value_name = "URL", env = "HAY_VAULT_ADDRESS")]
    pub vault_address: Option<String>,
    /// Path of Vault's transit engine
    #[arg(long, value_name = "PATH", default_value = "transit", env = "HAY_VAULT_MOUNT")]
    pub vault_mount: String,
    /// Name of the key in Vault's transit engine
    #[arg(long, value_name = "NAME", default_value = "haystore", env = "HAY_VAULT_KEY")]
    pub vault_key: String,
    /// File with the Vault token, such as Vault Agent's. The token is renewed, and reread when replaced
    #[arg(long, value_name = "FILE", env = "HAY_VAULT_TOKEN_FILE")]
    pub vault_token_file: Option<PathBuf>,
    /// Log in to Vault with the pod's service account and this role, instead of using --vault-token-file
    #[arg(long, value_name = "NAME", env = "HAY_VAULT_KUBERNETES_ROLE")]
    pub vault_kubernetes_role: Option<String>,
    /// Path of Vault's Kubernetes authentication method, below auth/
    #[arg(long, value_name = "PATH", default_value = "kubernetes", env = "HAY_VAULT_KUBERNETES_MOUNT")]
    pub vault_kubernetes_mount: String,
    /// File with the service account's token; reread at each login
    #[arg(
        long,
        value_name = "FILE",
        default_value = SERVICE_ACCOUNT_TOKEN,
        env = "HAY_VAULT_KUBERNETES_TOKEN_FILE"
    )]
    pub vault_kubernetes_token_file: PathBuf,
    /// Vault namespace that contains the transit engine
    #[arg(long, value_name = "PATH", env = "HAY_VAULT_NAMESPACE")]
    pub vault_namespace: Option<String>,
    /// PEM file with CA certificates to trust for Vault, besides the system's; reread when replaced
    #[arg(long, value_name = "FILE", env = "HAY_VAULT_CA_FILE")]
    pub vault_ca_file: Option<PathBuf>,
    /// Name of a second Vault key, for moving between keys. Its other settings default to the first key's
    #[arg(long, value_name = "NAME", env = "HAY_SECOND_VAULT_KEY")]
    pub second_vault_key: Option<String>,
    /// Like --vault-address, for the second key. Another server needs its own token file or role
    #[arg(long, value_name = "URL", env = "HAY_SECOND_VAULT_ADDRESS")]
    pub second_vault_address: Option<String>,
    /// Like --vault-mount, for the second key
    #[arg(long, value_name = "PATH", env = "HAY_SECOND_VAULT_MOUNT")]
    pub second_vault_mount: Option<String>,
    /// Like --vault-token-file, for the second key
    #[arg(long, value_name = "FILE", env = "HAY_SECOND_VAULT_TOKEN_FILE")]
    pub second_vault_token_file: Option<PathBuf>,
    /// Like --vault-kubernetes-role, for the second key
    #[arg(long, value_name = "NAME", env = "HAY_SECOND_VAULT_KUBERNETES_ROLE")]
    pub second_vault_kubernetes_role: Option<String>,
    /// Like --vault-kubernetes-mount, for the second key
    #[arg(long, value_name = "PATH", env = "HAY_SECOND_VAULT_KUBERNETES_MOUNT")]
    pub second_vault_kubernetes_mount: Option<String>,
    /// Like --vault-namespace, for the second key
    #[arg(long, value_name = "PATH", env = "HAY_SECOND_VAULT_NAMESPACE")]
    pub second_vault_namespace: Option<String>,
    /// Like --vault-ca-file, for the second key
    #[arg(long, value_name = "FILE", env = "HAY_SECOND_VAULT_CA_FILE")]
    pub second_vault_ca_file: Option<PathBuf>,
}

impl MasterKeyFlags {
    /// Loads the configured master keys. With `None`, the gateway can neither encrypt nor decrypt.
    pub fn keys(&self) -> anyhow::Result<Option<Arc<dyn MasterKeys>>> {
        let mut local = self.local_keys()?;
        let mut vault = self.vault()?.map(vault_keys).transpose()?;
        let mut second_vault = self.second_vault()?.map(vault_keys).transpose()?;
        let wrapping = match self.master_key_source {
            None => vault.take().or_else(|| local.take()),
            Some(MasterKeySource::Local) => Some(
                local
                    .take()
                    .context("--master-key-source local needs --master-key-file or HAY_MASTER_KEY")?,
            ),
            Some(MasterKeySource::Vault) => {
                Some(vault.take().context("--master-key-source vault needs --vault-address")?)
            }
            Some(MasterKeySource::SecondVault) => Some(
                second_vault.take().context("--master-key-source second-vault needs --second-vault-key")?,
            ),
        };
        let others: Vec<_> = [local, vault, second_vault].into_iter().flatten().collect();
        match wrapping {
            Some(wrapping) if !others.is_empty() => Ok(Some(Arc::new(Keyring::new(wrapping, others)?))),
            only => Ok(only),
        }
    }

    fn local_keys(&self) -> anyhow::Result<Option<Arc<dyn MasterKeys>>> {
        let Some(file) = self.master_key_file.clone() else {
            let Ok(text) = std::env::var(ENV_VAR) else { return Ok(None) };
            // A template may leave the variable empty where Vault has the key.
            if text.trim().is_empty() && self.vault_address.is_some() {
                return Ok(None);
            }
            let keys = LocalKeys::parse(&text).with_context(|| format!("invalid master key in {ENV_VAR}"))?;
            return Ok(Some(Arc::new(keys)));
        };
        let keys = read_key_file(&file)?;
        if !file.is_file() {
            // A pipe can be read only once.
            return Ok(Some(Arc::new(keys)));
        }
        let reread = move || read_key_file(&file).map_err(|error| format!("{error:#}"));
        Ok(Some(Arc::new(KeyFile::new(keys, reread))))
    }

    fn vault(&self) -> anyhow::Result<Option<VaultConfig>> {
        let Some(address) = self.vault_address.clone() else { return Ok(None) };
        let flags = "--vault";
        let (token_file, role) = (self.vault_token_file.as_deref(), self.vault_kubernetes_role.as_deref());
        Ok(Some(VaultConfig {
            flags,
            address,
            mount: self.vault_mount.clone(),
            key: self.vault_key.clone(),
            auth: self.auth(flags, token_file, role, &self.vault_kubernetes_mount)?,
            namespace: self.vault_namespace.clone(),
            ca_file: self.vault_ca_file.clone(),
        }))
    }

    fn second_vault(&self) -> anyhow::Result<Option<VaultConfig>> {
        let Some(key) = self.second_vault_key.clone() else {
            let is_located = self.second_vault_address.is_some() || self.second_vault_mount.is_some();
            anyhow::ensure!(!is_located, "the --second-vault flags need --second-vault-key");
            return Ok(None);
        };
        let first = self.vault()?.context("--second-vault-key needs --vault-address")?;
        let flags = "--second-vault";
        let address = self.second_vault_address.clone().unwrap_or_else(|| first.address.clone());
        let (token_file, role) = match (&self.second_vault_token_file, &self.second_vault_kubernetes_role) {
            // One server's credentials are never sent to another.
            (None, None) if address == first.address => (&self.vault_token_file, &self.vault_kubernetes_role),
            own => own,
        };
        let auth_mount = self.second_vault_kubernetes_mount.as_ref().unwrap_or(&self.vault_kubernetes_mount);
        Ok(Some(VaultConfig {
            flags,
            address,
            mount: self.second_vault_mount.clone().unwrap_or(first.mount),
            key,
            auth: self.auth(flags, token_file.as_deref(), role.as_deref(), auth_mount)?,
            namespace: self.second_vault_namespace.clone().or(first.namespace),
            ca_file: self.second_vault_ca_file.clone().or(first.ca_file),
        }))
    }

    /// Makes the checks that clap would skip for values from a settings file.
    fn auth(
        &self,
        flags: &str,
        token_file: Option<&Path>,
        role: Option<&str>,
        mount: &str,
    ) -> anyhow::Result<VaultAuth> {
        match (token_file, role) {
            (Some(file), None) => {
                check_token_file(file)?;
                Ok(VaultAuth::TokenFile(file.to_owned()))
            }
            (None, Some(role)) => {
                // Its mode is not checked, because Kubernetes makes it 0644 by default.
                let token_file = self.vault_kubernetes_token_file.clone();
                metadata(&token_file).context(
                    "no service account token; mount one in the pod, or set --vault-kubernetes-token-file",
                )?;
                Ok(VaultAuth::Kubernetes { mount: mount.to_owned(), role: role.to_owned(), token_file })
            }
            (None, None) => bail!("{flags}-address needs {flags}-token-file or {flags}-kubernetes-role"),
            (Some(_), Some(_)) => bail!("set only one of {flags}-token-file and {flags}-kubernetes-role"),
        }
    }
}

fn vault_keys(config: VaultConfig) -> anyhow::Result<Arc<dyn MasterKeys>> {
    Ok(Arc::new(VaultKeys::new(config)?))
}

fn read_key_file(file: &Path) -> anyhow::Result<LocalKeys> {
    check_private(file, &metadata(file)?, "gives access to encrypted data")?;
    let text = hay_common::text_file::read_path(file, crate::limits::MASTER_KEY_FILE_BYTES_MAX);
    let text = text.with_context(|| format!("cannot read {}", file.display()))?;
    LocalKeys::parse(&text).with_context(|| format!("invalid master key in {}", file.display()))
}

fn metadata(file: &Path) -> anyhow::Result<std::fs::Metadata> {
    std::fs::metadata(file).with_context(|| format!("cannot read {}", file.display()))
}

/// Vault Agent runs as its own user, and shares the token through the file's group.
fn check_token_file(file: &Path) -> anyhow::Result<()> {
    let mode = metadata(file)?.mode() & 0o777;
    anyhow::ensure!(
        mode & 0o007 == 0,
        "{} gives access to encrypted data, but other users can access it (mode {mode:04o}); run `chmod 640 {}`",
        file.display(),
        shell::word(file.display())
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
            vault_mount: "transit".to_owned(),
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
