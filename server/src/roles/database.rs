//! PostgreSQL connection settings. The URL contains a password, so it comes from a file or the environment,
//! never from a flag.

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use anyhow::Context;
use hay_cluster_client::CommitMarkClient;
use hay_filer::{FailoverConfig, OnLostCommits, PostgresAddress};
use hay_rpc::DynMaster;

use crate::limits::POSTGRES_URL_FILE_BYTES_MAX;
use crate::secret_file::check_private;

/// Environment variable that holds the URL.
const ENV_VAR: &str = "HAY_POSTGRES_URL";

/// Flags for keeping the metadata in PostgreSQL.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct PostgresFlags {
    /// File with the PostgreSQL URL, e.g. postgres://USER:PASSWORD@HOST/DATABASE?sslmode=require. It must be
    /// readable only by its owner, or by root and a group. Without this flag, the URL comes from
    /// HAY_POSTGRES_URL
    #[arg(long, value_name = "FILE", env = "HAY_POSTGRES_URL_FILE")]
    pub postgres_url_file: Option<PathBuf>,
    /// CA certificates (PEM) for verifying the database server, instead of the system's
    #[arg(long, value_name = "FILE", env = "HAY_POSTGRES_CA")]
    pub postgres_ca: Option<PathBuf>,
    /// The result of [`Self::shared_address`].
    #[arg(skip)]
    pub shared: Arc<OnceLock<PostgresAddress>>,
}

/// The values of `--on-lost-commits`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum LostCommitsFlag {
    /// Serve nothing until `hay filer restored` has run
    Refuse,
    /// Serve the older metadata, in which revoked keys may be valid again, and raise an alert
    Continue,
}

impl LostCommitsFlag {
    pub(crate) fn config(self, masters: DynMaster) -> FailoverConfig {
        let on_lost_commits = match self {
            Self::Refuse => OnLostCommits::Refuse,
            Self::Continue => OnLostCommits::Continue,
        };
        FailoverConfig { on_lost_commits, masters: Some(CommitMarkClient::new(masters)) }
    }
}

impl PostgresFlags {
    /// Like [`Self::address`], for a process that needs the address twice. The URL may come from a pipe.
    pub(crate) fn shared_address(&self, allow_plaintext: bool) -> anyhow::Result<PostgresAddress> {
        if let Some(address) = self.shared.get() {
            return Ok(address.clone());
        }
        let address = self.address(allow_plaintext)?;
        Ok(self.shared.get_or_init(|| address).clone())
    }

    /// Reads the database address. `allow_plaintext` permits a remote connection without TLS.
    ///
    /// # Errors
    /// The error explains what is wrong but never includes the URL.
    pub fn address(&self, allow_plaintext: bool) -> anyhow::Result<PostgresAddress> {
        let text = match &self.postgres_url_file {
            Some(path) => read(path)?,
            None => std::env::var(ENV_VAR).with_context(|| {
                format!("no PostgreSQL URL is configured; set --postgres-url-file or {ENV_VAR}")
            })?,
        };
        let address = PostgresAddress::parse(&text, self.postgres_ca.as_deref())?;
        anyhow::ensure!(
            allow_plaintext || !address.is_unencrypted_remote(),
            "the connection to the remote database would not use TLS; add sslmode=require to its URL. On a \
             trusted network, `hay filer` can allow this with --insecure-no-tls"
        );
        // A pipe can be read only once.
        Ok(match self.postgres_url_file.clone().filter(|path| path.is_file()) {
            Some(path) => address.reloading(move || read(&path).map_err(|error| format!("{error:#}"))),
            None => address,
        })
    }
}

fn read(path: &Path) -> anyhow::Result<String> {
    let file_name = path.display();
    let file = std::fs::File::open(path).with_context(|| format!("cannot read {file_name}"))?;
    let metadata = file.metadata().with_context(|| format!("cannot read {file_name}"))?;
    check_private(path, &metadata, "contains a password")?;
    hay_common::text_file::read(file, POSTGRES_URL_FILE_BYTES_MAX)
        .with_context(|| format!("cannot read {file_name}"))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn url_file_must_be_private_and_url_is_never_shown() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("url");
        let flags = PostgresFlags { postgres_url_file: Some(path.clone()), ..PostgresFlags::default() };
        let write_url_file = |text: &str, mode: u32| {
            std::fs::write(&path, text).unwrap();
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
        };
        let error_of = |allow_plaintext| format!("{:#}", flags.address(allow_plaintext).unwrap_err());
        write_url_file("postgres://me:secret@localhost/x\n", 0o644);
        assert!(error_of(true).contains("chmod 600"));
        write_url_file("postgres://me:secret@localhost/x\n", 0o600);
        assert!(!format!("{:?}", flags.address(false).unwrap()).contains("secret"));
        write_url_file("postgres://me:secret@db.example/x", 0o600);
        assert!(error_of(false).contains("sslmode=require") && flags.address(true).is_ok());
        for invalid in ["postgres://me:secret@db.example:port/x", "secret", "", "dbname=secret"] {
            write_url_file(invalid, 0o600);
            let message = error_of(true);
            assert!(
                message.contains("invalid PostgreSQL connection string") && !message.contains("secret"),
                "{message}"
            );
        }
    }
}
