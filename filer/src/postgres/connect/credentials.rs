//! Rotates the database's credentials without a restart.
//!
//! The connection string and the certificates that it names are read again for new connections. What they
//! hold is only a *candidate* until a connection succeeds with it, so a wrong file causes no outage. Only the
//! user, the password and the certificates change. A truncated connection string can still be valid, and must
//! neither weaken TLS nor lead to another database.

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use hay_common::text_file;
use parking_lot::Mutex;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Config, Error};

use super::options::{self, Settings};
use super::syntax;
use super::tls::Tls;

/// Larger certificate files are used, but their changes go unnoticed.
const WATCHED_FILE_BYTES_MAX: u64 = 4 << 20;

/// Reads the connection string. It may block. Its error must hold no secret.
pub(super) type Reader = Box<dyn Fn() -> Result<String, String> + Send + Sync>;

/// One version of the credentials.
pub(super) struct Login {
    pub config: Config,
    pub tls: Tls,
    /// Higher for a later version.
    pub version: u64,
}

/// Fails unless the session's user can read the tables of one of the two modes. A login alone does not show that.
pub(super) async fn check_privileges(client: &Client) -> Result<(), Error> {
    match client.batch_execute("SELECT 1 FROM haystore_versions LIMIT 1").await {
        Err(error) if error.code() == Some(&SqlState::UNDEFINED_TABLE) => {
            client.batch_execute(super::distributed::HEALTH_CHECK).await
        }
        result => result,
    }
}

/// What the files held when they were last read.
#[derive(PartialEq)]
struct Contents {
    text: Result<String, String>,
    certificates: Vec<Option<Vec<u8>>>,
}

impl Contents {
    fn read(text: Result<String, String>, ca: Option<&Path>) -> Self {
        let options = text.as_ref().ok().and_then(|text| syntax::parse(text.trim()).ok()).unwrap_or_default();
        let named = ["sslrootcert", "sslcert", "sslkey"].map(|name| options.get(name).map(Path::new));
        let paths = named.into_iter().chain([ca]).flatten();
        let read = |path| text_file::regular_file_contents(path, WATCHED_FILE_BYTES_MAX);
        Self { certificates: paths.map(read).collect(), text }
    }
}

struct Logins {
    /// The latest version with which a connection succeeded, or else the first.
    working: Arc<Login>,
    candidate: Option<Arc<Login>>,
    is_refusal_logged: bool,
}

pub(super) struct Credentials {
    /// The connection string at the start.
    text: String,
    ca: Option<PathBuf>,
    pub reader: OnceLock<Reader>,
    contents: Arc<tokio::sync::Mutex<Contents>>,
    logins: Mutex<Logins>,
}

impl Credentials {
    /// Also returns the settings of the connection string.
    pub fn parse(text: &str, ca: Option<&Path>) -> Result<(Self, Settings), super::AddressError> {
        // Read first, so that a change in between is noticed later.
        let contents = Contents::read(Ok(text.to_owned()), ca);
        let settings = options::interpret(syntax::parse(text.trim())?, ca)?;
        let working =
            Arc::new(Login { config: settings.config.clone(), tls: settings.tls.clone(), version: 0 });
        let credentials = Self {
            text: text.to_owned(),
            ca: ca.map(Path::to_owned),
            reader: OnceLock::new(),
            contents: Arc::new(tokio::sync::Mutex::new(contents)),
            logins: Mutex::new(Logins { working, candidate: None, is_refusal_logged: false }),
        };
        Ok((credentials, settings))
    }

    /// Returns the candidate, if there is one, and the working credentials.
    pub fn logins(&self) -> (Option<Arc<Login>>, Arc<Login>) {
        let logins = self.logins.lock();
        (logins.candidate.clone(), logins.working.clone())
    }

    pub fn working_version(&self) -> u64 {
        self.logins.lock().working.version
    }

    /// Records that a connection succeeded with a candidate.
    pub fn accept(&self, login: &Arc<Login>) {
        let mut logins = self.logins.lock();
        logins.candidate.take_if(|candidate| candidate.version == login.version);
        if login.version > logins.working.version {
            logins.working = login.clone();
            tracing::info!("database credentials reloaded");
        }
    }

    /// Records that a connection failed with the candidate, and succeeded with the working credentials.
    pub fn report_refusal(&self, problem: &str) {
        if !std::mem::replace(&mut self.logins.lock().is_refusal_logged, true) {
            tracing::warn!(
                problem,
                "cannot connect with the new database credentials; using the previous ones"
            );
        }
    }

    /// Reads the files, but waits at most `wait` for them. Returns whether they hold a new candidate.
    pub async fn refresh(self: &Arc<Self>, settings: &Arc<Settings>, wait: Duration) -> bool {
        let (this, settings) = (self.clone(), settings.clone());
        let refresh = async {
            // The lock keeps a hung file system from blocking more than one thread.
            let mut contents = self.contents.clone().lock_owned().await;
            tokio::task::spawn_blocking(move || this.refresh_blocking(&settings, &mut contents)).await
        };
        matches!(tokio::time::timeout(wait, refresh).await, Ok(Ok(true)))
    }

    fn refresh_blocking(&self, settings: &Settings, previous: &mut Contents) -> bool {
        let text = self.reader.get().map_or_else(|| Ok(self.text.clone()), |read| read());
        let contents = Contents::read(text, self.ca.as_deref());
        if contents == *previous {
            return false;
        }
        *previous = contents;
        match previous.text.clone().and_then(|text| self.interpret(settings, &text)) {
            Ok(login) => {
                let mut logins = self.logins.lock();
                logins.candidate = Some(Arc::new(login));
                logins.is_refusal_logged = false;
                true
            }
            Err(problem) => {
                tracing::warn!(problem, "cannot reload the database credentials; using the previous ones");
                false
            }
        }
    }

    fn interpret(&self, initial: &Settings, text: &str) -> Result<Login, String> {
        let new =
            syntax::parse(text.trim()).and_then(|options| options::interpret(options, self.ca.as_deref()));
        let new = new.map_err(|error| error.to_string())?;
        if new.tls.mode() != initial.tls.mode() {
            return Err("the connection string has another sslmode; restart to apply it".to_owned());
        }
        if new.hosts != initial.hosts || new.config.get_dbname() != initial.config.get_dbname() {
            tracing::warn!(
                "the connection string names other hosts or another database; restart to use them"
            );
        }
        let (candidate, working) = self.logins();
        let mut config = working.config.clone();
        // The database's name defaults to that of the user.
        if let (None, Some(user)) = (config.get_dbname(), initial.config.get_user()) {
            config.dbname(user);
        }
        if let Some(user) = new.config.get_user() {
            config.user(user);
        }
        if let Some(password) = new.config.get_password() {
            config.password(password);
        }
        Ok(Login { config, tls: new.tls, version: candidate.unwrap_or(working).version + 1 })
    }
}
