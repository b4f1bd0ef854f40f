//! Resolves the server and token from flags, the environment and the credentials file.
//!
//! A token from the default credentials file is sent only to the servers that the file names, so a mistyped
//! `--server` cannot leak it. This does not apply to a file that was named explicitly.

use std::fmt;
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use hay_common::address::is_loopback;
use serde::Deserialize;

/// Path of the credentials file of a server started in the current directory.
pub const DEFAULT_CREDENTIALS: &str = "data/credentials.toml";
/// Size limit for a credentials file, which has two or three lines.
const CREDENTIALS_BYTES_MAX: u64 = 64 << 10;

/// A bearer token. Its `Debug` output is redacted.
#[derive(Clone, PartialEq, Eq)]
pub struct Token(String);

impl Token {
    /// Creates a token, trimming surrounding whitespace.
    pub fn new(text: &str) -> Self {
        Self(text.trim().to_owned())
    }

    /// The secret itself, for the `Authorization` header only.
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token(…)")
    }
}

/// Why there is no usable server and token.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// No flag, environment variable or credentials file was found.
    #[error(
        "no server and token configured: set HAY_SERVER and HAY_TOKEN, or pass the file that `hay server --dir DIR` wrote, \
         as in --credentials DIR/credentials.toml (looked for ./{DEFAULT_CREDENTIALS})"
    )]
    NotConfigured,
    /// The requested server is not the one in the default credentials file.
    #[error(
        "no token for {server}: set HAY_TOKEN, or pass its credentials file with --credentials \
         (the token of ./{DEFAULT_CREDENTIALS} is for {file_server} only)"
    )]
    OtherServer {
        /// The requested server.
        server: String,
        /// The server in the credentials file.
        file_server: String,
    },
    /// A server was given without a token.
    #[error("no token for {0}: set HAY_TOKEN, or pass its credentials file with --credentials")]
    NoToken(String),
    /// The specified credentials file does not exist.
    #[error("the credentials file {} does not exist; `hay server --dir DIR` writes DIR/credentials.toml", .0.display())]
    Missing(PathBuf),
    /// The credentials file is accessible to other users.
    #[error(
        "the credentials file {} is accessible to other users (mode {mode:04o}): run `chmod 600 {}`", .path.display(), .path.display()
    )]
    Exposed {
        /// The credentials file.
        path: PathBuf,
        /// Its permission bits.
        mode: u32,
    },
    /// The credentials file cannot be read.
    #[error("cannot read the credentials file {}: {source}", .path.display())]
    Unreadable {
        /// The credentials file.
        path: PathBuf,
        /// The underlying I/O error.
        source: std::io::Error,
    },
    /// The credentials file is malformed. The parser's message is omitted because it could quote the token.
    #[error("the credentials file {} needs two lines, server = \"http://…\" and token = \"…\"", .0.display())]
    Malformed(PathBuf),
    /// The server address is not a valid HTTP or HTTPS base URL.
    #[error("{0:?} is not a valid server address: use http://HOST:PORT or https://HOST:PORT")]
    BadServer(String),
    /// The token is empty or contains invalid characters.
    #[error("the token is empty or contains invalid characters")]
    BadToken,
}

impl ConfigError {
    /// Whether the error may clear once a server completes its first start.
    pub fn may_clear_after_startup(&self) -> bool {
        matches!(self, Self::NotConfigured | Self::Missing(_) | Self::Malformed(_))
    }
}

/// Connection settings from the command line and the environment.
#[derive(Debug, Clone, Default)]
pub struct Sources {
    /// `--server` or `HAY_SERVER`.
    pub server: Option<String>,
    /// `--token` or `HAY_TOKEN`.
    pub token: Option<Token>,
    /// `--credentials` or `HAY_CREDENTIALS`.
    pub credentials: Option<PathBuf>,
    /// `--ca-file` or `HAY_CA_FILE`.
    pub ca_file: Option<PathBuf>,
}

/// The servers to connect to and the token to use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    /// URLs of one or more equivalent gateways, as `http[s]://HOST:PORT` without a trailing slash.
    pub servers: Vec<String>,
    /// The bearer token.
    pub token: Token,
    /// The file that was read, if any.
    pub credentials: Option<PathBuf>,
    /// PEM certificates that are trusted in addition to the system's.
    pub ca_file: Option<PathBuf>,
    /// Why the credentials file's `ca_file` was ignored, if it was.
    pub ca_file_problem: Option<String>,
}

#[derive(Deserialize)]
struct CredentialsFile {
    server: String,
    token: String,
    /// Relative to the directory of the credentials file.
    ca_file: Option<PathBuf>,
}

