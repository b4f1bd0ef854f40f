//! Creates the administrator's token in a filer's `DIR/credentials.toml` and registers it with the filers.
//!
//! Filers start concurrently, and an operator may take the file from any of them. The first token is
//! therefore derived from the cluster key, so all filers agree on it without coordination. The file is
//! written once the token is registered.
//!
//! A holder of the cluster key can act as a filer anyway. Filers never overwrite the file. A single `hay server` and
//! `--new-token` use random tokens. The first token is registered only with the first tenant, so a restart cannot
//! revive it.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use hay_cluster_client::FilerClient;
use hay_common::error::{ErrorCode, Failure, Remedy};
use hay_filer::{Filer, TokenHash};
use hay_rpc::{Credentials as Signer, Role, remote_filer};
use tokio::task::JoinHandle;

use super::start::Environment;
use crate::directory::{Credentials, DataDirectory, DirectoryError, FIRST_TENANT, GatewayAddress};

/// Retry interval while the filers have no leader.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// An administrator's token and the file that holds it.
pub struct Administrator {
    credentials: Credentials,
    stored_hash: [u8; 32],
    path: PathBuf,
    /// Whether the file has already been written.
    is_written: bool,
    /// Register the token even if administrators already exist.
    renew: bool,
}

impl Administrator {
    /// Uses the token in the credentials file. Without that file, generates a random token if `renew` is set,
    /// or else derives one from the cluster key.
    pub fn for_directory(
        env: &Environment,
        directory: &DataDirectory,
        address: GatewayAddress,
        renew: bool,
    ) -> Result<Self, DirectoryError> {
        let (disk, path) = (env.disk.as_ref(), directory.join("credentials.toml"));
        let existing = match Credentials::load(disk, &path) {
            // The filer serves without this file, and the token may still be legible in it.
            Err(error @ DirectoryError::Damaged { .. }) => {
                let kept = path.with_extension("toml.corrupt");
                disk.rename(&path, &kept)
                    .map_err(|source| DirectoryError::Io { path: path.clone(), source })?;
                tracing::warn!(%error, path = %kept.display(), "credentials file quarantined");
                None
            }
            existing => existing?,
        };
        let is_written = existing.is_some() || renew;
        let renew = renew && existing.is_none();
        let credentials = match existing {
            Some(existing) => {
                let ca_file = address.ca_file.or_else(|| existing.ca_file.clone());
                let address = GatewayAddress { ca_file, ..address };
                existing.update(disk, &path, address)?.follow_key(disk, &path, &env.key)?
            }
            None if renew => Credentials::generate(address, env.random.as_ref()),
            None => Credentials::new(address, env.key.seeds().current().first_token()),
        };
        if renew {
            // Store a new token before registering it. After a crash in between, the next startup checks the
            // token and warns that it is unknown.
            credentials.store(disk, &path)?;
        }
        Ok(Self { stored_hash: credentials.stored_hash(&env.key), credentials, path, is_written, renew })
    }

    /// Starts to register the token. The metadata may be new, so the filer is not ready until then.
    pub fn start_registration(self, filer: Arc<Filer>, env: RegistrationDeps) -> JoinHandle<()> {
        filer.set_awaits_administrator(true);
        tokio::spawn(async move {
            self.register(&filer, &env).await;
            filer.set_awaits_administrator(false);
        })
    }

    /// Registers the token as soon as the filers have a leader, then writes the file.
    async fn register(self, filer: &Filer, env: &RegistrationDeps) {
        let is_registered = loop {
            match self.try_register(filer, env).await {
                Ok(is_registered) => break is_registered,
                Err(failure) => {
                    tracing::debug!(%failure, "administrator token not registered yet");
                    if matches!(failure.code.remedy(), Remedy::FixRequest | Remedy::GiveUp) {
                        // Such a refusal can last, and must not keep the filer from serving.
                        filer.set_awaits_administrator(false);
                    }
                    tokio::time::sleep(RETRY_INTERVAL).await;
                }
            }
        };
        let path = self.path.display();
        match (is_registered, self.is_written) {
            (true, true) => {}
            (true, false) => match self.credentials.store(env.disk.as_ref(), &self.path) {
                Ok(()) => tracing::info!(%path, "administrator credentials written"),
                Err(error) => tracing::error!(%path, %error, "cannot write administrator credentials"),
            },
            (false, true) => tracing::warn!(
                %path,
                "administrator token is revoked or belongs to another cluster; move the file away and start \
                 once with --new-token"
            ),
            (false, false) => tracing::warn!(
                %path,
                "credentials file is missing and the initial token is no longer valid; copy the file from \
                 another filer, or start once with --new-token"
            ),
        }
    }

