//! Fails over between the database's hosts, including past one that accepts connections and then hangs.
//!
//! The driver's own timeout covers only the TCP handshake, and keepalives are answered by the kernel of a
//! hung host. Statements cannot have a deadline on this side either, because a commit may wait for a standby
//! for any time. So each address in use gets a health check on a connection of its own. If that goes
//! unanswered, all connections to the address are closed, and their users retry as after any lost connection.

use std::collections::HashMap;
use std::future::pending;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use deadpool_postgres::ClientWrapper;
use futures::FutureExt;
use parking_lot::Mutex;
use tokio::net::lookup_host;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_postgres::config::SslMode;
use tokio_postgres::{Error, NoTls};
use tokio_postgres_rustls::MakeRustlsConnect;

use super::options::{Host, Settings};
use super::setup::{Setup, is_unknown_setting};
use super::tls;
use crate::limits::POSTGRES_HEALTH_CHECK_INTERVAL;
use crate::postgres::error::{OpenError, describe};

/// No host completed a connection.
#[derive(Debug, Default, thiserror::Error)]
#[error("{}", attempts.join("; "))]
pub(in crate::postgres) struct ConnectError {
    /// Each host that was tried, and why it failed.
    attempts: Vec<String>,
    /// The last error that a server itself reported, such as a wrong password.
    pub server_error: Option<Error>,
}

impl ConnectError {
    fn add(&mut self, host: &Host, reason: &str) {
        let attempt = format!("host {host}: {reason}");
        // All addresses of a host often fail with the same error.
        if !self.attempts.contains(&attempt) {
            self.attempts.push(attempt);
        }
    }

    fn add_error(&mut self, host: &Host, error: Error) {
        let certificate_hint =
            tls::certificate_hint(&error).map(|text| format!("; {text}")).unwrap_or_default();
        let mode_hint = match error.code().is_some_and(is_unknown_setting) {
            true => "; CockroachDB needs --path-index-mode distributed",
            false => "",
        };
        self.add(host, &format!("{}{certificate_hint}{mode_hint}", describe(&error)));
        if error.code().is_some() {
            self.server_error = Some(error);
        }
    }
}

impl From<ConnectError> for OpenError {
    fn from(error: ConnectError) -> Self {
        Self::Database(error.to_string())
    }
}

/// The index of a host, and one of its addresses unless it is a Unix socket.
type Endpoint = (usize, Option<IpAddr>);

/// The database's hosts and what is known about them.
pub(super) struct Hosts {
    pub settings: Settings,
    /// The index of the host to try first, so that only one connection waits for a hung host.
    preferred_host: AtomicUsize,
    /// The address that last hung. It is tried after its host's other addresses.
    hung_address: Mutex<Option<IpAddr>>,
    /// The endpoints that have a health check. Dropping the sender closes an endpoint's connections.
    monitored: Mutex<HashMap<Endpoint, watch::Sender<()>>>,
}

impl Hosts {
    pub fn new(settings: Settings) -> Self {
        Self {
            settings,
            preferred_host: AtomicUsize::new(0),
            hung_address: Mutex::default(),
            monitored: Mutex::default(),
        }
    }

    /// Connects to the first host that allows writes, and runs `setup` there.
    pub async fn connect(self: &Arc<Self>, setup: &Setup) -> Result<ClientWrapper, ConnectError> {
        let Settings { hosts, timeout: connect_timeout, load_balances, .. } = &self.settings;
        let mut errors = ConnectError::default();
        let first = self.preferred_host.load(Ordering::Relaxed);
        for (index, host) in hosts.iter().enumerate().cycle().skip(first).take(hosts.len()) {
            let addresses = self.resolve(host).await.unwrap_or_else(|reason| {
                errors.add(host, &reason);
                Vec::new()
            });
            for address in addresses {
                let attempt = async {
                    let connection = self.open((index, address), host, true).await?;
                    setup.run(&connection).await.map(|()| connection)
                };
                match timeout(*connect_timeout, Box::pin(attempt)).await {
                    Ok(Ok(connection)) => {
                        if !errors.attempts.is_empty() && index != first {
                            tracing::warn!(%host, skipped = %errors, "using another database host");
                        }
                        self.prefer(index + usize::from(*load_balances));
                        return Ok(connection);
                    }
                    Ok(Err(error)) => errors.add_error(host, error),
                    Err(_) => {
                        // Record the hang now, because the caller may give up before the next host answers.
                        self.avoid(index, address);
                        errors.add(
                            host,
                            &format!("no answer within {} s (connect_timeout)", connect_timeout.as_secs()),
                        );
                    }
                }
            }
        }
        Err(errors)
    }

