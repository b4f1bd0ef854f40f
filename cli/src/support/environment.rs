//! What a command gets from its process: the global flags, a connection, randomness and an async runtime.

use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use std::pin::{Pin, pin};

use clap::Args;
use hay_command::{CommandError, Context, Exit, Output};
use hay_common::clock::SystemClock;
use hay_common::random::{SharedRandom, SystemRandom};
use hay_http_client::Client;
use hay_http_client::config::{self, Profiles, Sources, Target, Token};

/// Flags accepted by every command.
#[derive(Clone, Args)]
pub struct Global {
    /// Server URL, e.g. http://127.0.0.1:8080; separate several gateways of one cluster with commas for
    /// failover
    #[arg(long, global = true, env = "HAY_SERVER", value_name = "URL", help_heading = "Connection")]
    pub server: Option<String>,
    /// Bearer token. Prefer HAY_TOKEN or a credentials file, because other users can see command lines
    #[arg(
        long,
        global = true,
        env = "HAY_TOKEN",
        hide_env_values = true,
        value_name = "TOKEN",
        help_heading = "Connection"
    )]
    pub token: Option<String>,
    /// File with the server URL and token, as written by the first start of `hay server`
    #[arg(long, global = true, env = "HAY_CREDENTIALS", value_name = "FILE", help_heading = "Connection")]
    pub credentials: Option<PathBuf>,
    /// Profile saved by `hay login`; defaults to the current one
    #[arg(long, global = true, env = "HAY_PROFILE", value_name = "NAME", help_heading = "Connection")]
    pub profile: Option<String>,
    /// PEM certificates to trust for HTTPS besides the system's: a CA's, or the server's own
    #[arg(long, global = true, env = "HAY_CA_FILE", value_name = "FILE", help_heading = "Connection")]
    pub ca_file: Option<PathBuf>,
    /// Print only JSON on stdout
    #[arg(long, global = true)]
    pub json: bool,
}

impl std::fmt::Debug for Global {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // The token is omitted because it is a secret.
        f.debug_struct("Global")
            .field("server", &self.server)
            .field("json", &self.json)
            .finish_non_exhaustive()
    }
}

impl Global {
    pub fn output(&self) -> Output {
        Output::new(self.json)
    }

    /// Selects the profile that a path names. The other connection flags and the environment belong to another store.
    pub fn for_profile(&self, name: &str) -> Self {
        let profile = Some(name.to_owned());
        Self { server: None, token: None, credentials: None, ca_file: None, profile, json: self.json }
    }

    /// Where the server's URL and the token may come from.
    pub fn sources(&self) -> Sources {
        Sources {
            server: self.server.clone(),
            token: self.token.as_deref().map(Token::new),
            credentials: self.credentials.clone(),
            ca_file: self.ca_file.clone(),
            profile: self.profile.clone(),
            data_dir: local_data_dir(),
            profiles: Profiles::locate(|name| std::env::var_os(name)),
        }
    }

    /// Finds the server and the token. Sends no request.
    pub fn context(&self) -> Result<Context, CommandError> {
        let sources = self.sources();
        let target = config::resolve(&sources, Path::new("."))?;
        let is_from_profile = sources.token.is_none() && target.credentials.is_none();
        let mut context = connect(target, self.output())?;
        if is_from_profile {
            let (profiles, name) = sources.selected_profile()?;
            context.client = context.client.renewing(profiles, &name, context.clock.clone())?;
        }
        Ok(context)
    }
}

/// `HAY_DIR`, unless it is empty or this user may not enter it, as when it is set for a service's user.
fn local_data_dir() -> Option<PathBuf> {
    let dir = PathBuf::from(std::env::var_os("HAY_DIR").filter(|dir| !dir.is_empty())?);
    dir.join("credentials.toml").try_exists().is_ok().then_some(dir)
}

/// Creates the client for `target`, and warns of unsafe or ignored settings.
pub fn connect(target: Target, out: Output) -> Result<Context, CommandError> {
    for server in target.servers.iter().filter(|server| config::is_exposed(server)) {
        out.note(format_args!("hay: warning: the token is sent to {server} without TLS"));
    }
    if let Some(problem) = &target.ca_file_problem {
        out.note(format_args!("hay: warning: ignoring ca_file in the credentials file: {problem}"));
    }
    // On a terminal, the note replaces a progress bar, which is then redrawn below it.
    let clear_line = if std::io::stderr().is_terminal() { "\r\x1b[K" } else { "" };
    let client = Client::new(target, random()?)?
        .with_retry_reporter(move |cause| out.note(format_args!("{clear_line}hay: {cause}; retrying")));
    Ok(Context { client, out, clock: SystemClock::shared() })
}

/// The system's source of random bytes.
pub fn random() -> Result<SharedRandom, CommandError> {
    SystemRandom::shared()
        .map_err(|error| CommandError::local(format!("cannot read random bytes from the system: {error}")))
}

/// Runs a command on a new async runtime.
pub fn block_on(action: impl Future<Output = Result<Exit, CommandError>>) -> Result<Exit, CommandError> {
    block_on_any(pin!(action))
}

/// The part of [`block_on`] that is compiled once for all commands.
fn block_on_any(
    action: Pin<&mut dyn Future<Output = Result<Exit, CommandError>>>,
) -> Result<Exit, CommandError> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .map_err(|error| CommandError::local(format!("cannot start the async runtime: {error}")))?;
    let result = runtime.block_on(action);
    // Abandoned blocking readers must not delay the exit.
    runtime.shutdown_background();
    result
}

/// Converts the result of a server process.
pub fn server_exit(result: anyhow::Result<()>) -> Result<Exit, CommandError> {
    result.map(|()| Exit::Ok).map_err(|error| CommandError::local(format!("{error:#}")))
}
