//! Fails over between the database's hosts, including past one that accepts connections and then hangs.
//!
//! The driver's own timeout covers only the TCP handshake, and keepalives are answered by the kernel of a
//! hung host. Statements cannot have a deadline on this side either, because a commit may wait for a standby
//! for any time. So each address in use gets a health check on a connection of its own. If that goes
//! unanswered, all connections to the address are closed, and their users retry as after any lost connection.
//! New connections try the address last until it answers again.

use std::collections::HashMap;
use std::future::pending;
use std::hash::{BuildHasher, RandomState};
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
use super::{pooler, tls};
use crate::limits::POSTGRES_HEALTH_CHECK_INTERVAL;
use crate::postgres::error::{OpenError, describe};

/// Health checks of a hung address without connections, after which it is forgotten. It may no longer exist.
const UNUSED_CHECKS_MAX: u32 = 100;

/// No host completed a connection.
#[derive(Debug, Default, thiserror::Error)]
#[error("{}", attempts.join("; "))]
pub(crate) struct ConnectError {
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
        let mode_hint = match error.code() {
            Some(code) if is_unknown_setting(code) => "; CockroachDB needs --path-index-mode distributed",
            Some(code) if pooler::is_shared_session(code) => pooler::HINT,
            _ => "",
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
    /// The index of the host to try first, modulo their number.
    turn: AtomicUsize,
    /// The endpoints that have a health check, and whether they are hung. A notification closes their connections.
    monitored: Mutex<HashMap<Endpoint, watch::Sender<bool>>>,
}

impl Hosts {
    pub fn new(settings: Settings) -> Self {
        // There may be more hosts than one filer has connections.
        let turn = if settings.load_balances { RandomState::new().hash_one(()) as usize } else { 0 };
        Self { settings, turn: AtomicUsize::new(turn), monitored: Mutex::default() }
    }

    /// Connects to the first host that allows writes, and runs `setup` there.
    pub async fn connect(self: &Arc<Self>, setup: &Setup) -> Result<ClientWrapper, ConnectError> {
        let Settings { hosts, load_balances, .. } = &self.settings;
        let (mut errors, mut hung) = (ConnectError::default(), Vec::new());
        let turn = self.turn.fetch_add(usize::from(*load_balances), Ordering::Relaxed);
        for (index, host) in hosts.iter().enumerate().cycle().skip(turn % hosts.len()).take(hosts.len()) {
            let addresses = self.resolve(host).await.unwrap_or_else(|reason| {
                errors.add(host, &reason);
                Vec::new()
            });
            let first = (turn / hosts.len()).checked_rem(addresses.len()).unwrap_or(0);
            for address in addresses.iter().cycle().skip(first).take(addresses.len()) {
                let endpoint = (index, *address);
                if self.is_hung(endpoint) {
                    hung.push((endpoint, host));
                } else if let Some(connection) = self.attempt(endpoint, host, setup, &mut errors).await {
                    return Ok(connection);
                }
            }
        }
        for (endpoint, host) in hung {
            if let Some(connection) = self.attempt(endpoint, host, setup, &mut errors).await {
                return Ok(connection);
            }
        }
        Err(errors)
    }

    async fn attempt(
        self: &Arc<Self>,
        endpoint: Endpoint,
        host: &Host,
        setup: &Setup,
        errors: &mut ConnectError,
    ) -> Option<ClientWrapper> {
        let health = self.subscribe(endpoint, setup.health_check);
        let attempt = async {
            let connection = self.open(endpoint, host, Some(&health)).await?;
            if setup.checks_pooler {
                pooler::check(&connection, &*self.open(endpoint, host, None).await?).await?;
            }
            setup.run(&connection).await.map(|()| connection)
        };
        match timeout(self.settings.timeout, Box::pin(attempt)).await {
            Ok(Ok(connection)) => {
                if !self.settings.load_balances && self.turn.swap(endpoint.0, Ordering::Relaxed) != endpoint.0
                {
                    tracing::warn!(%host, skipped = %errors, "using another database host");
                }
                return Some(connection);
            }
            Ok(Err(error)) => errors.add_error(host, error),
            Err(_) => {
                // Record the hang now, because the caller may give up before the next host answers.
                self.set_hung(endpoint, true);
                let seconds = self.settings.timeout.as_secs();
                errors.add(host, &format!("no answer within {seconds} s (connect_timeout)"));
            }
        }
        None
    }