/// Resolves the servers and token. The default credentials file is relative to `directory`.
pub fn resolve(sources: &Sources, directory: &Path) -> Result<Target, ConfigError> {
    if let (Some(server), Some(token)) = (&sources.server, &sources.token) {
        return target(server, token.clone(), None, sources.ca_file.clone());
    }
    let (path, explicit) = match &sources.credentials {
        Some(path) => (path.clone(), true),
        None => (directory.join(DEFAULT_CREDENTIALS), false),
    };
    let file = match read_credentials(&path) {
        Ok(file) => file,
        Err(ConfigError::Missing(_)) if !explicit => {
            return Err(sources.server.clone().map_or(ConfigError::NotConfigured, ConfigError::NoToken));
        }
        Err(error) => return Err(error),
    };
    let server = sources.server.as_ref().unwrap_or(&file.server);
    let token = match &sources.token {
        Some(token) => token.clone(),
        None if explicit || are_all_in(server, &file.server) => Token::new(&file.token),
        None => return Err(ConfigError::OtherServer { server: server.clone(), file_server: file.server }),
    };
    let listed_ca_file = path.parent().zip(file.ca_file).map(|(dir, name)| dir.join(name));
    let mut target = target(server, token, Some(path), sources.ca_file.clone())?;
    if let Some(ca_file) = listed_ca_file.filter(|_| target.ca_file.is_none()) {
        // The credentials may have been copied from another machine, and the system's CAs may suffice.
        match hay_tls::check_ca_file(&ca_file) {
            Ok(()) => target.ca_file = Some(ca_file),
            Err(error) => target.ca_file_problem = Some(error.to_string()),
        }
    }
    Ok(target)
}

/// Splits a comma-separated list of addresses.
fn addresses(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(|address| address.trim().trim_end_matches('/'))
}

/// Whether every address in the list `requested` is also in the list `configured`.
fn are_all_in(requested: &str, configured: &str) -> bool {
    addresses(requested).all(|a| addresses(configured).any(|b| a.eq_ignore_ascii_case(b)))
}

fn parse_address(address: &str) -> Result<String, ConfigError> {
    let invalid = || ConfigError::BadServer(address.to_owned());
    let url = reqwest::Url::parse(address).map_err(|_| invalid())?;
    if !matches!(url.scheme(), "http" | "https") || url.host_str().is_none() || url.path() != "/" {
        return Err(invalid());
    }
    Ok(address.to_owned())
}

fn target(
    servers: &str,
    token: Token,
    credentials: Option<PathBuf>,
    ca_file: Option<PathBuf>,
) -> Result<Target, ConfigError> {
    let servers = addresses(servers).map(parse_address).collect::<Result<_, _>>()?;
    if token.reveal().is_empty() || !token.reveal().bytes().all(|b| b.is_ascii_graphic()) {
        return Err(ConfigError::BadToken);
    }
    Ok(Target { servers, token, credentials, ca_file, ca_file_problem: None })
}

fn read_credentials(path: &Path) -> Result<CredentialsFile, ConfigError> {
    let unreadable = |source: std::io::Error| match source.kind() {
        std::io::ErrorKind::NotFound => ConfigError::Missing(path.to_owned()),
        _ => ConfigError::Unreadable { path: path.to_owned(), source },
    };
    let file = std::fs::File::open(path).map_err(unreadable)?;
    // Check the open file rather than the path, which could be replaced in between.
    let mode = file.metadata().map_err(unreadable)?.mode() & 0o777;
    if mode & 0o077 != 0 {
        return Err(ConfigError::Exposed { path: path.to_owned(), mode });
    }
    let mut text = String::new();
    file.take(CREDENTIALS_BYTES_MAX).read_to_string(&mut text).map_err(unreadable)?;
    toml::from_str(&text).map_err(|_| ConfigError::Malformed(path.to_owned()))
}

/// Whether a server has a loopback address. A connection to the unspecified address, which the credentials of
/// `hay server --http 0.0.0.0:8080` name, goes to loopback too.
pub fn is_local(server: &str) -> bool {
    let is_local_host = |host: &str| is_loopback(host) || matches!(host, "0.0.0.0" | "[::]");
    reqwest::Url::parse(server).is_ok_and(|url| url.host_str().is_some_and(is_local_host))
}

/// Whether a server uses unencrypted HTTP.
pub fn is_plain_http(server: &str) -> bool {
    reqwest::Url::parse(server).is_ok_and(|url| url.scheme() == "http")
}

