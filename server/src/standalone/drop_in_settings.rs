//! What the drop-in mode for MinIO adds to the flags of `hay server`.

use hay_filer::TokenHash;
use hay_gateway::{AccessKey, DropInConfig, GatewayDeps, RootKey, S3Config};

/// Settings that no flag can give.
#[derive(Clone)]
pub struct DropInSettings {
    pub(crate) root: AccessKey,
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
        deps: &GatewayDeps,
        administrator: TokenHash,
    ) -> anyhow::Result<()> {
        tracing::info!("Haystore runs in the drop-in mode for MinIO; see docs/minio.md");
        if !self.ignored_variables.is_empty() {
            tracing::warn!(names = self.ignored_variables.join(","), "variables have no effect");
        }
        config.drop_in = Some(DropInConfig { cors_origins: self.cors_origins.clone() });
        config.root_key = Some(RootKey::register(self.root.clone(), deps, administrator).await?);
        Ok(())
    }
}
