//! `--daemon`: runs the same command again as a child, which reports on stdout whether it has mounted.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::process::{Command, Stdio};

use hay_command::CommandError;

const CHILD_VARIABLE: &str = "HAY_MOUNT_CHILD";
const READY: &str = "ready";

pub fn is_child() -> bool {
    std::env::var_os(CHILD_VARIABLE).is_some()
}

/// Starts the child, and returns its process id once it has mounted. Blocks.
pub fn start(log: &Path) -> Result<u32, CommandError> {
    let file = File::options().append(true).create(true).mode(0o600).open(log);
    let file =
        file.map_err(|error| CommandError::local(format!("cannot open the log {}: {error}", log.display())))?;
    let mut child = Command::new(std::env::current_exe()?)
        .args(std::env::args_os().skip(1))
        .env(CHILD_VARIABLE, "1")
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(file)
        .spawn()?;
    let report = child.stdout.take().and_then(|stdout| BufReader::new(stdout).lines().next()?.ok());
    if report.as_deref() == Some(READY) {
        return Ok(child.id());
    }
    child.wait()?;
    Err(CommandError::local(report.unwrap_or_else(|| format!("the mount ended; see {}", log.display()))))
}

/// Leaves the terminal and the working directory, and lets the parent exit.
pub fn report_ready() -> io::Result<()> {
    rustix::process::setsid()?;
    std::env::set_current_dir("/")?;
    writeln!(io::stdout(), "{READY}")
}

pub fn report_failure(error: &CommandError) {
    // The parent may be gone, and the log has the error too.
    let _ = writeln!(io::stdout(), "{}", error.message.replace('\n', " "));
}
