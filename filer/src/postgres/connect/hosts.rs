//! Fails over between the database's hosts, including past one that accepts connections and then hangs.
//!
//! The driver's own timeout covers only the TCP handshake, and keepalives are answered by the kernel of a
//! hung host. Statements cannot have a deadline on this side either, because a commit may wait for a standby
//! for any time. So each address in use gets a health check on a connection of its own. If that goes
//! unanswered, all connections to the address are closed, and their users retry as after any lost connection.
//! New connections try the address last until it answers again.
//!
//! The health check also notices an address that has turned read-only. Its connections stay open for reads
//! until any host is writable. They are then closed, because they may lead to an old primary, and because a
//! session can keep the setting with which it began.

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
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_postgres::config::SslMode;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Error, NoTls};
use tokio_postgres_rustls::MakeRustlsConnect;

use super::credentials::{Credentials, Login, check_privileges};
use super::options::{Host, Settings};
use super::read_only::{self, HostState};
use super::setup::{Setup, is_unknown_setting};
use super::{pooler, tls};
use crate::limits::POSTGRES_HEALTH_CHECK_INTERVAL;
use crate::postgres::error::{OpenError, describe};

/// Health checks of a hung address without connections, after which it is forgotten. It may no longer exist.
const UNUSED_CHECKS_MAX: u32 = 100;
/// Health checks between two logins with credentials that were refused. The database may accept them later.
const CHECKS_PER_LOGIN_RETRY: u64 = 4;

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

/// What is known about an endpoint.
#[derive(Default)]
struct Health {
    is_hung: bool,
    /// Whether a session there was read-only since its connections were last closed.
    is_read_only: bool,
}

/// The state of one search for a host.
#[derive(Default)]
struct Search {
    errors: ConnectError,
    /// Connections to read-only primaries, with the indexes of their hosts.
    read_only: Vec<(usize, ClientWrapper)>,
}

/// The database's hosts and what is known about them.
pub(super) struct Hosts {
    pub settings: Arc<Settings>,
    pub credentials: Arc<Credentials>,
    /// The index of the host to try first, modulo their number.
    turn: AtomicUsize,
    /// The index of the host of the latest connection.
    in_use: Mutex<Option<usize>>,
    /// The endpoints that have a health check. A notification closes their connections.
    monitored: Mutex<HashMap<Endpoint, watch::Sender<Health>>>,
}

impl Hosts {
    pub fn new(settings: Settings, credentials: Credentials) -> Self {
        // There may be more hosts than one filer has connections.
        let turn = if settings.load_balances { RandomState::new().hash_one(()) as usize } else { 0 };
        Self {
            settings: Arc::new(settings),
            credentials: Arc::new(credentials),
            turn: AtomicUsize::new(turn),
            in_use: Mutex::default(),
            monitored: Mutex::default(),
        }
    }

    /// Connects to the first host that allows writes, or else to the read-only primary, and runs `setup` there.
    pub async fn connect(self: &Arc<Self>, setup: &Setup) -> Result<ClientWrapper, ConnectError> {
        self.refresh_credentials().await;
        let mut search = Search::default();
        if let Some(connection) = Box::pin(self.find_writable(setup, &mut search)).await {
            return Ok(connection);
        }
        let Some(chosen) = self.choose_read_only(&search) else { return Err(search.errors) };
        self.in_use.lock().get_or_insert(chosen);
        let found = search.read_only.into_iter().find(|(index, _)| *index == chosen);
        found.map(|(_, connection)| connection).ok_or(search.errors)
    }

    fn choose_read_only(&self, search: &Search) -> Option<usize> {
        let found: Vec<usize> = search.read_only.iter().map(|(index, _)| *index).collect();
        // Hosts that share the load are equals.
        if self.settings.load_balances {
            return found.first().copied();
        }
        read_only::choose(&found, *self.in_use.lock())
    }

    async fn refresh_credentials(&self) -> bool {
        self.credentials.refresh(&self.settings, self.settings.timeout / 2).await
    }

    async fn find_writable(self: &Arc<Self>, setup: &Setup, search: &mut Search) -> Option<ClientWrapper> {
        let Settings { hosts, load_balances, .. } = &*self.settings;
        let mut hung = Vec::new();
        let turn = self.turn.fetch_add(usize::from(*load_balances), Ordering::Relaxed);
        for (index, host) in hosts.iter().enumerate().cycle().skip(turn % hosts.len()).take(hosts.len()) {
            let addresses = self.resolve(host).await.unwrap_or_else(|reason| {
                search.errors.add(host, &reason);
                Vec::new()
            });
            let first = (turn / hosts.len()).checked_rem(addresses.len()).unwrap_or(0);
            for address in addresses.iter().cycle().skip(first).take(addresses.len()) {
                let endpoint = (index, *address);
                if self.is_hung(endpoint) {
                    hung.push((endpoint, host));
                } else if let Some(connection) = self.attempt(endpoint, host, setup, search).await {
                    return Some(connection);
                }
            }
        }
        // Reads do not wait for hung hosts. Their health checks notice when they answer again.
        if self.choose_read_only(search).is_some() {
            return None;
        }
        for (endpoint, host) in hung {
            if let Some(connection) = self.attempt(endpoint, host, setup, search).await {
                return Some(connection);
            }
        }
        None
    }

