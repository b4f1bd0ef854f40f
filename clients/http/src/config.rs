//! Resolves the server and token from flags, the environment, a credentials file or a profile.
//!
//! A token from a profile or the default credentials file is sent only to the servers saved with it, so a
//! mistyped `--server` cannot leak it. This does not apply to a file that was named explicitly.

use crate::limits::CREDENTIALS_BYTES_MAX;

mod profiles;

use std::fmt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use hay_common::address::is_loopback;
use hay_common::shell;
use hay_common::text_file;
use serde::{Deserialize, Serialize};

use crate::limits::PROFILE_NAME_BYTES_MAX;
pub use profiles::{Profile, Profiles, SignIn};

/// Path of the credentials file of a server started in the current directory.
pub const DEFAULT_CREDENTIALS: &str = "data/credentials.toml";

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
        "no server and token configured: run `hay login URL`, set HAY_SERVER and HAY_TOKEN, or pass the file that `hay server --dir DIR` wrote, \
         as in --credentials DIR/credentials.toml (looked for ./{DEFAULT_CREDENTIALS}, or in HAY_DIR if it is set)"
    )]
    NotConfigured,
    /// The requested server is not the one in the profile or the default credentials file.
    #[error(
        "no token for {server}: set HAY_TOKEN, or pass its credentials file with --credentials \
         (the token of {origin} is for {file_server} only)"
    )]
    OtherServer {
        /// The requested server.
        server: String,
        /// Where the token is saved.
        origin: String,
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
        "the credentials file {} is accessible to other users (mode {mode:04o}): run `chmod 600 {}`", .path.display(), shell::word(.path.display())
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
    #[error("the credentials file {} needs two lines, server = \"http://…\" and token = \"…\"; {}", .0.display(), .1)]
    Malformed(PathBuf, String),
    /// There is no profile of this name.
    #[error(
        "there is no profile {0}: create it with `hay login URL --profile {word}`, or see `hay profile list`",
        word = shell::word(.0)
    )]
    NoProfile(String),
    /// The name is not quoted, because it could be a misplaced token.
    #[error(
        "a profile name has up to {PROFILE_NAME_BYTES_MAX} letters, digits, dots, hyphens and underscores, and \
         starts with a letter or digit"
    )]
    BadProfileName,
    /// The user's configuration directory is unknown.
    #[error("there is no directory for profiles: set HOME or XDG_CONFIG_HOME to an absolute path")]
    NoHome,
    /// A file in the user's configuration directory cannot be used.
    #[error("cannot {action} {}: {source}", .path.display())]
    ProfileIo {
        /// What was attempted.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The underlying I/O error.
        source: std::io::Error,
    },
    /// The server address is not a valid HTTP or HTTPS base URL.
    #[error(
        "{0:?} is not a valid server address: use http://HOST:PORT or https://HOST:PORT, followed by a path if a proxy needs one"
    )]
    BadServer(String),
    /// The token is empty or contains invalid characters.
    #[error("the token is empty or contains invalid characters")]
    BadToken,
}

impl ConfigError {
    /// Whether the error may clear once a server completes its first start.
    pub fn may_clear_after_startup(&self) -> bool {
        matches!(self, Self::NotConfigured | Self::Missing(_) | Self::Malformed(..))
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
    /// `--profile` or `HAY_PROFILE`.
    pub profile: Option<String>,
    /// `HAY_DIR`, the data directory of a local server. It takes the place of `./data`.
    pub data_dir: Option<PathBuf>,
    /// The user's profiles. With `None`, no profile is read.
    pub profiles: Option<Profiles>,
}

impl Sources {
    /// The default credentials file, which a local server writes.
    pub fn local_credentials(&self) -> PathBuf {
        match &self.data_dir {
            Some(dir) => dir.join("credentials.toml"),
            None => Path::new(".").join(DEFAULT_CREDENTIALS),
        }
    }

    /// The user's profiles, and the name of the named or else the current one.
    pub fn selected_profile(&self) -> Result<(&Profiles, String), ConfigError> {
        let profiles = self.profiles.as_ref().ok_or(ConfigError::NoHome)?;
        Ok((profiles, self.profile.clone().map_or_else(|| profiles.current(), Ok)?))
    }
}

/// The servers to connect to and the token to use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    /// URLs of one or more equivalent gateways, as `http[s]://HOST:PORT[/PATH]` without a trailing slash.
    pub servers: Vec<String>,
    /// The bearer token.
    pub token: Token,
    /// The credentials file that was read, unless it is a profile.
    pub credentials: Option<PathBuf>,
    /// PEM certificates that are trusted in addition to the system's.
    pub ca_file: Option<PathBuf>,
    /// More such certificates, from the credentials file itself.
    pub ca_certificates: Option<String>,
    /// Why the credentials file's `ca_file` was ignored, if it was.
    pub ca_file_problem: Option<String>,
}

