//! The filer inside a gateway that serves a restored backup (`hay gateway --restored-dir`).
//!
//! It has no port and no client of the masters or volume servers, so it can change only its own directory.
//!
//! `hay offsite open --backup` serves a backup's files beside the running store, which it must not change. It runs
//! `hay gateway --restored-dir`, whose built-in filer cannot reach the cluster, and which makes only read calls to
//! masters and volume servers. A flag on `hay filer` would be easy to forget, and would leave the gateway able to
//! write.

use std::path::Path;
use std::sync::Arc;

use anyhow::Context;
use hay_cluster_client::FilerClient;
use hay_filer::{Filer, FilerConfig, FilerDeps, OffsiteConfig};
use hay_rpc::{Peer, ReadOnly, Role, direct_filer};

use super::offsite::offsite_key;
use super::start::Environment;
use crate::directory::DataDirectory;

pub(super) struct RestoredFiler {
    filer: Arc<Filer>,
    /// Keeps the directory locked.
    _directory: DataDirectory,
}

impl RestoredFiler {
    pub async fn start(path: &Path, env: &Environment) -> anyhow::Result<Self> {
        let (disk, dir) = (env.disk.as_ref(), path.join("filer"));
        let not_restored = || {
            format!(
                "{0} is not a newly restored backup; create one with `hay filer restore --from BACKUP --dir DIR`",
                path.display()
            )
        };
        anyhow::ensure!(dir.is_dir(), not_restored());
        let directory = DataDirectory::open(disk, path)?;
        // A directory stays new until a server has started on it.
        anyhow::ensure!(directory.is_new(), not_restored());
        let config = FilerConfig {
            path_index_mode: hay_filer::store::mode_of(&dir, disk)?.with_context(not_restored)?,
            applies_lifecycle: false,
            offsite: OffsiteConfig {
                key: Some(offsite_key(&env.key)),
                source_access: hay_offsite::Access::ReadOnly,
                is_past_state: true,
                ..OffsiteConfig::default()
            },
            ..FilerConfig::new(dir, env.key.cluster())
        };
        let deps = FilerDeps { disk: env.disk.clone(), clock: env.clock.clone(), random: env.random.clone() };
        let filer = Filer::start(config, deps).await.context("cannot open the restored backup")?;
        Ok(Self { filer, _directory: directory })
    }

    /// A client that can only read.
    pub fn client(&self, env: &Environment) -> FilerClient {
        let peer = Peer { role: Role::Gateway, node: env.new_node() };
        let filer = direct_filer(ReadOnly::wrap(self.filer.clone()), env.guard.clone(), peer);
        FilerClient::new(filer, env.clock.clone(), env.random.clone())
    }

    pub async fn shutdown(self) {
        if let Err(error) = self.filer.shutdown().await {
            tracing::error!(%error, "filer shutdown failed; the next start will recover");
        }
    }
}
