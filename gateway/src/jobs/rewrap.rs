//! Key maintenance that needs the master key: master key rotation, and rewrapping content keys.
//!
//! An *importer* is a tenant that imported files from another tenant's share. Those contents stay encrypted
//! under the other tenant's secret. When that tenant is deleted, their content keys are wrapped with the
//! importer's own secret, so that the old secret is no longer needed.
//!
//! Every gateway with a master key runs this. If two do the same work concurrently, the filer applies it
//! once.

use std::collections::HashMap;
use std::sync::Arc;

use hay_cluster_client::filer::requests::MaintainKeys;
use hay_cluster_client::filer::{
    KeyMaintenance, KeysPage, KeysQuery, NO_CALLER, RewrappedContentKey, RewrappedSecret, SecretDependency,
};
use hay_common::encryption::WrappedKey;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::TenantId;

use crate::app::App;
use crate::encryption::format::CipherError;
use crate::encryption::secrets::Secrets;
use crate::limits::KEY_REWRAP_INTERVAL;

/// Background job that polls for content keys to rewrap until the gateway stops.
pub(crate) async fn rewrap_periodically(app: &Arc<App>) {
    if !app.secrets.has_master_key() {
        return std::future::pending().await;
    }
    let mut last_error = String::new();
    loop {
        tokio::time::sleep(KEY_REWRAP_INTERVAL).await;
        match rewrap_content_keys(app).await {
            Ok(()) => last_error.clear(),
            Err(failure) if failure.message == last_error => {}
            Err(failure) => {
                tracing::warn!(%failure, "cannot rewrap content keys of deleted tenants; will retry");
                last_error = failure.message;
            }
        }
    }
}

/// Wraps each content key that depends on a deleted tenant's secret with the importer's own secret. One
/// failure does not block the others.
async fn rewrap_content_keys(app: &App) -> Result<(), Failure> {
    let (mut after, mut last_error) = (Vec::new(), None);
    loop {
        let request =
            MaintainKeys { changes: KeyMaintenance::default(), query: KeysQuery::Dependencies(after) };
        let page = app.deps.filer.call(NO_CALLER, request).await?;
        let (mut maintenance, mut new_secrets) = (KeyMaintenance::default(), HashMap::new());
        for dependency in &page.dependencies {
            match rewrap_content_key(app, dependency, &mut new_secrets).await {
                Ok(key) => maintenance.content_keys.push(key),
                Err(failure) => last_error = Some(failure),
            }
        }
        maintenance.new_secrets = new_secrets.into_iter().collect();
        if !maintenance.content_keys.is_empty() {
            let count = maintenance.content_keys.len();
            // Use two calls, because both lists together may exceed the filer's limit.
            let content_keys = std::mem::take(&mut maintenance.content_keys);
            if !maintenance.new_secrets.is_empty() {
                let query = MaintainKeys { changes: maintenance, query: KeysQuery::Nothing };
                app.deps.filer.call(NO_CALLER, query).await?;
            }
            let changes = KeyMaintenance { content_keys, ..KeyMaintenance::default() };
            app.deps.filer.call(NO_CALLER, MaintainKeys { changes, query: KeysQuery::Nothing }).await?;
            tracing::info!(contents = count, "content keys of deleted tenants rewrapped for importers");
        }
        match page.next {
            Some(next) => after = next,
            None => return last_error.map_or(Ok(()), Err),
        }
    }
}

async fn rewrap_content_key(
    app: &App,
    dependency: &SecretDependency,
    new_secrets: &mut HashMap<TenantId, WrappedKey>,
) -> Result<RewrappedContentKey, Failure> {
    let existing_secret =
        dependency.own_secret.clone().or_else(|| new_secrets.get(&dependency.tenant).cloned());
    let importer_secret = match existing_secret {
        Some(importer_secret) => importer_secret,
        None => {
            let generated = app.secrets.generate(app.deps.random.as_ref()).await?;
            new_secrets.insert(dependency.tenant, generated.clone());
            generated
        }
    };
    let key = app
        .secrets
        .content_key(&dependency.key_material, &dependency.hash, dependency.original_secret)
        .await?;
    let failed = |_: CipherError| Failure::new(ErrorCode::Internal, "cannot wrap a content key");
    let content_key = app
        .secrets
        .unwrap_cached(&importer_secret)
        .await?
        .wrap(&dependency.hash, dependency.original_secret, &key)
        .ok_or(CipherError)
        .map_err(failed)?;
    Ok(RewrappedContentKey {
        tenant: dependency.tenant,
        hash: dependency.hash,
        copy: dependency.copy,
        old_secret: dependency.key_material.key.id,
        new_secret: importer_secret.id,
        content_key,
    })
}

