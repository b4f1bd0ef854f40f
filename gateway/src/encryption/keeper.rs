//! Key maintenance that needs the master key: rewrapping the content keys of deleted tenants for their
//! importers, and master key rotation.
//!
//! Every gateway with a master key runs this. If two do the same work concurrently, the filer applies it
//! once.

use std::collections::HashMap;
use std::sync::Arc;

use hay_client::filer::{Borrowed, KeysDone, KeysFound, KeysWanted, Reopened};
use hay_common::encryption::WrappedKey;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::TenantId;

use super::sealed::Unopened;
use super::secrets::Secrets;
use crate::app::App;
use crate::limits::KEYS_LOOKED_AT_EVERY;

/// Background job that polls for content keys to rewrap until the gateway stops.
pub(crate) async fn keep(app: &Arc<App>) {
    if !app.secrets.can_open() {
        return std::future::pending().await;
    }
    let mut problem = String::new();
    loop {
        tokio::time::sleep(KEYS_LOOKED_AT_EVERY).await;
        match reopen_all(app).await {
            Ok(()) => problem.clear(),
            Err(failure) if failure.message == problem => {}
            Err(failure) => {
                tracing::warn!(%failure, "contents of tenants that are gone still open with their secrets alone; that is mended later");
                problem = failure.message;
            }
        }
    }
}

/// Wraps each content key that depends on a deleted tenant's secret with the importer's own secret. One
/// failure does not block the others.
async fn reopen_all(app: &App) -> Result<(), Failure> {
    let (mut after, mut problem) = (Vec::new(), None);
    loop {
        let found = app.deps.filer.keep_keys(KeysDone::default(), KeysWanted::Borrowed(after)).await?;
        let (mut done, mut made) = (KeysDone::default(), HashMap::new());
        for one in &found.borrowed {
            match reopen(app, one, &mut made).await {
                Ok(reopened) => done.reopened.push(reopened),
                Err(failure) => problem = Some(failure),
            }
        }
        done.made = made.into_iter().collect();
        if !done.reopened.is_empty() {
            let count = done.reopened.len();
            // Use two calls, because both lists together may exceed the filer's limit.
            let reopened = std::mem::take(&mut done.reopened);
            if !done.made.is_empty() {
                app.deps.filer.keep_keys(done, KeysWanted::Nothing).await?;
            }
            app.deps
                .filer
                .keep_keys(KeysDone { reopened, ..KeysDone::default() }, KeysWanted::Nothing)
                .await?;
            tracing::info!(
                contents = count,
                "contents of a tenant that is gone open with the secrets of those who have them"
            );
        }
        match found.next {
            Some(next) => after = next,
            None => return problem.map_or(Ok(()), Err),
        }
    }
}

async fn reopen(
    app: &App,
    one: &Borrowed,
    made: &mut HashMap<TenantId, WrappedKey>,
) -> Result<Reopened, Failure> {
    let known = one.own.clone().or_else(|| made.get(&one.tenant).cloned());
    let own = match known {
        Some(own) => own,
        None => {
            let new = app.secrets.draw(app.deps.random.as_ref()).await?;
            made.insert(one.tenant, new.clone());
            new
        }
    };
    let content = (&one.hash, one.sealed_with);
    let key = app.secrets.content_key(&one.lock, content).await?;
    let broken = |_: Unopened| Failure::new(ErrorCode::Internal, "the key of a content could not be wrapped");
    let content_key = app.secrets.open(&own).await?.wrap(content, &key).ok_or(Unopened).map_err(broken)?;
    Ok(Reopened {
        tenant: one.tenant,
        hash: one.hash,
        copy: one.copy,
        from: one.lock.key.id,
        by: own.id,
        content_key,
    })
}

/// The result of a master key rotation.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Rotated {
    /// The name of the newest master key.
    pub(crate) master: String,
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
pub(crate) async fn rotate(app: &App) -> Result<Rotated, Failure> {
    let newest = app.secrets.draw(app.deps.random.as_ref()).await?.master;
    rotate_to(newest, &app.secrets, |done, wanted| app.deps.filer.keep_keys(done, wanted)).await
}

