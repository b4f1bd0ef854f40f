//! Connection string parsing, TLS, session settings and the connection pool.

use std::fmt;
use std::net::IpAddr;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use deadpool_postgres::{
    ClientWrapper, Hook, HookError, Manager, ManagerConfig, Object, Pool, PoolError, RecyclingMethod, Runtime,
};
use hay_common::model::Durability;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};
use tokio_postgres::NoTls;
use tokio_postgres::config::{Host, SslMode, TargetSessionAttrs};
use tokio_postgres_rustls::MakeRustlsConnect;

use crate::limits::{
    POSTGRES_CONNECT_TIMEOUT, POSTGRES_CONNECTIONS_MAX, POSTGRES_KEEPALIVE_IDLE, POSTGRES_KEEPALIVE_INTERVAL,
    POSTGRES_KEEPALIVE_RETRIES, POSTGRES_STATEMENT_TIMEOUT,
};

/// An invalid database configuration.
#[derive(Debug, thiserror::Error)]
pub enum AddressError {
    /// The connection string is malformed. The message omits it because it may contain a password.
    #[error(
        "the address of the database is not understood: write postgres://USER:PASSWORD@HOST/DATABASE, or host=… user=… \
         password=… dbname=…, with sslmode=require for TLS"
    )]
    Malformed,
    /// The CA certificate file is unusable.
    #[error("{path} holds no certificates that can be used: {why}", path = path.display())]
    Certificates { path: PathBuf, why: String },
    /// TLS is required, but there are no trusted root certificates.
    #[error("this system trusts no certificates: name those of the database with --postgres-ca")]
    NoRoots,
}

/// Connection settings for the database. They may contain a password, so `Debug` prints none of them.
#[derive(Clone)]
pub struct Address {
    config: tokio_postgres::Config,
    tls: Option<ClientConfig>,
}

impl fmt::Debug for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Address(…)")
    }
}

impl Address {
    /// Parses a libpq-style connection string. With `sslmode=require`, the server certificate is verified
    /// against `ca`, or else against the system's roots.
    pub fn parse(text: &str, ca: Option<&Path>) -> Result<Self, AddressError> {
        let mut config: tokio_postgres::Config = text.trim().parse().map_err(|_| AddressError::Malformed)?;
        if config.get_hosts().is_empty() && config.get_hostaddrs().is_empty() {
            return Err(AddressError::Malformed);
        }
        let tls = match config.get_ssl_mode() {
            SslMode::Require => Some(tls(ca)?),
            _ => None,
        };
        if tls.is_none() {
            config.ssl_mode(SslMode::Disable);
        }
        if config.get_application_name().is_none() {
            config.application_name("haystore filer");
        }
        // With several hosts, connect to the primary, which changes after a failover.
        config.target_session_attrs(TargetSessionAttrs::ReadWrite);
        // `tcp_user_timeout` detects a dead peer while data is unacknowledged. Keepalives detect one while
        // waiting for a reply.
        config
            .connect_timeout(POSTGRES_CONNECT_TIMEOUT)
            .tcp_user_timeout(POSTGRES_STATEMENT_TIMEOUT)
            .keepalives_idle(POSTGRES_KEEPALIVE_IDLE)
            .keepalives_interval(POSTGRES_KEEPALIVE_INTERVAL)
            .keepalives_retries(POSTGRES_KEEPALIVE_RETRIES);
        Ok(Self { config, tls })
    }

    /// Returns true if traffic would leave this machine without TLS.
    pub fn is_readable(&self) -> bool {
        let near = |host: &Host| match host {
            Host::Unix(_) => true,
            Host::Tcp(name) => name == "localhost" || name.parse().is_ok_and(|ip: IpAddr| ip.is_loopback()),
        };
        let all_near = self.config.get_hosts().iter().all(near)
            && self.config.get_hostaddrs().iter().all(IpAddr::is_loopback);
        self.tls.is_none() && !all_near
    }

    /// Opens a connection outside the pool, with no statement timeout. It closes on drop.
    pub(super) async fn connect(&self) -> Result<ClientWrapper, tokio_postgres::Error> {
        // Connection errors are reported by the pending statement.
        let link = match self.tls.clone() {
            None => {
                let (client, connection) = self.config.connect(NoTls).await?;
                ClientWrapper::new(client, tokio::spawn(async move { drop(connection.await) }))
            }
            Some(tls) => {
                let (client, connection) = self.config.connect(MakeRustlsConnect::new(tls)).await?;
                ClientWrapper::new(client, tokio::spawn(async move { drop(connection.await) }))
            }
        };
        link.batch_execute(&format!("{PLANS}; {JOINS}; {}", alive())).await?;
        Ok(link)
    }

