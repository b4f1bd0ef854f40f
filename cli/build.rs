//! Sets `HAY_COMMIT`, which `hay --version` prints.

use std::path::Path;
use std::process::Command;

fn git(arguments: &[&str]) -> Option<String> {
    let output =
        Command::new("git").args(arguments).output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}

/// The commit that is checked out. Asks cargo to run this script again when that changes.
fn checked_out_commit() -> Option<String> {
    // A source archive may be unpacked inside some other repository.
    git(&["ls-files", "--error-unmatch", "build.rs"])?;
    // A branch is in `refs/heads`, or in `reftable` in a repository of that format.
    for name in ["HEAD", "refs/heads", "reftable"] {
        let path = git(&["rev-parse", "--git-path", name])?;
        if Path::new(&path).exists() {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    git(&["rev-parse", "--short=12", "HEAD"])
}

fn main() {
    // A build without the repository, such as one from a source archive, can pass the commit in.
    println!("cargo::rerun-if-env-changed=HAY_COMMIT");
    let commit = std::env::var("HAY_COMMIT").ok().or_else(checked_out_commit);
    println!("cargo::rustc-env=HAY_COMMIT={}", commit.as_deref().unwrap_or("unknown"));
}