#[derive(Serialize, Deserialize)]
struct CredentialsFile {
    server: String,
    token: String,
    /// Relative to the directory of the credentials file.
    ca_file: Option<PathBuf>,
    ca_certificates: Option<String>,
    sso: Option<profiles::Renewal>,
}

/// Resolves the servers and token. What `sources` lacks comes from the first of: the named credentials file, the
/// named profile, the default credentials file below `directory`, and the current profile.
pub fn resolve(sources: &Sources, directory: &Path) -> Result<Target, ConfigError> {
    if let (Some(server), Some(token)) = (&sources.server, &sources.token) {
        return target(server, token.clone(), sources.ca_file.clone());
    }
    if let Some(path) = &sources.credentials {
        return from_file(sources, path, None);
    }
    if sources.profile.is_some() {
        return from_profile(sources);
    }
    let local = sources.local_credentials();
    let path = directory.join(local.strip_prefix(".").unwrap_or(&local));
    match from_file(sources, &path, Some(local.display().to_string())) {
        Err(ConfigError::Missing(_)) => from_profile(sources).map_err(|error| match error {
            ConfigError::NoProfile(_) | ConfigError::NoHome => {
                sources.server.clone().map_or(ConfigError::NotConfigured, ConfigError::NoToken)
            }
            error => error,
        }),
        Err(error @ ConfigError::OtherServer { .. }) => from_profile(sources).or(Err(error)),
        resolved => resolved,
    }
}

fn from_profile(sources: &Sources) -> Result<Target, ConfigError> {
    let (profiles, name) = sources.selected_profile()?;
    complete(sources, profiles.read(&name)?, Some(format!("the profile {name}")))
}

fn from_file(sources: &Sources, path: &Path, origin: Option<String>) -> Result<Target, ConfigError> {
    let file = read_credentials(path)?;
    let ca_file = path.parent().zip(file.ca_file).map(|(dir, name)| dir.join(name));
    let target = complete(sources, CredentialsFile { ca_file, ..file }, origin)?;
    Ok(Target { credentials: Some(path.to_owned()), ..target })
}

/// Fills in from `file` what `sources` lacks. `origin` describes a file whose token is for its own servers only.
fn complete(sources: &Sources, file: CredentialsFile, origin: Option<String>) -> Result<Target, ConfigError> {
    let server = sources.server.as_ref().unwrap_or(&file.server);
    let token = match (&sources.token, origin) {
        (Some(token), _) => token.clone(),
        (None, Some(origin)) if !are_all_in(server, &file.server) => {
            return Err(ConfigError::OtherServer {
                server: server.clone(),
                origin,
                file_server: file.server,
            });
        }
        (None, _) => Token::new(&file.token),
    };
    let mut target = target(server, token, sources.ca_file.clone())?;
    target.ca_certificates = file.ca_certificates;
    if let Some(ca_file) = file.ca_file.filter(|_| target.ca_file.is_none()) {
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
    // Parsing ignores the letter case of the scheme and host, but not of the path.
    let is_same = |a, b| a == b || reqwest::Url::parse(a).is_ok_and(|a| reqwest::Url::parse(b) == Ok(a));
    addresses(requested).all(|a| addresses(configured).any(|b| is_same(a, b)))
}

/// Whether two comma-separated lists of addresses have a server in common.
pub fn overlap(first: &str, second: &str) -> bool {
    addresses(first).any(|address| are_all_in(address, second))
}

fn parse_address(address: &str) -> Result<String, ConfigError> {
    let invalid = || ConfigError::BadServer(address.to_owned());
    let url = reqwest::Url::parse(address).map_err(|_| invalid())?;
    // Routes are appended to the address, so it may end with a proxy's path but not with a query or fragment.
    if !matches!(url.scheme(), "http" | "https") || url.host_str().is_none() || address.contains(['?', '#']) {
        return Err(invalid());
    }
    Ok(address.to_owned())
}

fn target(servers: &str, token: Token, ca_file: Option<PathBuf>) -> Result<Target, ConfigError> {
    let servers = addresses(servers).map(parse_address).collect::<Result<_, _>>()?;
    if token.reveal().is_empty() || !token.reveal().bytes().all(|b| b.is_ascii_graphic()) {
        return Err(ConfigError::BadToken);
    }
    Ok(Target { servers, token, credentials: None, ca_file, ca_certificates: None, ca_file_problem: None })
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
    let text = text_file::read(file, CREDENTIALS_BYTES_MAX).map_err(unreadable)?;
    toml::from_str(&text).map_err(|error| {
        let problem = match error.span().filter(|_| !error.message().starts_with("missing field")) {
            Some(span) => format!("line {} is invalid", text_file::line_at(&text, span.start)),
            None => "one of them is missing".to_owned(),
        };
        ConfigError::Malformed(path.to_owned(), problem)
    })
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
        assert!(
            are_all_in("http://B/store/", "http://b/store")
                && !are_all_in("http://b/Store", "http://b/store")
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
        assert!(matches!(error, ConfigError::Malformed(..)) && !error.to_string().contains("hay_secret"));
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