    /// Returns the connection if it allows writes.
    async fn attempt(
        self: &Arc<Self>,
        endpoint: Endpoint,
        host: &Host,
        setup: &Setup,
        search: &mut Search,
    ) -> Option<ClientWrapper> {
        let health = self.subscribe(endpoint, setup.health_check);
        let attempt = async {
            let connection = self.open(endpoint, host, Some(&health)).await?;
            let state = HostState::of(&connection).await?;
            if state != HostState::Standby {
                if setup.checks_pooler {
                    pooler::check(&connection, &*self.open(endpoint, host, None).await?).await?;
                }
                setup.run(&connection).await?;
            }
            Ok::<_, Error>((connection, state))
        };
        let errors = &mut search.errors;
        match timeout(self.settings.timeout, Box::pin(attempt)).await {
            Ok(Ok((connection, HostState::Writable))) => {
                *self.in_use.lock() = Some(endpoint.0);
                if !self.settings.load_balances && self.turn.swap(endpoint.0, Ordering::Relaxed) != endpoint.0
                {
                    tracing::warn!(%host, skipped = %errors, "using another database host");
                }
                return Some(connection);
            }
            Ok(Ok((connection, HostState::ReadOnlyPrimary))) => {
                self.update(endpoint, |health| health.is_read_only = true);
                errors
                    .add(host, "it does not allow writes, and may be an old primary; make one host writable");
                search.read_only.push((endpoint.0, connection));
            }
            Ok(Ok((_, HostState::Standby))) => {
                errors
                    .add(host, "it is a standby, which does not allow writes and may lag; list the primary");
            }
            Ok(Err(error)) => errors.add_error(host, error),
            Err(_) => {
                // Record the hang now, because the caller may give up before the next host answers.
                self.update(endpoint, |health| health.is_hung = true);
                let seconds = self.settings.timeout.as_secs();
                errors.add(host, &format!("no answer within {seconds} s (connect_timeout)"));
            }
        }
        None
    }

    fn is_hung(&self, endpoint: Endpoint) -> bool {
        self.monitored.lock().get(&endpoint).is_some_and(|health| health.borrow().is_hung)
    }

    fn is_read_only(&self, endpoint: Endpoint) -> bool {
        self.monitored.lock().get(&endpoint).is_some_and(|health| health.borrow().is_read_only)
    }

    /// Leaves the endpoint's connections open.
    fn update(&self, endpoint: Endpoint, change: impl FnOnce(&mut Health)) {
        if let Some(health) = self.monitored.lock().get(&endpoint) {
            health.send_if_modified(|health| {
                change(health);
                false
            });
        }
    }

    fn close_connections(&self, endpoint: Endpoint, new: Health) {
        if let Some(health) = self.monitored.lock().get(&endpoint) {
            health.send_replace(new);
        }
    }

    async fn resolve(&self, host: &Host) -> Result<Vec<Option<IpAddr>>, String> {
        if host.is_unix_socket() || host.address.is_some() {
            return Ok(vec![host.address]);
        }
        let found = hay_dns::lookup(&host.name, host.port).await.map_err(|error| error.to_string())?;
        Ok(found.iter().map(|endpoint| Some(endpoint.ip())).collect())
    }

    /// Connects to one endpoint, without a timeout. Tries new credentials first.
    async fn open(
        &self,
        endpoint: Endpoint,
        host: &Host,
        health: Option<&watch::Receiver<Health>>,
    ) -> Result<ClientWrapper, Error> {
        let (candidate, working) = self.credentials.logins();
        let target = Target { host, address: endpoint.1, health };
        let Some(candidate) = candidate else { return target.log_in(&working).await };
        let trial = async {
            let connection = target.log_in(&candidate).await?;
            if candidate.config.get_user() != working.config.get_user() {
                check_privileges(&connection).await?;
            }
            Ok::<_, Error>(connection)
        };
        let refusal = match trial.await {
            Ok(connection) => {
                self.credentials.accept(&candidate);
                return Ok(connection);
            }
            Err(error) => error,
        };
        let Ok(connection) = target.log_in(&working).await else { return Err(refusal) };
        self.credentials.report_refusal(&describe(&refusal));
        Ok(connection)
    }

