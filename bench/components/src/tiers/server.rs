//! Runs `hay server` as a child process in the benchmark's directory.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use hay_bench::target::{authorization, resolve_url};
use hay_command::{CommandError, Output};
use hay_http_client::config::{self, Sources};
use http::HeaderValue;

use super::flags::TiersArgs;
use crate::limits::LOG_LINES_SHOWN_MAX;

/// Files in the benchmark's directory that receive the server's stdout and stderr.
const STDOUT_FILE: &str = "server.out";
const LOG_FILE: &str = "server.log";
/// Directory of the cold tier.
const ARCHIVE: &str = "archive";

/// Where the server listens, and its administrator's `Authorization` header.
pub struct Endpoint {
    pub address: SocketAddr,
    pub authorization: HeaderValue,
}

/// A running server, which is killed when this is dropped.
pub struct Server {
    child: Child,
    dir: PathBuf,
}

impl Server {
    /// Starts a server in `dir` whose hot and warm tiers each hold `tier_bytes`. An erasure-coded warm tier has
    /// no limit.
    pub fn spawn(dir: &Path, tier_bytes: u64, args: &TiersArgs) -> Result<Self, CommandError> {
        let failed =
            |error| CommandError::local(format!("cannot start a server in {}: {error}", dir.display()));
        fs::create_dir(dir.join(ARCHIVE)).map_err(failed)?;
        let program = fs::canonicalize(&args.hay).map_err(|error| {
            CommandError::usage(format!(
                "--hay {}: {error}; run `make build`, or name another `hay`",
                args.hay.display()
            ))
        })?;
        let mut command = Command::new(program);
        // With relative paths, the directory's name needs no escaping in the cold tier's URL.
        command.current_dir(dir).args(["server", "--dir=data", "--http=127.0.0.1:0", "--stage-max=0"]);
        command.arg("--hot-dir=hot").args([
            format!("--hot-max-size={tier_bytes}"),
            format!("--promoted-percent={}", args.promoted_percent),
            format!("--promote-window={}ms", args.promote_window.as_millis()),
        ]);
        match args.erasure {
            Some(scheme) => command
                .arg(format!("--erasure={scheme}"))
                .args((0..scheme.shards()).map(|n| format!("--warm-dir=warm-{n}"))),
            None => command
                .arg("--warm-dir=warm")
                .args([format!("--warm-max-size={tier_bytes}"), format!("--cold-url=file://./{ARCHIVE}")]),
        };
        command.args(&args.server_flags);
        // The user's settings and credentials are meant for another server.
        for (name, _) in std::env::vars_os() {
            if name.as_encoded_bytes().starts_with(b"HAY_") && name != "HAY_LOG" {
                command.env_remove(name);
            }
        }
        command.stdin(Stdio::null());
        command.stdout(File::create(dir.join(STDOUT_FILE)).map_err(failed)?);
        command.stderr(File::create(dir.join(LOG_FILE)).map_err(failed)?);
        Ok(Self { child: command.spawn().map_err(failed)?, dir: dir.to_owned() })
    }

    /// Returns the endpoint once the server listens.
    ///
    /// # Errors
    /// Fails if the server has exited.
    pub fn endpoint(&mut self) -> Result<Option<Endpoint>, CommandError> {
        if let Some(status) = self.child.try_wait()? {
            return Err(CommandError::local(format!(
                "the benchmark's server stopped ({status}); see its log above"
            )));
        }
        let printed = fs::read_to_string(self.dir.join(STDOUT_FILE))?;
        let mut lines = printed.split_inclusive('\n');
        let Some(url) = lines.find_map(|line| line.strip_prefix("listening on ")?.strip_suffix('\n')) else {
            return Ok(None);
        };
        let target = config::resolve(&Sources::default(), &self.dir)?;
        Ok(Some(Endpoint { address: resolve_url(url)?, authorization: authorization(&target)? }))
    }

    /// Prints the end of the log, which is about to be deleted with the directory.
    pub fn show_log(&self, out: Output) {
        let log = fs::read_to_string(self.dir.join(LOG_FILE)).unwrap_or_default();
        for line in log.lines().skip(log.lines().count().saturating_sub(LOG_LINES_SHOWN_MAX)) {
            out.note(format_args!("server: {line}"));
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // The store survives a kill, so it needs no graceful stop. Errors mean that it has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