    fn is_hung(&self, endpoint: Endpoint) -> bool {
        self.monitored.lock().get(&endpoint).is_some_and(|health| *health.borrow())
    }

    /// Leaves the endpoint's connections open.
    fn set_hung(&self, endpoint: Endpoint, is_hung: bool) {
        if let Some(health) = self.monitored.lock().get(&endpoint) {
            health.send_if_modified(|value| {
                *value = is_hung;
                false
            });
        }
    }

    async fn resolve(&self, host: &Host) -> Result<Vec<Option<IpAddr>>, String> {
        if host.is_unix_socket() || host.address.is_some() {
            return Ok(vec![host.address]);
        }
        let found = timeout(self.settings.timeout, lookup_host((host.name.as_str(), host.port))).await;
        let found = found.map_err(|_| "the name lookup timed out".to_owned())?;
        Ok(found.map_err(|error| error.to_string())?.map(|endpoint| Some(endpoint.ip())).collect())
    }

    /// Connects to one endpoint, without a timeout.
    async fn open(
        &self,
        endpoint: Endpoint,
        host: &Host,
        health: Option<&watch::Receiver<bool>>,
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
        let health = health.cloned();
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

    /// Returns a channel that changes if the endpoint hangs. Starts its health check if there is none.
    fn subscribe(self: &Arc<Self>, endpoint: Endpoint, statement: &'static str) -> watch::Receiver<bool> {
        let start = || {
            tokio::spawn(self.clone().monitor(endpoint, statement));
            watch::Sender::new(false)
        };
        self.monitored.lock().entry(endpoint).or_insert_with(start).subscribe()
    }

    /// Checks an endpoint while it has connections or is hung.
    async fn monitor(self: Arc<Self>, endpoint: Endpoint, statement: &'static str) {
        let Some(host) = self.settings.hosts.get(endpoint.0) else { return };
        let (mut connection, mut failures) = (None::<ClientWrapper>, 0);
        loop {
            sleep(POSTGRES_HEALTH_CHECK_INTERVAL).await;
            if (!self.is_hung(endpoint) || failures >= UNUSED_CHECKS_MAX) && self.forget_if_unused(endpoint) {
                return;
            }
            // An error also shows that the host is not hung, so only a timeout fails the check.
            let previous = connection.take().filter(|connection| !connection.is_closed());
            let mut check = pin!(async {
                let connection = match previous {
                    Some(connection) => connection,
                    None => Box::pin(self.open(endpoint, host, None)).await.ok()?,
                };
                _ = connection.batch_execute(statement).await;
                Some(connection)
            });
            // Wait in two halves, so that one stall of this process is not blamed on the host.
            let half = self.settings.timeout / 2;
            let mut answer = timeout(half, &mut check).await;
            if answer.is_err() {
                answer = timeout(half, &mut check).await;
            }
            if let Ok(checked) = answer {
                (connection, failures) = (checked, 0);
                self.set_hung(endpoint, false);
            } else if let Some(health) = self.monitored.lock().get(&endpoint) {
                if failures == 0 {
                    tracing::warn!(%host, "database host does not answer; closing its connections");
                }
                failures += 1;
                health.send_replace(true);
            }
        }
    }

    fn forget_if_unused(&self, endpoint: Endpoint) -> bool {
        let mut monitored = self.monitored.lock();
        monitored.get(&endpoint).is_none_or(watch::Sender::is_closed) && monitored.remove(&endpoint).is_some()
    }
}
