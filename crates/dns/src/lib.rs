//! Name lookups for outside services, and timeouts that do not count them.
//!
//! If the first name server is down, the system's resolver waits 5 s for each query before it asks the next one. A
//! timeout that is short enough to notice a dead host would then fail every request. A client therefore resolves names
//! with [`lookup`] or [`Resolver`], and limits its requests with [`timeout`].

mod deadline;
mod limits;
mod names;
#[cfg(test)]
mod tests;

use std::io;
use std::net::SocketAddr;
use std::sync::LazyLock;
use std::time::Duration;

use hay_common::clock::{SharedClock, SystemClock};
use reqwest::dns::{Addrs, Name, Resolve, Resolving};

pub use crate::deadline::{Elapsed, repeat_during_lookup};
pub use crate::limits::LOOKUP_TIMEOUT;
use crate::names::Names;

/// The system's resolver takes real time, and all clients of a process share it.
static CLOCK: LazyLock<SharedClock> = LazyLock::new(SystemClock::shared);
static NAMES: LazyLock<Names> = LazyLock::new(|| Names::of_system(CLOCK.clone()));

/// Like [`tokio::time::timeout`], but does not count the time that `future` spends in [`lookup`].
pub fn timeout<F: Future>(limit: Duration, future: F) -> impl Future<Output = Result<F::Output, Elapsed>> {
    deadline::timeout(CLOCK.clone(), limit, future)
}

/// Resolves a host name or an IP address. If the name servers are slow, it returns their previous answer.
pub async fn lookup(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    if let Ok(ip) = host.parse() {
        return Ok(vec![SocketAddr::new(ip, port)]);
    }
    let mut addresses = deadline::uncounted(NAMES.resolve(host)).await.map_err(io::Error::other)?;
    addresses.iter_mut().for_each(|address| address.set_port(port));
    Ok(addresses)
}

/// Makes an HTTP client use [`lookup`].
pub struct Resolver;

impl Resolve for Resolver {
    fn resolve(&self, name: Name) -> Resolving {
        Box::pin(async move {
            let addresses: Addrs = Box::new(lookup(name.as_str(), 0).await?.into_iter());
            Ok(addresses)
        })
    }
}
