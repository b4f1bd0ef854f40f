//! Runs at most one lookup for each name, and remembers its answer for the callers of a slow next one.

use std::collections::HashMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use hay_common::clock::SharedClock;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::limits::{ANSWER_AGE_MAX, LOOKUP_TIMEOUT, SLOW_LOOKUP};

/// A failure is remembered too, so that callers do not wait again and again while all name servers are down.
type Answer = Result<Vec<SocketAddr>, String>;

/// It may block for many seconds.
type BlockingResolver = Arc<dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync>;

pub(crate) struct Names {
    resolver: BlockingResolver,
    clock: SharedClock,
    /// The latest lookup of each name.
    lookups: Mutex<HashMap<String, Lookup>>,
}

#[derive(Clone)]
struct Lookup {
    started_at: Duration,
    answer: watch::Receiver<Option<Answer>>,
    /// The answer of the lookup before this one, if that was recent.
    previous: Option<Answer>,
}

impl Lookup {
    fn is_running(&self) -> bool {
        self.answer.borrow().is_none() && self.answer.has_changed().is_ok()
    }
}

impl Names {
    pub fn of_system(clock: SharedClock) -> Self {
        Self::new(Arc::new(|host| Ok((host, 0).to_socket_addrs()?.collect())), clock)
    }

    fn new(resolver: BlockingResolver, clock: SharedClock) -> Self {
        Self { resolver, clock, lookups: Mutex::default() }
    }

    pub async fn resolve(&self, host: &str) -> Answer {
        let Lookup { started_at, mut answer, previous } = self.running_lookup(host)?;
        let age = self.clock.monotonic().saturating_sub(started_at);
        let previous = previous.filter(|_| age < LOOKUP_TIMEOUT);
        let wait = if previous.is_some() { SLOW_LOOKUP } else { LOOKUP_TIMEOUT };
        drop(timeout(wait.saturating_sub(age), answer.wait_for(Option::is_some)).await);
        let latest = answer.borrow().clone();
        latest.or(previous).unwrap_or_else(|| Err("the DNS lookup timed out".to_owned()))
    }

    /// Starts one if there is none.
    fn running_lookup(&self, host: &str) -> Result<Lookup, String> {
        let mut lookups = self.lookups.lock();
        let now = self.clock.monotonic();
        lookups.retain(|_, lookup| lookup.is_running() || now < lookup.started_at + ANSWER_AGE_MAX);
        let previous = match lookups.get(host) {
            Some(lookup) if lookup.is_running() => return Ok(lookup.clone()),
            Some(lookup) => lookup.answer.borrow().clone(),
            None => None,
        };
        let (sender, answer) = watch::channel(None);
        let (resolver, name) = (self.resolver.clone(), host.to_owned());
        let look_up = move || drop(sender.send(Some(resolver(&name).map_err(|error| error.to_string()))));
        // A lookup cannot be cancelled. On the runtime's blocking threads, it would delay the exit of the process.
        let thread = std::thread::Builder::new().name("hay-dns".to_owned());
        thread.spawn(look_up).map_err(|error| format!("the DNS lookup cannot start: {error}"))?;
        let lookup = Lookup { started_at: now, answer, previous };
        lookups.insert(host.to_owned(), lookup.clone());
        Ok(lookup)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use tokio::time::Instant;

    use super::*;
    use crate::tests::clock;

    const HOST: &str = "bucket.test";

    /// Each lookup blocks until the test sends its result.
    struct Fixture {
        names: Names,
        results: mpsc::Sender<io::Result<Vec<SocketAddr>>>,
    }

    impl Fixture {
        fn new() -> Self {
            let (results, received) = mpsc::channel();
            let received = Mutex::new(received);
            let resolver = move |_: &str| received.lock().recv().map_err(io::Error::other)?;
            Self { names: Names::new(Arc::new(resolver), clock()), results }
        }

        /// Ends the running lookup, or a new one. It blocks, so that the paused clock stands still.
        fn answer(&self, result: io::Result<Vec<SocketAddr>>) {
            let lookup = self.names.running_lookup(HOST).unwrap();
            self.results.send(result).unwrap();
            while lookup.is_running() {
                std::thread::yield_now();
            }
        }

        /// The answer, and how long it took on the paused clock.
        async fn resolve(&self) -> (Answer, Duration) {
            let start = Instant::now();
            (self.names.resolve(HOST).await, start.elapsed())
        }
    }

    fn addresses(last_byte: u8) -> Vec<SocketAddr> {
        vec![([127, 0, 0, last_byte], 0).into()]
    }

    #[tokio::test(start_paused = true)]
    async fn slow_lookup_yields_the_previous_answer_and_then_replaces_it() {
        let fixture = Fixture::new();
        fixture.answer(Ok(addresses(1)));
        assert_eq!(fixture.resolve().await, (Ok(addresses(1)), SLOW_LOOKUP));
        let (answer, wait) = fixture.resolve().await;
        assert!(answer == Ok(addresses(1)) && wait.is_zero(), "the second caller joins the same lookup");
        fixture.answer(Ok(addresses(2)));
        assert_eq!(fixture.resolve().await.0, Ok(addresses(2)));
        fixture.answer(Err(io::Error::other("no such name")));
        assert_eq!(fixture.resolve().await, (Err("no such name".to_owned()), SLOW_LOOKUP));
    }

    #[tokio::test(start_paused = true)]
    async fn old_answer_is_not_used() {
        let fixture = Fixture::new();
        fixture.answer(Ok(addresses(1)));
        tokio::time::advance(ANSWER_AGE_MAX).await;
        assert_eq!(fixture.resolve().await, (Err("the DNS lookup timed out".to_owned()), LOOKUP_TIMEOUT));
    }

    #[tokio::test]
    async fn first_caller_waits_for_the_answer() {
        let fixture = Fixture::new();
        let late = async {
            tokio::time::sleep(2 * SLOW_LOOKUP).await;
            fixture.results.send(Ok(addresses(1))).unwrap();
        };
        assert_eq!(tokio::join!(fixture.names.resolve(HOST), late).0, Ok(addresses(1)));
    }
}