/// The result of a master key rotation.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct RotationSummary {
    /// The name of the newest master key.
    pub(crate) master_key: String,
    /// Secrets rewrapped with the newest master key.
    pub(crate) rewrapped: u64,
    /// Secrets that already used it.
    pub(crate) unchanged: u64,
}

/// Rewraps all secrets with the newest master key. Concurrent reads and writes are unaffected, because the
/// secrets do not change.
///
/// # Errors
/// Returns `key_unavailable` if some secrets cannot be unwrapped; all others are still rewrapped. Any other
/// error stops the rotation but keeps its progress, and running it again resumes it.
pub(crate) async fn rotate(app: &App) -> Result<RotationSummary, Failure> {
    let newest = app.secrets.generate(app.deps.random.as_ref()).await?.master;
    rotate_to(newest, &app.secrets, |maintenance, query| {
        app.deps.filer.call(NO_CALLER, MaintainKeys { changes: maintenance, query })
    })
    .await
}

async fn rotate_to<F>(
    newest: String,
    secrets: &Secrets,
    maintain_keys: impl Fn(KeyMaintenance, KeysQuery) -> F,
) -> Result<RotationSummary, Failure>
where
    F: Future<Output = Result<KeysPage, Failure>>,
{
    let (mut summary, mut after) =
        (RotationSummary { master_key: newest, ..RotationSummary::default() }, Vec::new());
    let mut lost_key_error = None;
    loop {
        let page = maintain_keys(KeyMaintenance::default(), KeysQuery::All(after)).await?;
        let (mut maintenance, mut fatal_error) = (KeyMaintenance::default(), None);
        for key in &page.keys {
            if key.master == summary.master_key {
                summary.unchanged += 1;
                continue;
            }
            match secrets.rewrap(key).await {
                // The summary would name the wrong key, and the operator might then remove the right one.
                Ok(rewrapped_key) if rewrapped_key.master != summary.master_key => {
                    let message = format!(
                        "the newest master key changed from {} to {} during the rotation; run it again",
                        summary.master_key, rewrapped_key.master
                    );
                    fatal_error = Some(Failure::new(ErrorCode::KeyUnavailable, message));
                    break;
                }
                Ok(rewrapped_key) => maintenance
                    .rewrapped
                    .push(RewrappedSecret { old_master_key: key.master.clone(), key: rewrapped_key }),
                // This secret's master key may be permanently lost, which must not block the rotation of the
                // others.
                Err(failure) if failure.code == ErrorCode::KeyUnavailable => {
                    lost_key_error = lost_key_error.or(Some(failure))
                }
                Err(failure) => {
                    fatal_error = Some(failure);
                    break;
                }
            }
        }
        let count = maintenance.rewrapped.len() as u64;
        if count > 0 {
            maintain_keys(maintenance, KeysQuery::Nothing).await?;
            summary.rewrapped += count;
        }
        if let Some(failure) = fatal_error {
            return Err(failure);
        }
        match page.next {
            Some(next) => after = next,
            None => return lost_key_error.map_or(Ok(summary), Err),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use futures::FutureExt;
    use futures::future::BoxFuture;
    use hay_common::clock::ManualClock;
    use hay_common::ids::DomainKeyId;
    use parking_lot::Mutex;

    use super::*;
    use crate::encryption::{LocalKeys, MasterKeys};

    /// Each master key is one repeated byte. The gateway has only the last two.
    const LOST: u8 = 1;
    const LOST_TOO: u8 = 2;
    const OLD: u8 = 3;
    const NEW: u8 = 4;

    fn master_keys(bytes: &[u8]) -> LocalKeys {
        let lines: Vec<_> = bytes.iter().map(|byte| hex::encode([*byte; 32])).collect();
        LocalKeys::parse(&lines.join("\n")).unwrap()
    }

    fn name(master: u8) -> String {
        master_keys(&[master]).names().next().unwrap().to_owned()
    }

    fn id(number: usize) -> DomainKeyId {
        DomainKeyId::from_random(number as u128)
    }

    /// Master keys whose key service is unreachable when the given secret is unwrapped.
    #[derive(Debug)]
    struct Unreachable(LocalKeys, Option<DomainKeyId>);

    impl MasterKeys for Unreachable {
        fn wrap(&self, id: DomainKeyId, secret: [u8; 32]) -> BoxFuture<'_, Result<WrappedKey, Failure>> {
            self.0.wrap(id, secret)
        }

        fn unwrap<'a>(&'a self, key: &'a WrappedKey) -> BoxFuture<'a, Result<[u8; 32], Failure>> {
            if self.1 == Some(key.id) {
                return ready(Err(Failure::new(ErrorCode::Unavailable, "injected failure"))).boxed();
            }
            self.0.unwrap(key)
        }

        fn name_prefix(&self) -> &str {
            self.0.name_prefix()
        }
    }

    /// A fake filer that holds these secrets and returns two per page.
    fn serve(stored: &mut [WrappedKey], maintenance: KeyMaintenance, query: KeysQuery) -> KeysPage {
        for RewrappedSecret { old_master_key: old_key_name, key } in maintenance.rewrapped {
            let row = stored.iter_mut().find(|row| row.id == key.id).unwrap();
            assert_eq!(row.master, old_key_name);
            *row = key;
        }
        let KeysQuery::All(after) = query else { return KeysPage::default() };
        let end = after.first().map_or(0, |at| usize::from(*at)) + 2;
        let next = (end < stored.len()).then(|| vec![end as u8]);
        KeysPage { keys: stored[end - 2..end].to_vec(), next, ..KeysPage::default() }
    }

    /// Rotates secrets wrapped with these master keys. Also returns each secret's master key afterwards.
    async fn run_rotation(
        wrapped: [u8; 6],
        unreachable: Option<usize>,
    ) -> (Result<RotationSummary, Failure>, Vec<String>) {
        let mut stored = Vec::new();
        for (number, master) in wrapped.into_iter().enumerate() {
            stored.push(master_keys(&[master]).wrap(id(number), [number as u8; 32]).await.unwrap());
        }
        let available = Unreachable(master_keys(&[OLD, NEW]), unreachable.map(id));
        let secrets = Secrets::new(Some(Arc::new(available)), ManualClock::at(0));
        let stored = Mutex::new(stored);
        let filer = |maintenance, query| ready(Ok(serve(&mut stored.lock(), maintenance, query)));
        let result = rotate_to(name(NEW), &secrets, filer).await;
        (result, stored.into_inner().into_iter().map(|key| key.master).collect())
    }

    #[tokio::test]
    async fn lost_master_key_does_not_block_rotation() {
        let (result, master_keys) = run_rotation([OLD, LOST, LOST_TOO, OLD, NEW, OLD], None).await;
        assert_eq!(master_keys, [NEW, LOST, LOST_TOO, NEW, NEW, NEW].map(name));
        let error = result.unwrap_err();
        assert_eq!(error.code, ErrorCode::KeyUnavailable);
        assert!(error.message.contains(&name(LOST)), "{error}");
        let (result, _) = run_rotation([OLD, OLD, NEW, OLD, NEW, OLD], None).await;
        assert_eq!(result, Ok(RotationSummary { master_key: name(NEW), rewrapped: 4, unchanged: 2 }));
    }

    #[tokio::test]
    async fn rotation_stops_if_the_newest_key_changes() {
        let key = master_keys(&[LOST]).wrap(id(0), [0; 32]).await.unwrap();
        let secrets = Secrets::new(Some(Arc::new(master_keys(&[LOST, OLD]))), ManualClock::at(0));
        let filer = |maintenance: KeyMaintenance, _: KeysQuery| {
            assert!(maintenance.rewrapped.is_empty());
            ready(Ok(KeysPage { keys: vec![key.clone()], ..KeysPage::default() }))
        };
        let error = rotate_to(name(NEW), &secrets, filer).await.unwrap_err();
        assert!(error.message.contains("during the rotation"), "{error}");
    }

    #[tokio::test]
    async fn interrupted_rotation_keeps_its_progress() {
        let (result, master_keys) = run_rotation([OLD; 6], Some(3)).await;
        assert_eq!(result.unwrap_err().code, ErrorCode::Unavailable);
        assert_eq!(master_keys, [NEW, NEW, NEW, OLD, OLD, OLD].map(name));
    }
}