    fn prefer(&self, index: usize) {
        self.preferred_host.store(index % self.settings.hosts.len(), Ordering::Relaxed);
    }

    fn avoid(&self, index: usize, address: Option<IpAddr>) {
        self.prefer(index + 1);
        *self.hung_address.lock() = address;
    }

    async fn resolve(&self, host: &Host) -> Result<Vec<Option<IpAddr>>, String> {
        if host.is_unix_socket() || host.address.is_some() {
            return Ok(vec![host.address]);
        }
        let found = timeout(self.settings.timeout, lookup_host((host.name.as_str(), host.port))).await;
        let found = found.map_err(|_| "the name lookup timed out".to_owned())?;
        let mut addresses: Vec<_> =
            found.map_err(|error| error.to_string())?.map(|endpoint| Some(endpoint.ip())).collect();
        let hung_address = *self.hung_address.lock();
        addresses.sort_by_key(|address| *address == hung_address);
        Ok(addresses)
    }

    /// Connects to one endpoint, without a timeout.
    async fn open(
        self: &Arc<Self>,
        endpoint: Endpoint,
        host: &Host,
        is_monitored: bool,
    ) -> Result<ClientWrapper, Error> {
        let mut config = self.settings.config.clone();
        config.host(&host.name).port(host.port);
        if let Some(address) = endpoint.1 {
            config.hostaddr(address);
        }
        // Connection errors are reported by the pending statement. Like libpq, use no TLS on Unix sockets.
        let (client, connection) = match self.settings.tls.clone().filter(|_| !host.is_unix_socket()) {
            None => {
                let (client, connection) = config.ssl_mode(SslMode::Disable).connect(NoTls).await?;
                (client, connection.boxed())
            }
            Some(tls) => {
                let tls = MakeRustlsConnect::new(tls);
                let (client, connection) = config.ssl_mode(SslMode::Require).connect(tls).await?;
                (client, connection.boxed())
            }
        };
        let health = is_monitored.then(|| self.subscribe(endpoint));
        let host_hung = async {
            match health {
                Some(mut health) => _ = health.changed().await,
                None => pending().await,
            }
        };
        let task = tokio::spawn(async {
            tokio::select! {
                _ = connection => {}
                () = host_hung => {}
            }
        });
        Ok(ClientWrapper::new(client, task))
    }

    /// Returns a channel that closes if the endpoint hangs. Starts its health check if there is none.
    fn subscribe(self: &Arc<Self>, endpoint: Endpoint) -> watch::Receiver<()> {
        let start = || {
            tokio::spawn(self.clone().monitor(endpoint));
            watch::Sender::new(())
        };
        self.monitored.lock().entry(endpoint).or_insert_with(start).subscribe()
    }

    /// Checks an endpoint until it hangs or has no connections left.
    async fn monitor(self: Arc<Self>, endpoint: Endpoint) {
        let Some(host) = self.settings.hosts.get(endpoint.0) else { return };
        let mut connection: Option<ClientWrapper> = None;
        loop {
            sleep(POSTGRES_HEALTH_CHECK_INTERVAL).await;
            if self.forget_if_unused(endpoint) {
                return;
            }
            // An error also shows that the host is not hung, so only a timeout fails the check.
            let mut check = pin!(async {
                match connection.as_ref().filter(|connection| !connection.is_closed()) {
                    Some(connection) => _ = connection.batch_execute("SELECT 1").await,
                    None => connection = Box::pin(self.open(endpoint, host, false)).await.ok(),
                }
            });
            // Wait in two halves, so that one stall of this process is not blamed on the host.
            let half = self.settings.timeout / 2;
            if timeout(half, &mut check).await.is_err() && timeout(half, &mut check).await.is_err() {
                tracing::warn!(%host, "database host does not answer; closing its connections");
                self.avoid(endpoint.0, endpoint.1);
                self.monitored.lock().remove(&endpoint);
                return;
            }
        }
    }

    fn forget_if_unused(&self, endpoint: Endpoint) -> bool {
        let mut monitored = self.monitored.lock();
        monitored.get(&endpoint).is_none_or(watch::Sender::is_closed) && monitored.remove(&endpoint).is_some()
    }
}
