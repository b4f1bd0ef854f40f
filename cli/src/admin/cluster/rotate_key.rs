//! `hay cluster rotate-key`.

use std::fs;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::{Args, ValueEnum};
use hay_command::{CommandError, Exit, Output};
use hay_common::disk::RealDisk;
use hay_common::random::Random;
use hay_rpc::credential::ClusterKey;
use hay_rpc::rotation::Step;

use crate::support::environment::random;

#[derive(Debug, Clone, Args)]
pub struct RotateKeyArgs {
    /// Step to take; repeating the last one changes nothing
    #[arg(value_enum)]
    step: StepFlag,
    /// Cluster key file to change
    file: PathBuf,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum StepFlag {
    /// Generate a new key, and accept it too
    Add,
    /// Sign and encrypt with the new key
    Activate,
    /// Refuse the old key, and the tokens and links that it signed
    Retire,
}

pub fn rotate_key(args: &RotateKeyArgs, out: Output) -> Result<Exit, CommandError> {
    let (step, then) = match args.step {
        StepFlag::Add => (Step::Add, "The next step is `activate`."),
        StepFlag::Activate => (Step::Activate, "The next step, `retire`, ends older tokens and links."),
        StepFlag::Retire => (Step::Retire, "That completes the rotation."),
    };
    let (file, name) = (args.file.display().to_string(), step.name());
    let key = rewrite(&args.file, step, random()?.as_ref())
        .map_err(|error| CommandError::local(format!("cannot rotate the key in {file}: {error:#}")))?;
    let fingerprint = key.seeds().current().fingerprint();
    if out.json() {
        out.value(&serde_json::json!({ "file": file, "step": name, "fingerprint": fingerprint }))?;
    } else {
        out.line(format_args!("{file} is at step `{name}`, and signs with key {fingerprint}"))?;
        out.line(format_args!("Replace every copy of the file, starting with the one outside the site."))?;
        out.line(format_args!("Then restart all processes, one at a time. {then}"))?;
    }
    Ok(Exit::Ok)
}

fn rewrite(file: &Path, step: Step, random: &dyn Random) -> anyhow::Result<ClusterKey> {
    // A symbolic link must keep pointing to the key.
    let path = fs::canonicalize(file)?;
    let metadata = fs::metadata(&path)?;
    let old = ClusterKey::load(&RealDisk, &path)?.context("the file does not exist")?;
    let new = ClusterKey::from_seeds(old.cluster(), old.seeds().after(step, random)?)?;
    new.store(&RealDisk, &path)?;
    // Root may rotate a file that the servers' user must still read.
    chown(&path, Some(metadata.uid()), Some(metadata.gid()))
        .and_then(|()| fs::set_permissions(&path, metadata.permissions()))
        .context("the step is done, but the file lost its owner or mode; restore them")?;
    Ok(new)
}