async fn rotate_to<F>(
    newest: String,
    secrets: &Secrets,
    keep_keys: impl Fn(KeysDone, KeysWanted) -> F,
) -> Result<Rotated, Failure>
where
    F: Future<Output = Result<KeysFound, Failure>>,
{
    let (mut rotated, mut after) = (Rotated { master: newest, ..Rotated::default() }, Vec::new());
    let mut lost = None;
    loop {
        let found = keep_keys(KeysDone::default(), KeysWanted::All(after)).await?;
        let (mut done, mut broken) = (KeysDone::default(), None);
        for key in &found.keys {
            if key.master == rotated.master {
                rotated.unchanged += 1;
                continue;
            }
            match secrets.rewrap(key).await {
                Ok(new) => done.rewrapped.push((key.master.clone(), new)),
                // This secret's master key may be permanently lost, which must not block the rotation of the
                // others.
                Err(failure) if failure.code == ErrorCode::KeyUnavailable => lost = lost.or(Some(failure)),
                Err(failure) => {
                    broken = Some(failure);
                    break;
                }
            }
        }
        let count = done.rewrapped.len() as u64;
        if count > 0 {
            keep_keys(done, KeysWanted::Nothing).await?;
            rotated.rewrapped += count;
        }
        if let Some(failure) = broken {
            return Err(failure);
        }
        match found.next {
            Some(next) => after = next,
            None => return lost.map_or(Ok(rotated), Err),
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

    fn masters(bytes: &[u8]) -> LocalKeys {
        let lines: Vec<_> = bytes.iter().map(|byte| hex::encode([*byte; 32])).collect();
        LocalKeys::parse(&lines.join("\n")).unwrap()
    }

    fn name(master: u8) -> String {
        masters(&[master]).names().next().unwrap().to_owned()
    }

    fn id(number: usize) -> DomainKeyId {
        DomainKeyId::from_random(number as u128)
    }

    /// Master keys whose key service is unreachable when the given secret is unwrapped.
    #[derive(Debug)]
    struct Away(LocalKeys, Option<DomainKeyId>);

    impl MasterKeys for Away {
        fn wrap(&self, id: DomainKeyId, secret: [u8; 32]) -> BoxFuture<'_, Result<WrappedKey, Failure>> {
            self.0.wrap(id, secret)
        }

        fn unwrap<'a>(&'a self, key: &'a WrappedKey) -> BoxFuture<'a, Result<[u8; 32], Failure>> {
            if self.1 == Some(key.id) {
                return ready(Err(Failure::new(ErrorCode::Unavailable, "as the test wants it"))).boxed();
            }
            self.0.unwrap(key)
        }
    }

    /// A fake filer that holds these secrets and returns two per page.
    fn serve(kept: &mut [WrappedKey], done: KeysDone, wanted: KeysWanted) -> KeysFound {
        for (before, key) in done.rewrapped {
            let row = kept.iter_mut().find(|row| row.id == key.id).unwrap();
            assert_eq!(row.master, before);
            *row = key;
        }
        let KeysWanted::All(after) = wanted else { return KeysFound::default() };
        let end = after.first().map_or(0, |at| usize::from(*at)) + 2;
        let next = (end < kept.len()).then(|| vec![end as u8]);
        KeysFound { keys: kept[end - 2..end].to_vec(), next, ..KeysFound::default() }
    }

    /// Rotates secrets wrapped with these master keys. Also returns each secret's master key afterwards.
    async fn rotated(wrapped: [u8; 6], away: Option<usize>) -> (Result<Rotated, Failure>, Vec<String>) {
        let mut kept = Vec::new();
        for (number, master) in wrapped.into_iter().enumerate() {
            kept.push(masters(&[master]).wrap(id(number), [number as u8; 32]).await.unwrap());
        }
        let at_hand = Away(masters(&[OLD, NEW]), away.map(id));
        let secrets = Secrets::new(Some(Arc::new(at_hand)), ManualClock::at(0));
        let kept = Mutex::new(kept);
        let filer = |done, wanted| ready(Ok(serve(&mut kept.lock(), done, wanted)));
        let told = rotate_to(name(NEW), &secrets, filer).await;
        (told, kept.into_inner().into_iter().map(|key| key.master).collect())
    }

    #[tokio::test]
    async fn a_lost_master_key_keeps_no_other_secret_from_the_newest() {
        let (told, masters) = rotated([OLD, LOST, LOST_TOO, OLD, NEW, OLD], None).await;
        assert_eq!(masters, [NEW, LOST, LOST_TOO, NEW, NEW, NEW].map(name));
        let told = told.unwrap_err();
        assert_eq!(told.code, ErrorCode::KeyUnavailable);
        assert!(told.message.contains(&name(LOST)), "{told}");
        let (told, _) = rotated([OLD, OLD, NEW, OLD, NEW, OLD], None).await;
        assert_eq!(told, Ok(Rotated { master: name(NEW), rewrapped: 4, unchanged: 2 }));
    }

    #[tokio::test]
    async fn what_was_wrapped_anew_before_a_rotation_breaks_off_is_kept() {
        let (told, masters) = rotated([OLD; 6], Some(3)).await;
        assert_eq!(told.unwrap_err().code, ErrorCode::Unavailable);
        assert_eq!(masters, [NEW, NEW, NEW, OLD, OLD, OLD].map(name));
    }
}