    /// Creates the connection pool.
    pub(super) fn pool(&self, durability: Durability) -> Result<Pool, deadpool_postgres::BuildError> {
        let how = ManagerConfig { recycling_method: RecyclingMethod::Fast };
        let manager = match self.tls.clone() {
            None => Manager::from_config(self.config.clone(), NoTls, how),
            Some(tls) => Manager::from_config(self.config.clone(), MakeRustlsConnect::new(tls), how),
        };
        let settings: Arc<str> = settings(durability).into();
        let set = Hook::async_fn(move |link: &mut deadpool_postgres::ClientWrapper, _| {
            let settings = settings.clone();
            Box::pin(async move { link.batch_execute(&settings).await.map_err(HookError::Backend) })
        });
        Pool::builder(manager)
            .max_size(POSTGRES_CONNECTIONS_MAX)
            .runtime(Runtime::Tokio1)
            .wait_timeout(Some(POSTGRES_STATEMENT_TIMEOUT))
            .create_timeout(Some(POSTGRES_STATEMENT_TIMEOUT))
            .post_create(set)
            .build()
    }
}

/// Runs `work` on a pooled connection. A panic closes the connection, because its next user would otherwise
/// run inside the open transaction.
pub(super) fn worked_on<T>(link: Object, work: impl FnOnce(&ClientWrapper) -> T) -> (Object, T) {
    match catch_unwind(AssertUnwindSafe(|| work(&link))) {
        Ok(done) => (link, done),
        Err(panic) => {
            drop(Object::take(link));
            resume_unwind(panic)
        }
    }
}

/// A pooled connection for callers that may fail or be cancelled midway. Only [`Lent::give_back`] returns it
/// to the pool. Dropping it closes the connection, which may still be running a statement or be inside a
/// transaction.
#[derive(Default)]
pub(super) struct Lent(Option<Object>);

impl Lent {
    /// Takes a connection from the pool.
    pub async fn take_from(&mut self, pool: &Pool) -> Result<&ClientWrapper, PoolError> {
        let link: &ClientWrapper = self.0.insert(pool.get().await?);
        Ok(link)
    }

    /// Returns the connection to the pool. Call this only after all statements have completed.
    pub fn give_back(mut self) {
        self.0 = None;
    }
}

impl Drop for Lent {
    fn drop(&mut self) {
        drop(self.0.take().map(Object::take));
    }
}

/// Planner settings. Every statement finds its rows by key. A plan made while a table was empty must not scan
/// the whole table later, which would conflict with every writer. JIT and parallel query are off because the
/// huge costs of disabled plan types would trigger them.
const PLANS: &str = "SET plan_cache_mode = force_generic_plan; SET enable_seqscan = off; SET enable_hashjoin = off; \
                     SET enable_mergejoin = off; SET jit = off; SET max_parallel_workers_per_gather = 0";

/// Citus needs this setting to join tables with different distribution columns. Other servers ignore it.
const JOINS: &str = "SET citus.enable_repartition_joins = on";

/// Server-side TCP settings that detect a dead filer and so release its locks. The default takes two hours,
/// during which all writes would block. `tcp_user_timeout` covers an unacknowledged reply, during which no
/// keepalives are sent. Unix sockets ignore these settings.
fn alive() -> String {
    format!(
        "SET tcp_keepalives_idle = {}; SET tcp_keepalives_interval = {}; SET tcp_keepalives_count = {}; SET tcp_user_timeout = {}",
        POSTGRES_KEEPALIVE_IDLE.as_secs(),
        POSTGRES_KEEPALIVE_INTERVAL.as_secs(),
        POSTGRES_KEEPALIVE_RETRIES,
        POSTGRES_STATEMENT_TIMEOUT.as_millis()
    )
}

/// Returns the session settings for every pooled connection.
fn settings(durability: Durability) -> String {
    let commit = match durability {
        Durability::Sync => "on",
        Durability::Async => "off",
    };
    let (alive, ms) = (alive(), POSTGRES_STATEMENT_TIMEOUT.as_millis());
    format!(
        "{PLANS}; {alive}; SET synchronous_commit = {commit}; SET statement_timeout = {ms}; \
         SET idle_in_transaction_session_timeout = {ms}"
    )
}

fn tls(ca: Option<&Path>) -> Result<ClientConfig, AddressError> {
    let mut roots = RootCertStore::empty();
    match ca {
        Some(path) => {
            let wrong = |why: String| AddressError::Certificates { path: path.to_owned(), why };
            for certificate in
                CertificateDer::pem_file_iter(path).map_err(|error| wrong(error.to_string()))?
            {
                let certificate = certificate.map_err(|error| wrong(error.to_string()))?;
                roots.add(certificate).map_err(|error| wrong(error.to_string()))?;
            }
            if roots.is_empty() {
                return Err(wrong("there is none".to_owned()));
            }
        }
        None => {
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
            if roots.is_empty() {
                return Err(AddressError::NoRoots);
            }
        }
    }
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config = config.map_err(|_| AddressError::NoRoots)?;
    Ok(config.with_root_certificates(roots).with_no_client_auth())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// A client that waits for a reply sends nothing, so by default it would wait two hours.
    #[test]
    fn a_database_whose_machine_died_is_given_up_within_half_a_minute() {
        let Address { config, .. } = Address::parse("host=10.0.0.50 user=haystore", None).unwrap();
        let (interval, retries) = (config.get_keepalives_interval(), config.get_keepalives_retries());
        let silent_max = config.get_keepalives_idle() + interval.unwrap() * retries.unwrap();
        assert!(config.get_keepalives() && silent_max <= Duration::from_secs(30), "{silent_max:?}");
    }
}
