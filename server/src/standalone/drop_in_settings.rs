//! What the drop-in mode for MinIO adds to the flags of `hay server`.

use anyhow::{Context, ensure};
use hay_common::disk::atomic_publish;
use hay_filer::TokenHash;
use hay_gateway::{AccessKey, DropInConfig, GatewayDeps, RootKey, S3Config};

use crate::directory::{DataDirectory, read_small_file};
use crate::limits::ROOT_PASSWORD_BYTES_MIN;

/// MinIO's user and password if neither is set.
const DEFAULT_CREDENTIAL: &str = "minioadmin";
/// Holds the generated password.
const PASSWORD_FILE: &str = "root-password";

/// Settings that no flag can give.
#[derive(Clone)]
pub struct DropInSettings {
    /// `None` if no variable sets the root credentials.
    pub(crate) root: Option<AccessKey>,
    pub(crate) cors_origins: Vec<String>,
    pub(crate) ignored_variables: Vec<String>,
}

impl std::fmt::Debug for DropInSettings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DropInSettings").field("cors_origins", &self.cors_origins).finish_non_exhaustive()
    }
}

impl DropInSettings {
    /// Turns the mode on in `config`. After an error, only the root credentials are missing from it.
    pub(super) async fn apply(
        &self,
        config: &mut S3Config,
        directory: &DataDirectory,
        deps: &GatewayDeps,
        administrator: TokenHash,
    ) -> anyhow::Result<()> {
        tracing::info!("Haystore runs in the drop-in mode for MinIO; see docs/guides/from-minio.md");
        if !self.ignored_variables.is_empty() {
            tracing::warn!(names = self.ignored_variables.join(","), "variables have no effect");
        }
        config.drop_in = Some(DropInConfig { cors_origins: self.cors_origins.clone() });
        let root = match &self.root {
            Some(root) => root.clone(),
            None => default_root(directory, deps, administrator).await?,
        };
        config.root_key = Some(RootKey::register(root, deps, administrator).await?);
        Ok(())
    }
}

/// The root credentials if no variable sets them. A store never changes to MinIO's default password, but one that
/// already has it keeps it, because its applications sign with it.
async fn default_root(
    directory: &DataDirectory,
    deps: &GatewayDeps,
    administrator: TokenHash,
) -> anyhow::Result<AccessKey> {
    let with_password =
        |secret: &str| AccessKey { id: DEFAULT_CREDENTIAL.to_owned(), secret: secret.to_owned() };
    let path = directory.join(PASSWORD_FILE);
    let password = match read_small_file(deps.disk.as_ref(), &path)? {
        Some(text) => text.trim().to_owned(),
        None if RootKey::is_registered(&with_password(DEFAULT_CREDENTIAL), deps, administrator).await? => {
            return Ok(with_password(DEFAULT_CREDENTIAL));
        }
        None => {
            let mut secret = [0; 20];
            deps.random.fill(&mut secret);
            let password = hex::encode(secret);
            atomic_publish(deps.disk.as_ref(), &path, format!("{password}\n").as_bytes())
                .with_context(|| format!("cannot write {}", path.display()))?;
            password
        }
    };
    ensure!(
        password.len() >= ROOT_PASSWORD_BYTES_MIN,
        "the password in {} is too short; delete the file to get a new one",
        path.display()
    );
    tracing::info!(user = DEFAULT_CREDENTIAL, file = %path.display(), "root password is generated; read it from the file");
    Ok(with_password(&password))
}
