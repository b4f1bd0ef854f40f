//! DNS lookups for one peer, and the addresses to fall back on when they fail.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, oneshot};

use crate::limits::{DNS_LOOKUPS_MAX, DNS_LOOKUPS_PER_NAME_MAX};

/// Resolves `HOST:PORT`. It may block for many seconds.
pub(super) type Resolver = Arc<dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync>;

/// Limits the lookup threads of the process.
static LOOKUPS: Semaphore = Semaphore::const_new(DNS_LOOKUPS_MAX);

pub(super) struct Name {
    address: String,
    resolver: Resolver,
    lookups: Arc<Semaphore>,
    remembered: Mutex<Remembered>,
}

#[derive(Default)]
struct Remembered {
    /// The address of the last connection. It survives an outdated answer from one of several DNS servers.
    reached: Option<SocketAddr>,
    /// The last answer, even if it came too late for its caller.
    resolved: Vec<SocketAddr>,
}

impl Name {
    pub(super) fn new(address: &str, resolver: Resolver) -> Arc<Self> {
        let lookups = Arc::new(Semaphore::new(DNS_LOOKUPS_PER_NAME_MAX));
        Arc::new(Self { address: address.to_owned(), resolver, lookups, remembered: Mutex::default() })
    }

    pub(super) fn address(&self) -> &str {
        &self.address
    }

    /// Starts a lookup. If too many are in flight, the receiver is closed without an answer.
    pub(super) fn look_up(self: &Arc<Self>) -> oneshot::Receiver<io::Result<Vec<SocketAddr>>> {
        let (answer, receiver) = oneshot::channel();
        if let Ok(literal) = self.address.parse() {
            let _ = answer.send(Ok(vec![literal]));
        } else if let (Ok(of_name), Ok(of_process)) =
            (self.lookups.clone().try_acquire_owned(), LOOKUPS.try_acquire())
        {
            let name = self.clone();
            // A lookup cannot be cancelled. On the runtime's blocking threads, it would delay disk work and
            // the exit of the process.
            let _ = std::thread::Builder::new().name("hay-dns".to_owned()).spawn(move || {
                let result = (name.resolver)(&name.address);
                if let Ok(addresses) = &result {
                    name.remembered.lock().resolved.clone_from(addresses);
                }
                drop((of_name, of_process));
                let _ = answer.send(result);
            });
        }
        receiver
    }

    pub(super) fn remembered(&self) -> Vec<SocketAddr> {
        let remembered = self.remembered.lock();
        remembered.reached.iter().chain(&remembered.resolved).copied().collect()
    }

    /// Starts with the addresses of another port on the same host, so that the first connection need not wait for a slow
    /// lookup. The ports of a machine share its name.
    pub(super) fn inherit<'a>(&self, others: impl Iterator<Item = &'a Self>) {
        let Some((host, port)) = self.host_and_port() else { return };
        let on_host = others.filter(|other| other.host_and_port().is_some_and(|(name, _)| name == host));
        let mut addresses = on_host.map(Self::remembered).find(|found| !found.is_empty()).unwrap_or_default();
        addresses.iter_mut().for_each(|address| address.set_port(port));
        self.remembered.lock().resolved = addresses;
    }

    fn host_and_port(&self) -> Option<(&str, u16)> {
        let (host, port) = self.address.rsplit_once(':')?;
        Some((host, port.parse().ok()?))
    }

    pub(super) fn record_reached(&self, address: SocketAddr) {
        self.remembered.lock().reached = Some(address);
    }

    /// Forgets addresses at which the peer was not found, because they may be given to another process.
    pub(super) fn forget(&self, failed: &[SocketAddr]) {
        let mut remembered = self.remembered.lock();
        remembered.reached.take_if(|address| failed.contains(address));
        remembered.resolved.retain(|address| !failed.contains(address));
    }
}
