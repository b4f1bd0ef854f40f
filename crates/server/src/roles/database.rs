//! PostgreSQL connection settings. The URL contains a password, so it comes from a file or the environment,
//! never from a flag.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::Context;
use hay_filer::PostgresAddress;

/// Environment variable that holds the URL.
const VARIABLE: &str = "HAY_POSTGRES_URL";
/// Size limit for the URL file, which has one line.
const FILE_BYTES_MAX: u64 = 64 << 10;

/// Flags for keeping the metadata in PostgreSQL.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct PostgresFlags {
    /// File with the PostgreSQL URL, e.g. postgres://USER:PASSWORD@HOST/DATABASE?sslmode=require. It must be
    /// readable only by its owner. Without this flag, the URL comes from HAY_POSTGRES_URL
    #[arg(long, value_name = "FILE", env = "HAY_POSTGRES_URL_FILE")]
    pub postgres_url_file: Option<PathBuf>,
    /// CA certificates (PEM) for verifying the database server, instead of the system's
    #[arg(long, value_name = "FILE", env = "HAY_POSTGRES_CA")]
    pub postgres_ca: Option<PathBuf>,
}

impl PostgresFlags {
    /// Reads the database address. `plain_allowed` permits a remote connection without TLS.
    ///
    /// # Errors
    /// The error explains what is wrong but never includes the URL.
    pub fn address(&self, plain_allowed: bool) -> anyhow::Result<PostgresAddress> {
        let text = match &self.postgres_url_file {
            Some(path) => read(path)?,
            None => std::env::var(VARIABLE).with_context(|| {
                format!("say where the database is: in a file (--postgres-url-file), or in {VARIABLE}")
            })?,
        };
        let address = PostgresAddress::parse(&text, self.postgres_ca.as_deref())?;
        anyhow::ensure!(
            plain_allowed || !address.is_readable(),
            "the database is on another machine and is spoken to without TLS: add sslmode=require to its address. A filer of its own \
             (`hay filer`) may do without, by --insecure-no-tls, on a network that nobody else is on"
        );
        Ok(address)
    }
}

fn read(path: &Path) -> anyhow::Result<String> {
    let shown = path.display();
    let file = std::fs::File::open(path).with_context(|| format!("{shown} can't be read"))?;
    let mode = file.metadata().with_context(|| format!("{shown} can't be read"))?.mode() & 0o777;
    anyhow::ensure!(
        mode & 0o077 == 0,
        "{shown} can be read by others (mode {mode:04o}), and holds a password: run `chmod 600 {shown}`"
    );
    let mut text = String::new();
    let mut file = std::io::Read::take(file, FILE_BYTES_MAX);
    std::io::Read::read_to_string(&mut file, &mut text).with_context(|| format!("{shown} can't be read"))?;
    Ok(text)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn an_address_comes_from_a_file_of_ones_own_and_is_never_shown() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("url");
        let flags = PostgresFlags { postgres_url_file: Some(path.clone()), postgres_ca: None };
        let written = |text: &str, mode: u32| {
            std::fs::write(&path, text).unwrap();
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
        };
        let refused = |plain_allowed| format!("{:#}", flags.address(plain_allowed).unwrap_err());
        written("postgres://me:secret@localhost/x\n", 0o644);
        assert!(refused(true).contains("chmod 600"));
        written("postgres://me:secret@localhost/x\n", 0o600);
        assert!(!format!("{:?}", flags.address(false).unwrap()).contains("secret"));
        written("postgres://me:secret@db.example/x", 0o600);
        assert!(refused(false).contains("sslmode=require") && flags.address(true).is_ok());
        for wrong in ["postgres://me:secret@db.example:port/x", "secret", "", "dbname=secret"] {
            written(wrong, 0o600);
            let said = refused(true);
            assert!(said.contains("not understood") && !said.contains("secret"), "{said}");
        }
    }
}