    async fn try_register(&self, filer: &Filer, env: &RegistrationDeps) -> Result<bool, Failure> {
        let token = self.stored_hash;
        match filer.bootstrap_once(FIRST_TENANT, TokenHash(token), self.renew).await {
            Err(failure) if failure.code == ErrorCode::NotLeader => {
                let Some(address) = filer.leader_address() else { return Err(failure) };
                let channels = env
                    .signer
                    .channels(&address, Role::Filer)
                    .map_err(|error| Failure::new(ErrorCode::Unavailable, error.to_string()))?;
                let leader = remote_filer(channels, env.signer.clone());
                let leader = FilerClient::new(leader, env.clock.clone(), env.random.clone());
                // A leader that hangs must not keep its successor from becoming ready. A short timeout would end every
                // call to a distant leader too.
                let leader_lost = async {
                    while filer.leader_address().as_ref() == Some(&address) {
                        tokio::time::sleep(RETRY_INTERVAL).await;
                    }
                };
                tokio::select! {
                    result = leader.bootstrap(FIRST_TENANT, token, self.renew) => result,
                    () = leader_lost => Err(failure),
                }
            }
            result => result,
        }
    }
}

/// Dependencies for registering the token with the leader.
pub struct RegistrationDeps {
    pub disk: hay_common::disk::SharedDisk,
    pub clock: hay_common::clock::SharedClock,
    pub random: hay_common::random::SharedRandom,
    /// Signs calls with the filer role.
    pub signer: Signer,
}

#[cfg(test)]
mod tests {
    use hay_common::clock::SystemClock;
    use hay_common::disk::RealDisk;
    use hay_common::ids::{ClusterId, NodeId};
    use hay_common::random::SeededRandom;
    use hay_filer::{FilerConfig, FilerDeps};
    use hay_rpc::Peer;
    use hay_rpc::credential::ClusterKey;

    use super::*;

    #[tokio::test]
    async fn new_filer_is_not_ready_until_the_token_is_registered() {
        let dir = tempfile::tempdir().unwrap();
        let (disk, clock, random) = (RealDisk::shared(), SystemClock::shared(), SeededRandom::shared(1));
        let key = Arc::new(ClusterKey::from_seed(ClusterId::from_random(1), &[1; 32]).unwrap());
        let config = FilerConfig::new(dir.path().join("filer"), key.cluster());
        let deps = FilerDeps { disk: disk.clone(), clock: clock.clone(), random: random.clone() };
        let filer = Filer::start(FilerConfig { free_space_reserve_bytes: 0, ..config }, deps).await.unwrap();
        while filer.ready().is_err() {
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        let credentials =
            Credentials::generate(GatewayAddress::new("http://127.0.0.1:8080"), random.as_ref());
        let path = dir.path().join("credentials.toml");
        let stored_hash = credentials.stored_hash(&key);
        let administrator =
            Administrator { credentials, stored_hash, path: path.clone(), is_written: false, renew: false };
        let signer =
            Signer::new(key, Peer { role: Role::Filer, node: NodeId::from_random(1) }, clock.clone());

        // The runtime has one thread, so the registration cannot run before this task awaits it.
        let registration =
            administrator.start_registration(filer.clone(), RegistrationDeps { disk, clock, random, signer });
        assert!(filer.ready().unwrap_err().contains("administrator's token"));
        registration.await.unwrap();
        assert_eq!(filer.ready(), Ok(()));
        assert!(path.exists());
        filer.shutdown().await.unwrap();
    }
}
