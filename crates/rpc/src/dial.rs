//! Opens the TCP connections between processes, without waiting long for a host that is switched off or for
//! DNS.
//!
//! A host that is switched off sends no reset, so only timeouts reveal it. The kernel closes established
//! connections to it (see [`configure`]). After one connection attempt has timed out, further attempts fail at
//! once, as if they were refused, until a background probe reaches the peer again.
//!
//! DNS caches can hold a restarted server's old address, so that server reports itself ready only once it can reach
//! its own name. With TLS, clients also detect that another server now has that address. Servers do not learn
//! addresses from callers: a filer could then lead while gateways cannot reach it.

mod names;

use std::collections::HashMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};

use futures::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use rustix::net::sockopt;
use tokio::net::TcpStream;
use tokio::time::MissedTickBehavior;

use crate::limits::{
    DIAL_IDLE_PROBES_MAX, DIAL_RETRY_INTERVAL, DIAL_TARGETS_MAX, DIAL_TIMEOUT, TCP_KEEPALIVE_INTERVAL,
    TCP_SILENCE_TIMEOUT,
};
use names::{Name, Resolver};

/// Every address that this process has dialled. All channels to a peer share what is known about it.
static TARGETS: LazyLock<Mutex<HashMap<String, Arc<Target>>>> = LazyLock::new(Mutex::default);

/// Connects to `address` (`HOST:PORT`). The socket has the options of [`configure`].
pub async fn connect(address: &str) -> io::Result<TcpStream> {
    let stream = match address.parse::<SocketAddr>() {
        // This host cannot be switched off while the process runs.
        Ok(local) if is_local(local) => TcpStream::connect(local).await?,
        _ => target(address).connect().await?,
    };
    configure(&stream)?;
    Ok(stream)
}

/// Records that `address` is listed as a master or filer. It is resolved in the background, so that a first
/// connection to it succeeds even if DNS is down by then.
pub fn add_member(address: &str) {
    if address.parse::<SocketAddr>().is_err() {
        let target = target(address);
        target.is_member.store(true, Ordering::Relaxed);
        drop(target.name.look_up());
    }
}

/// Whether `address` is a name that was passed to [`add_member`].
pub(crate) fn is_member(address: &str) -> bool {
    TARGETS.lock().get(address).is_some_and(|target| target.is_member.load(Ordering::Relaxed))
}

/// Stops falling back on `wrong` for `address`, because another process answered there.
pub fn forget(address: &str, wrong: SocketAddr) {
    target(address).name.forget(&[wrong]);
}

/// Sets the options of an internal connection, dialled or accepted. The kernel closes the connection when the
/// peer's host has acknowledged nothing for [`TCP_SILENCE_TIMEOUT`]. Unlike a ping, this needs no reply from
/// the peer's process, which may only be busy.
///
/// The kernel applies the same timeout to a receive window that stays closed. A process that reads nothing for
/// that long from a full socket therefore loses the connection too, and its callers retry.
pub fn configure(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    // A connection that was already reset has no peer address. Its first read reports the error.
    if stream.peer_addr().is_ok_and(|peer| !is_local(peer)) {
        detect_silence(stream)?;
    }
    Ok(())
}

fn detect_silence(stream: &TcpStream) -> io::Result<()> {
    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, TCP_KEEPALIVE_INTERVAL)?;
    sockopt::set_tcp_keepintvl(stream, TCP_KEEPALIVE_INTERVAL)?;
    Ok(sockopt::set_tcp_user_timeout(stream, TCP_SILENCE_TIMEOUT.as_millis() as u32)?)
}

fn is_local(address: SocketAddr) -> bool {
    address.ip().to_canonical().is_loopback()
}

fn target(address: &str) -> Arc<Target> {
    let mut targets = TARGETS.lock();
    if let Some(target) = targets.get(address) {
        return target.clone();
    }
    if targets.len() >= DIAL_TARGETS_MAX {
        targets.retain(|_, target| target.is_member.load(Ordering::Relaxed));
    }
    let target = Target::new(address, Arc::new(|address| Ok(address.to_socket_addrs()?.collect())));
    target.name.inherit(targets.values().map(|other| &*other.name));
    targets.insert(address.to_owned(), target.clone());
    target
}

/// One `HOST:PORT`, and whether it is known to be unreachable.
struct Target {
    name: Arc<Name>,
    is_member: AtomicBool,
    /// Set while the background probe runs.
    outage: Mutex<Option<Outage>>,
}

