//! Remembers the successors of recently spent refresh tokens.
//!
//! Many issuers end a sign-in whose refresh token is used twice. A client repeats its ticket if a reply was lost, and
//! so does a duplicated browser tab.
//!
//! The gateway remembers the successors for 15 minutes, in memory only, so that no refresh token enters the metadata.
//! Once a client presents the successor, at most one minute remains, after which the issuer can detect a stolen token
//! again.

use std::sync::Arc;
use std::time::Duration;

use lru::LruCache;
use sha2::{Digest, Sha256};
use tokio::sync::{Mutex, OwnedMutexGuard};

use crate::limits::{SSO_OVERLAP_WINDOW, SSO_REPEAT_WINDOW, SSO_SPENT_TOKENS_MAX, SSO_SUBJECTS_MAX};

pub(super) struct Rotations(parking_lot::Mutex<LruCache<String, Arc<Mutex<SpentTokens>>>>);

/// One subject's spent tokens, newest first.
#[derive(Default)]
pub(super) struct SpentTokens(Vec<Spent>);

struct Spent {
    hash: [u8; 32],
    until: Duration,
    /// The unspent token of the same sign-in.
    latest: Arc<str>,
}

impl Rotations {
    pub fn new() -> Self {
        Self(parking_lot::Mutex::new(LruCache::unbounded()))
    }

    /// Waits until no other request uses a refresh token of this subject.
    pub async fn lock(&self, subject: &str) -> OwnedMutexGuard<SpentTokens> {
        let tokens = {
            let mut subjects = self.0.lock();
            let tokens = Arc::clone(subjects.get_or_insert(subject.to_owned(), Arc::default));
            if subjects.len() > SSO_SUBJECTS_MAX {
                subjects.pop_lru();
            }
            tokens
        };
        tokens.lock_owned().await
    }
}

fn hash(token: &str) -> [u8; 32] {
    Sha256::digest(token).into()
}

impl SpentTokens {
    /// The token to present to the issuer in place of `token`.
    pub fn latest(&mut self, token: &str, now: Duration) -> String {
        self.0.retain(|spent| now < spent.until);
        for spent in self.0.iter_mut().filter(|spent| *spent.latest == *token) {
            spent.until = spent.until.min(now + SSO_OVERLAP_WINDOW);
        }
        let hash = hash(token);
        self.0.iter().find(|spent| spent.hash == hash).map_or(token, |spent| &spent.latest).to_owned()
    }

    /// Records that the issuer has replaced `used`, which stood in for the client's token `presented`.
    pub fn record(&mut self, presented: &str, used: &str, successor: &str, now: Duration) {
        let latest: Arc<str> = successor.into();
        for spent in self.0.iter_mut().filter(|spent| *spent.latest == *used) {
            spent.latest = Arc::clone(&latest);
        }
        self.0.insert(0, Spent { hash: hash(used), until: now + SSO_REPEAT_WINDOW, latest });
        // A client's many attempts must not displace the token that it still holds.
        let presented = hash(presented);
        self.0.sort_by_key(|spent| spent.hash != presented);
        self.0.truncate(SSO_SPENT_TOKENS_MAX);
    }
}
