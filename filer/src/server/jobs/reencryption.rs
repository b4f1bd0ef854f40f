//! Re-encrypts the secrets of access keys, so that a retired cluster key cannot read them in later backups.
//!
//! Once a key is retired, no gateway encrypts with it, so one scan by each leader finds all of them.

use std::sync::Arc;
use std::time::Duration;

use hay_common::error::Failure;
use hay_common::ids::KeyId;
use hay_jobs::{Job, Next, Progress};
use hay_namespace::command::Op;
use hay_namespace::tenants::stored_secrets;
use hay_rpc::credential::ClusterKey;
use hay_rpc::rotation::Step;
use hay_rpc::secrets::{SecretCipher, imported_owner};

use super::leadership::{Leadership, RETRY_DELAY, STANDBY, standby_if_deposed};
use crate::server::Filer;
use crate::server::core::Core;
use crate::store::Effort;

impl Filer {
    /// Starts re-encrypting stored secrets, if `key` has completed a rotation.
    pub fn reencrypt_secrets(&self, key: &ClusterKey) {
        if key.seeds().last_step() == Some(Step::Retire) {
            let (core, leadership) = (self.core.clone(), Leadership::watch(&self.core));
            self.start_job(Reencryption {
                core,
                leadership,
                cipher: key.access_key_cipher(),
                after: None,
                done: 0,
            });
        }
    }
}

struct Reencryption {
    core: Arc<Core>,
    leadership: Leadership,
    cipher: SecretCipher,
    after: Option<KeyId>,
    /// The secrets that this scan has replaced.
    done: u64,
}

impl Job for Reencryption {
    const NAME: &'static str = "secret-reencryption";
    type Error = Failure;

    async fn run(&mut self, _progress: &Progress) -> Result<Next, Failure> {
        if !self.leadership.is_leader() {
            return Ok(STANDBY);
        }
        standby_if_deposed(self.next_page().await, RETRY_DELAY)
    }

    async fn wakeup(&mut self) {
        self.leadership.changed().await;
    }
}

impl Reencryption {
    async fn next_page(&mut self) -> Result<Next, Failure> {
        self.core.backend.read_barrier().await?;
        let after = self.after;
        let page = self.core.reader.query(Effort::Large, move |rows| stored_secrets(rows, after)).await?;
        let Some(last) = page.last().map(|(id, _)| *id) else {
            tracing::info!(changed = self.done, "stored secrets re-encrypted");
            (self.after, self.done) = (None, 0);
            return Ok(Next::Idle(Duration::MAX));
        };
        let mut changed = Vec::new();
        for (id, mut row) in page {
            let reencrypt =
                |owner: &[u8]| self.cipher.reencrypt(owner, &row.encrypted.0, self.core.random.as_ref());
            let encrypted = reencrypt(id.as_bytes()).or_else(|| reencrypt(&imported_owner(id)));
            if let Some(encrypted) = encrypted {
                row.encrypted.0 = encrypted;
                changed.push((id, row));
            }
        }
        if !changed.is_empty() {
            self.done += self.core.propose_step(Op::ReencryptSecrets(changed)).await?.done;
        }
        self.after = Some(last);
        Ok(Next::Continue)
    }
}