struct Outage {
    /// Why the last attempt failed.
    cause: String,
    /// Number of probes since a caller last wanted a connection.
    idle_probes: u32,
}

impl Target {
    fn new(address: &str, resolver: Resolver) -> Arc<Self> {
        Arc::new(Self {
            name: Name::new(address, resolver),
            is_member: AtomicBool::new(false),
            outage: Mutex::new(None),
        })
    }

    async fn connect(self: Arc<Self>) -> io::Result<TcpStream> {
        if let Some(outage) = self.outage.lock().as_mut() {
            outage.idle_probes = 0;
            return Err(io::Error::new(io::ErrorKind::HostUnreachable, outage.cause.clone()));
        }
        let result = self.attempt().await;
        if let Err(error) = &result
            && error.kind() == io::ErrorKind::TimedOut
            && self.outage.lock().replace(Outage { cause: error.to_string(), idle_probes: 0 }).is_none()
        {
            tracing::warn!(address = self.name.address(), %error, "peer unreachable");
            tokio::spawn(Probe(self).run());
        }
        result
    }

    /// Connects to the addresses that DNS returns. Remembered addresses may belong to another process by now,
    /// so they join the race only once the lookup has failed or is late.
    async fn attempt(&self) -> io::Result<TcpStream> {
        let mut lookups = FuturesUnordered::from_iter([self.name.look_up()]);
        let mut connects = FuturesUnordered::new();
        let mut tried = Vec::new();
        let mut last_error = None;
        let mut deadline = std::pin::pin!(tokio::time::sleep(DIAL_TIMEOUT));
        let mut retry = tokio::time::interval(DIAL_RETRY_INTERVAL);
        retry.set_missed_tick_behavior(MissedTickBehavior::Delay);
        retry.reset();
        let mut has_answer = false;
        let error = loop {
            let candidates = tokio::select! {
                biased;
                Some((address, connected)) = connects.next() => match connected {
                    Ok(stream) => {
                        self.name.record_reached(address);
                        return Ok(stream);
                    }
                    Err(error) => {
                        last_error = Some(error);
                        self.name.remembered()
                    }
                },
                Some(answer) = lookups.next() => match answer {
                    // No lookup could be started.
                    Err(_) => self.name.remembered(),
                    Ok(answer) => {
                        has_answer = true;
                        answer.unwrap_or_else(|error| {
                            last_error = Some(error);
                            self.name.remembered()
                        })
                    }
                },
                () = &mut deadline => break self.timed_out(&tried),
                _ = retry.tick() => {
                    // The query may be lost, and another DNS server may have a newer answer.
                    lookups.push(self.name.look_up());
                    self.name.remembered()
                }
            };
            for address in candidates {
                if !tried.contains(&address) {
                    tried.push(address);
                    connects.push(async move { (address, TcpStream::connect(address).await) });
                }
            }
            if let Some(error) = last_error.take_if(|_| has_answer && connects.is_empty()) {
                break error;
            }
        };
        self.name.forget(&tried);
        Err(error)
    }

    fn timed_out(&self, tried: &[SocketAddr]) -> io::Error {
        let address = self.name.address();
        let text = match tried.last() {
            Some(ip) => format!("{address} ({}) does not answer; check its host and the network", ip.ip()),
            None => format!("the DNS lookup of {address} timed out; check the name servers"),
        };
        io::Error::new(io::ErrorKind::TimedOut, text)
    }
}

/// Dials an unreachable peer until it answers or callers stop asking for it. Dropping it ends the outage.
struct Probe(Arc<Target>);

impl Probe {
    async fn run(self) {
        while let Err(error) = self.0.attempt().await {
            match self.0.outage.lock().as_mut() {
                Some(outage) if outage.idle_probes < DIAL_IDLE_PROBES_MAX => {
                    *outage = Outage { cause: error.to_string(), idle_probes: outage.idle_probes + 1 };
                }
                _ => return,
            }
            if error.kind() != io::ErrorKind::TimedOut {
                tokio::time::sleep(DIAL_RETRY_INTERVAL).await;
            }
        }
        tracing::info!(address = self.0.name.address(), "peer reachable again");
    }
}

impl Drop for Probe {
    fn drop(&mut self) {
        *self.0.outage.lock() = None;
    }
}

#[cfg(test)]
mod tests;
