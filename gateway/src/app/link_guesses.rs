//! Slows down the guessing of a public link's password (docs/design/tenants.md).
//!
//! The attempts for one link from one client address form a queue. A wrong one delays the next by a fixed time, so
//! no number of them locks the link.
//!
//! An IPv6 address counts by its /64.
//!
//! Without `--trusted-proxies`, a keyed hash of the last forwarded address selects one of 16 queues of the peer. A
//! guesser behind a proxy occupies one, and a client that forges the header gets at most 16 guesses a second.

use std::net::{IpAddr, Ipv6Addr};
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use hay_cluster_client::filer::SecretHash;
use hay_common::clock::SharedClock;
use hay_common::error::{ErrorCode, Failure};
use lru::LruCache;
use parking_lot::Mutex;
use ring::hmac;

use crate::limits::{
    LINK_GUESS_INTERVAL, LINK_GUESS_LANES, LINK_GUESS_QUEUES_MAX, LINK_GUESSES_PER_QUEUE_MAX,
};

#[derive(Default)]
struct Attempts {
    /// By the monotonic clock.
    next_at: Option<Duration>,
    /// A fast digest of the right password, so that a program does not wait for the slow hash in every request.
    accepted: Vec<u8>,
}

#[derive(PartialEq, Eq, Hash)]
struct QueueId {
    link: u64,
    peer: Option<IpAddr>,
    /// Separates the clients of a proxy, without trusting the addresses that it reports.
    lane: u8,
}

type Queue = Arc<tokio::sync::Mutex<Attempts>>;

pub(crate) struct LinkGuesses {
    clock: SharedClock,
    queues: Mutex<LruCache<QueueId, Queue>>,
}

impl LinkGuesses {
    pub(crate) fn new(clock: SharedClock) -> Self {
        let queues = LruCache::sparse(NonZeroUsize::new(LINK_GUESS_QUEUES_MAX).unwrap_or(NonZeroUsize::MIN));
        Self { clock, queues: Mutex::new(queues) }
    }

    /// Returns whether `password`, whose slow hash is the result of `hash`, is the stored one.
    ///
    /// # Errors
    /// Returns `overloaded` if too many attempts are waiting, whether or not this one is right.
    pub(crate) async fn verify(
        &self,
        link: u64,
        peer: Option<IpAddr>,
        forwarded_for: Option<IpAddr>,
        stored: SecretHash,
        password: &str,
        hash: impl Future<Output = Result<[u8; 32], Failure>>,
    ) -> Result<bool, Failure> {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &stored.0);
        let digest = |bytes: &[u8]| hmac::sign(&key, bytes).as_ref().to_vec();
        let lane = forwarded_for.and_then(|client| digest(network(client).to_string().as_bytes()).pop());
        let id = QueueId { link, peer: peer.map(network), lane: lane.unwrap_or(0) % LINK_GUESS_LANES };
        let queue = Arc::clone(self.queues.lock().get_or_insert(id, Queue::default));
        // The cache holds one reference.
        if Arc::strong_count(&queue) > 1 + LINK_GUESSES_PER_QUEUE_MAX {
            return Err(too_many_attempts());
        }
        let mut attempts = queue.lock().await;
        // The right password waits too. Otherwise the lack of a quick reply would answer each guess.
        if let Some(next_at) = attempts.next_at {
            tokio::time::sleep(next_at.saturating_sub(self.clock.monotonic())).await;
        }
        // The attempt counts as wrong until it succeeds, because the client can disconnect.
        attempts.next_at = Some(self.clock.monotonic() + LINK_GUESS_INTERVAL);
        // The time that it takes to compare keyed digests reveals nothing.
        let given = digest(password.as_bytes());
        let is_right = given == attempts.accepted || digest(&hash.await?) == digest(&stored.0);
        if is_right {
            *attempts = Attempts { next_at: None, accepted: given };
        }
        Ok(is_right)
    }
}

fn too_many_attempts() -> Failure {
    Failure::new(ErrorCode::Overloaded, "too many passwords are being tried; try again in a moment")
}

/// An IPv6 client can choose the last 64 bits of its address.
fn network(peer: IpAddr) -> IpAddr {
    match peer.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << 64)).into(),
        address @ IpAddr::V4(_) => address,
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use futures::future::{join_all, pending};
    use hay_common::clock::ManualClock;
    use tokio::time::Instant;

    use super::*;

    const STORED: SecretHash = SecretHash([1; 32]);

    async fn attempt(guesses: &LinkGuesses, link: u64, peer: &str, password: &str) -> Option<bool> {
        let hash = async { Ok([u8::from(password == "right"); 32]) };
        guesses.verify(link, peer.parse().ok(), None, STORED, password, hash).await.ok()
    }

    #[tokio::test(start_paused = true)]
    async fn guesses_delay_only_their_link_and_network_and_never_lock_it() {
        let guesses = LinkGuesses::new(ManualClock::at(0));
        let start = Instant::now();
        let results = join_all((0..25).map(|_| attempt(&guesses, 1, "fd00::1", "wrong"))).await;
        assert_eq!(results.iter().flatten().count(), 1 + LINK_GUESSES_PER_QUEUE_MAX);
        assert!(start.elapsed() >= LINK_GUESS_INTERVAL * LINK_GUESSES_PER_QUEUE_MAX as u32);
        assert_eq!(attempt(&guesses, 2, "fd00::1", "right").now_or_never(), Some(Some(true)));
        assert_eq!(attempt(&guesses, 1, "fd01::1", "right").now_or_never(), Some(Some(true)));
        assert_eq!(attempt(&guesses, 1, "fd00::2", "right").now_or_never(), None);
        assert_eq!(attempt(&guesses, 1, "fd00::1", "right").await, Some(true));
    }

    #[tokio::test(start_paused = true)]
    async fn forwarded_addresses_select_a_bounded_number_of_queues() {
        let guesses = LinkGuesses::new(ManualClock::at(0));
        let answered_at_once = (0..1_000_u32).filter_map(|client| {
            let client = Some(IpAddr::from(client.to_be_bytes()));
            guesses.verify(1, None, client, STORED, "wrong", async { Ok([0; 32]) }).now_or_never()
        });
        let count = tokio::task::unconstrained(async { answered_at_once.count() }).await;
        assert_eq!(count, usize::from(LINK_GUESS_LANES));
    }

    #[tokio::test(start_paused = true)]
    async fn known_password_skips_the_hash_but_not_the_delay_of_an_abandoned_guess() {
        let guesses = LinkGuesses::new(ManualClock::at(0));
        assert_eq!(attempt(&guesses, 1, "", "right").await, Some(true));
        let at_once = |password| guesses.verify(1, None, None, STORED, password, pending()).now_or_never();
        assert_eq!(at_once("right"), Some(Ok(true)));
        assert_eq!(at_once("wrong"), None);
        assert_eq!(at_once("right"), None);
    }
}