/// Whether a token sent to this server would cross a network unencrypted.
pub fn is_exposed(server: &str) -> bool {
    is_plain_http(server) && !is_local(server)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    fn write(dir: &Path, name: &str, text: &str, mode: u32) -> PathBuf {
        let path = dir.join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, text).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
        path
    }

    const VALID_FILE: &str = "server = \"http://127.0.0.1:8080\"\ntoken = \"hay_secret\"\n";

    #[test]
    fn flags_take_precedence_over_the_file() {
        let dir = tempfile::tempdir().unwrap();
        write(dir.path(), DEFAULT_CREDENTIALS, "damaged", 0o600);
        let sources = Sources {
            server: Some("http://h:1/".into()),
            token: Some(Token::new(" t ")),
            ..Sources::default()
        };
        let target = resolve(&sources, dir.path()).unwrap();
        assert_eq!(
            (target.servers.as_slice(), target.token.reveal()),
            (["http://h:1".to_owned()].as_slice(), "t")
        );
        assert_eq!(target.credentials, None);
    }

    #[test]
    fn default_credentials_file_is_found() {
        let dir = tempfile::tempdir().unwrap();
        let path = write(dir.path(), DEFAULT_CREDENTIALS, VALID_FILE, 0o600);
        let target = resolve(&Sources::default(), dir.path()).unwrap();
        assert_eq!(target.token.reveal(), "hay_secret");
        assert_eq!(target.credentials, Some(path));
    }

    #[test]
    fn unusable_ca_file_is_ignored_only_if_the_credentials_name_it() {
        let dir = tempfile::tempdir().unwrap();
        write(dir.path(), DEFAULT_CREDENTIALS, &format!("{VALID_FILE}ca_file = \"ca.pem\"\n"), 0o600);
        let target = resolve(&Sources::default(), dir.path()).unwrap();
        assert_eq!(target.ca_file, None);
        assert!(target.ca_file_problem.unwrap().contains("data/ca.pem"));
        let target =
            resolve(&Sources { ca_file: Some("b.pem".into()), ..Sources::default() }, dir.path()).unwrap();
        assert_eq!((target.ca_file, target.ca_file_problem), (Some("b.pem".into()), None));
    }

    #[test]
    fn file_readable_by_others_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        for mode in [0o644, 0o640, 0o606, 0o660] {
            let path = write(dir.path(), "c.toml", VALID_FILE, mode);
            let sources = Sources { credentials: Some(path), ..Sources::default() };
            let error = resolve(&sources, dir.path()).unwrap_err();
            assert!(matches!(error, ConfigError::Exposed { mode: m, .. } if m == mode), "{error}");
            assert!(error.to_string().contains("chmod 600") && !error.to_string().contains("hay_secret"));
        }
    }

    #[test]
    fn default_token_is_not_sent_to_other_servers() {
        let dir = tempfile::tempdir().unwrap();
        let path = write(dir.path(), DEFAULT_CREDENTIALS, VALID_FILE, 0o600);
        let other = Sources { server: Some("http://elsewhere:8080".into()), ..Sources::default() };
        assert!(matches!(resolve(&other, dir.path()), Err(ConfigError::OtherServer { .. })));
        let same = Sources { server: Some("HTTP://127.0.0.1:8080/".into()), ..Sources::default() };
        assert!(resolve(&same, dir.path()).is_ok());
        let two_servers_file =
            write(dir.path(), "two.toml", &VALID_FILE.replace(":8080", ":8080, http://b:1"), 0o600);
        let file = read_credentials(&two_servers_file).unwrap();
        assert!(
            are_all_in("http://b:1/", &file.server) && !are_all_in("http://b:1,http://c:1", &file.server)
        );
        let explicit = Sources { credentials: Some(path), ..other };
        assert_eq!(resolve(&explicit, dir.path()).unwrap().servers, ["http://elsewhere:8080"]);
    }

    #[test]
    fn errors_do_not_reveal_the_token() {
        let dir = tempfile::tempdir().unwrap();
        assert!(matches!(resolve(&Sources::default(), dir.path()), Err(ConfigError::NotConfigured)));
        let explicit = Sources { credentials: Some(dir.path().join("no")), ..Sources::default() };
        assert!(matches!(resolve(&explicit, dir.path()), Err(ConfigError::Missing(_))));
        let path = write(dir.path(), "m.toml", "token = \"hay_secret", 0o600);
        let malformed = Sources { credentials: Some(path), ..Sources::default() };
        let error = resolve(&malformed, dir.path()).unwrap_err();
        assert!(matches!(error, ConfigError::Malformed(_)) && !error.to_string().contains("hay_secret"));
        let server =
            Sources { server: Some("ftp://h".into()), token: Some(Token::new("t")), ..Sources::default() };
        assert!(matches!(resolve(&server, dir.path()), Err(ConfigError::BadServer(_))));
    }

    #[test]
    fn token_debug_output_is_redacted() {
        assert_eq!(format!("{:?}", Token::new("hay_secret")), "Token(…)");
    }

    #[test]
    fn only_plain_http_beyond_loopback_is_exposed() {
        assert!(!is_exposed("http://0.0.0.0:8080") && !is_exposed("http://[::]:8080"));
        assert!(is_exposed("http://files.example:8080"));
        assert!(is_exposed("http://10.0.0.1"));
        for server in ["http://127.0.0.1:1", "http://localhost", "http://[::1]:1", "https://files.example"] {
            assert!(!is_exposed(server), "{server}");
        }
    }
}