    /// Returns a channel that changes when the endpoint's connections must close. Starts its health check if there is none.
    fn subscribe(self: &Arc<Self>, endpoint: Endpoint, statement: &'static str) -> watch::Receiver<Health> {
        let start = || {
            tokio::spawn(self.clone().monitor(endpoint, statement));
            watch::Sender::new(Health::default())
        };
        self.monitored.lock().entry(endpoint).or_insert_with(start).subscribe()
    }

    /// Checks an endpoint while it has connections or is hung.
    async fn monitor(self: Arc<Self>, endpoint: Endpoint, statement: &'static str) {
        let Some(host) = self.settings.hosts.get(endpoint.0) else { return };
        let (mut connection, mut failures) = (None::<ClientWrapper>, 0);
        for check_number in 1_u64.. {
            sleep(POSTGRES_HEALTH_CHECK_INTERVAL).await;
            if (!self.is_hung(endpoint) || failures >= UNUSED_CHECKS_MAX) && self.forget_if_unused(endpoint) {
                return;
            }
            // Try new credentials at once, so that the log shows when the old ones can be revoked.
            let is_retry_due =
                check_number.is_multiple_of(CHECKS_PER_LOGIN_RETRY) && self.credentials.logins().0.is_some();
            if self.refresh_credentials().await || is_retry_due {
                connection = None;
            }
            // An error also shows that the host is not hung, so only a timeout fails the check.
            let previous = connection.take().filter(|connection| !connection.is_closed());
            let mut check = pin!(async {
                let connection = match previous {
                    Some(connection) => connection,
                    None => Box::pin(self.open(endpoint, host, None)).await.ok()?,
                };
                if read_only::check(&connection, statement).await.unwrap_or(false) {
                    self.update(endpoint, |health| health.is_read_only = true);
                }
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
                self.update(endpoint, |health| health.is_hung = false);
                if self.is_read_only(endpoint) && self.has_writable(statement).await {
                    tracing::info!(%host, "a database host is writable; closing the read-only connections");
                    connection = None;
                    self.close_connections(endpoint, Health::default());
                }
            } else {
                if failures == 0 {
                    tracing::warn!(%host, "database host does not answer; closing its connections");
                }
                failures += 1;
                self.close_connections(endpoint, Health { is_hung: true, is_read_only: false });
            }
        }
    }

    async fn has_writable(self: &Arc<Self>, health_check: &'static str) -> bool {
        let setup =
            Setup { checks_pooler: false, required: String::new(), optional: Vec::new(), health_check };
        Box::pin(self.find_writable(&setup, &mut Search::default())).await.is_some()
    }

    fn forget_if_unused(&self, endpoint: Endpoint) -> bool {
        let mut monitored = self.monitored.lock();
        monitored.get(&endpoint).is_none_or(watch::Sender::is_closed) && monitored.remove(&endpoint).is_some()
    }
}

/// Where a new connection goes.
struct Target<'a> {
    host: &'a Host,
    address: Option<IpAddr>,
    /// Closes the connection when it changes.
    health: Option<&'a watch::Receiver<Health>>,
}

impl Target<'_> {
    async fn log_in(&self, login: &Login) -> Result<ClientWrapper, Error> {
        // Like libpq, use no TLS on Unix sockets.
        let mode = if self.host.is_unix_socket() { tls::Mode::Disable } else { login.tls.mode() };
        let (first, fallback) = mode.attempts();
        let (error, fallback) = match (Box::pin(self.connect(login, first)).await, fallback) {
            (Err(error), Some(fallback)) => (error, fallback),
            (result, _) => return result,
        };
        // Of two errors, report the one from the attempt that pg_hba.conf admitted.
        let was_admitted =
            error.code().is_some_and(|code| *code != SqlState::INVALID_AUTHORIZATION_SPECIFICATION);
        let result = Box::pin(self.connect(login, fallback)).await;
        result.map_err(|second| if was_admitted || second.code().is_none() { error } else { second })
    }

    async fn connect(&self, login: &Login, ssl_mode: SslMode) -> Result<ClientWrapper, Error> {
        let mut config = login.config.clone();
        config.host(&self.host.name).port(self.host.port).ssl_mode(ssl_mode);
        if let Some(address) = self.address {
            config.hostaddr(address);
        }
        // Connection errors are reported by the pending statement.
        let (client, connection) = match login.tls.config().filter(|_| ssl_mode != SslMode::Disable) {
            None => {
                let (client, connection) = config.connect(NoTls).await?;
                (client, connection.boxed())
            }
            Some(tls) => {
                let (client, connection) = config.connect(MakeRustlsConnect::new(tls.clone())).await?;
                (client, connection.boxed())
            }
        };
        let health = self.health.cloned();
        let closed = async {
            match health {
                Some(mut health) => _ = health.changed().await,
                None => pending().await,
            }
        };
        let task = tokio::spawn(async {
            tokio::select! {
                _ = connection => {}
                () = closed => {}
            }
        });
        Ok(ClientWrapper::new(client, task))
    }
}
