//! Checks that this gateway can use every master key that stored data depends on.
//!
//! The result is part of the cluster status, the log and the metrics. It is not part of `/readyz`: a gateway
//! without a key still serves unencrypted files, and a Vault outage would fail all gateways at once.

use std::collections::BTreeMap;

use futures::future::join_all;
use hay_cluster_client::filer::requests::MaintainKeys;
use hay_cluster_client::filer::{KeyMaintenance, KeysQuery, NO_CALLER};
use hay_common::encryption::WrappedKey;
use hay_common::error::Failure;
use metrics::gauge;

use crate::app::App;
use crate::encryption::secrets::{Secrets, UnusableKeys};
use crate::limits::MASTER_KEYS_CHECK_INTERVAL;

impl Secrets {
    /// The result of the last check.
    pub(crate) fn last_unusable(&self) -> UnusableKeys {
        self.unusable.lock().clone()
    }
}

/// Background job that checks the master keys at startup and then periodically.
pub(crate) async fn monitor(app: &App) {
    loop {
        unusable_keys(app).await;
        tokio::time::sleep(MASTER_KEYS_CHECK_INTERVAL).await;
    }
}

/// Unwraps one secret with each master key, and logs what changed since the last check. Returns the last
/// result if the filer cannot list the secrets.
pub(crate) async fn unusable_keys(app: &App) -> UnusableKeys {
    let Ok(samples) = one_secret_per_master_key(app).await else {
        return app.secrets.last_unusable();
    };
    if !samples.is_empty() {
        app.secrets.are_used.send_replace(true);
    }
    let probes = samples.values().filter(|secret| !app.config.lost_master_keys.contains(&secret.master)).map(
        |secret| async move { Some((secret.master.clone(), app.secrets.probe(secret).await.err()?.message)) },
    );
    let unusable: UnusableKeys = join_all(probes).await.into_iter().flatten().collect();
    let previous = std::mem::replace(&mut *app.secrets.unusable.lock(), unusable.clone());
    gauge!("hay_gateway_master_keys_unusable").set(unusable.len() as f64);
    for (master_key, cause) in unusable.iter().filter(|(name, cause)| previous.get(*name) != Some(cause)) {
        tracing::error!(master_key, cause, "master key unusable, encrypted files cannot be read");
    }
    for master_key in previous.keys().filter(|name| !unusable.contains_key(*name)) {
        tracing::info!(master_key, "master key problem resolved");
    }
    unusable
}

async fn one_secret_per_master_key(app: &App) -> Result<BTreeMap<String, WrappedKey>, Failure> {
    let (mut samples, mut cursor) = (BTreeMap::new(), Some(Vec::new()));
    while let Some(after) = cursor {
        let query = MaintainKeys { changes: KeyMaintenance::default(), query: KeysQuery::All(after) };
        let page = app.deps.filer.call(NO_CALLER, query).await?;
        samples.extend(page.keys.into_iter().map(|secret| (secret.master.clone(), secret)));
        cursor = page.next;
    }
    Ok(samples)
}
