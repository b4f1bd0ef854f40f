//! Handles SIGINT and SIGTERM for graceful shutdown.

use std::future::Future;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Context;
use hay_common::clock::SharedClock;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Repeats of a signal within this interval count as one. A terminal sends SIGINT to a whole process group,
/// and another member of the group may forward it.
const SAME_WISH: Duration = Duration::from_secs(1);

/// Listens for the signals that stop a server.
pub struct Stop {
    interrupt: Signal,
    terminate: Signal,
    heard: Heard,
    clock: SharedClock,
    /// Set once `wait` has been called.
    is_awaited: Arc<AtomicBool>,
}

impl Stop {
    /// Installs the handlers, so that these signals no longer terminate the process.
    pub fn listen(clock: SharedClock) -> io::Result<Self> {
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            heard: Heard::default(),
            clock,
            is_awaited: Arc::default(),
        })
    }

    /// Returns a listener that handles signals until [`Stop::wait`] is first called, so that a slow startup
    /// can be interrupted.
    pub fn early(&self) -> anyhow::Result<Early> {
        let signals = Self::listen(self.clock.clone()).context("signals can't be received")?;
        Ok(Early { signals, is_awaited: self.is_awaited.clone() })
    }

    /// Waits for a stop signal and returns its name. A second call waits for a deliberate repeat.
    pub async fn wait(&mut self) -> &'static str {
        self.is_awaited.store(true, Ordering::SeqCst);
        loop {
            let interrupt = tokio::select! {
                _ = self.interrupt.recv() => true,
                _ = self.terminate.recv() => false,
            };
            if self.heard.counts(interrupt, self.clock.monotonic()) {
                return if interrupt { "SIGINT" } else { "SIGTERM" };
            }
        }
    }
}

/// See [`Stop::early`].
pub struct Early {
    signals: Stop,
    is_awaited: Arc<AtomicBool>,
}

impl Early {
    /// Runs `work`, but fails if a signal arrives before `work` starts waiting for signals itself.
    pub async fn or<T>(mut self, work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
        let signal = async {
            let signal = self.signals.wait().await;
            if self.is_awaited.load(Ordering::SeqCst) {
                return std::future::pending().await;
            }
            signal
        };
        tokio::select! {
            ended = work => ended,
            // The next startup can recover from an interruption at any point.
            signal = signal => anyhow::bail!("{signal} while it started; the next start recovers"),
        }
    }
}

/// Monotonic time at which each kind of signal first arrived.
#[derive(Default)]
struct Heard {
    interrupt: Option<Duration>,
    terminate: Option<Duration>,
}

impl Heard {
    /// Whether a signal is a new request to stop. The first signal is; a later one is only if its own kind
    /// first arrived at least `SAME_WISH` ago. The other kind may be the same request by another route, as
    /// when an interrupted `make run` terminates its children.
    fn counts(&mut self, interrupt: bool, now: Duration) -> bool {
        let first = self.interrupt.is_none() && self.terminate.is_none();
        let own = if interrupt { &mut self.interrupt } else { &mut self.terminate };
        let since = *own.get_or_insert(now);
        first || now.saturating_sub(since) >= SAME_WISH
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_wish_that_comes_twice_is_no_insisting() {
        let at = Duration::from_millis;
        let mut heard = Heard::default();
        assert!(heard.counts(true, at(0)));
        // The `make run` script forwards the stop as SIGTERM, possibly much later.
        assert!(!heard.counts(false, at(3)));
        assert!(!heard.counts(true, at(900)));
        assert!(heard.counts(true, at(1000)), "pressed again");

        let mut heard = Heard::default();
        assert!(heard.counts(true, at(0)));
        assert!(!heard.counts(false, at(5000)));
        assert!(heard.counts(false, at(7000)));
    }
}
