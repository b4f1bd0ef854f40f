//! `hay cluster rejoin`: returns the members that a forced recovery has superseded to the recovered group.

use std::io;
use std::path::{Path, PathBuf};

use clap::Args;
use hay_command::{CommandError, Exit, Output};
use hay_common::clock::SharedClock;
use hay_common::disk::{Disk, RealDisk};
use hay_consensus::{FollowedGroup, SupersededMember, finish_quarantine};
use hay_server::directory::DataDirectory;
use serde_json::json;

use super::errors::local_error;
use super::force_recover::Role;
use crate::support::prompt::confirm;

/// `hay cluster rejoin`.
#[derive(Debug, Clone, Args)]
pub struct RejoinArgs {
    /// Directory of a stopped master, filer or machine
    #[arg(long, value_name = "DIR")]
    pub dir: PathBuf,
    /// Only show the members that would rejoin
    #[arg(long)]
    pub dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long, short)]
    pub yes: bool,
}

/// Quarantines the state of each superseded member in the directory.
pub fn rejoin(args: &RejoinArgs, out: Output, clock: &SharedClock) -> Result<Exit, CommandError> {
    let (dir, disk) = (args.dir.as_path(), RealDisk::shared());
    let roles: Vec<Role> =
        [Role::Master, Role::Filer].into_iter().filter(|role| dir.join(role.name()).is_dir()).collect();
    if roles.is_empty() {
        let text = format!("{} contains no master or filer; pass the server's own --dir", dir.display());
        return Err(CommandError::usage(text));
    }
    // Hold the lock throughout, so that the server cannot be started meanwhile.
    let _directory = DataDirectory::open(&RealDisk, dir).map_err(local_error)?;
    let mut members = Vec::new();
    for role in roles {
        if !args.dry_run {
            finish_quarantine(&RealDisk, &dir.join(role.name())).map_err(local_error)?;
        }
        let member = SupersededMember::find(&RealDisk, &role.raft_dir(dir)).map_err(local_error)?;
        members.extend(member.map(|member| (role.name(), member)));
    }
    if members.is_empty() {
        return Err(CommandError::local(format!(
            "no member in {} knows of a forced recovery that supersedes it; start the server while the recovered one \
             runs, and check its log",
            dir.display()
        )));
    }
    if !args.dry_run {
        let question = "Give up the writes that only this history has, and join the recovered group?";
        let no_terminal =
            "rejoining gives up this history and needs confirmation, but stdin is not a terminal; add --yes";
        confirm(args.yes, question, no_terminal, "nothing was changed")?;
    }
    let mut reports = Vec::new();
    for (name, member) in members {
        let recovered_at = member.recovered_at().to_owned();
        let mut quarantine = None;
        if !args.dry_run {
            forget_followed(dir, name)
                .map_err(|error| CommandError::local(format!("{}: {error}", dir.display())))?;
            quarantine = Some(member.rejoin(&disk, &dir.join(name), clock.wall_ms()).map_err(local_error)?);
        }
        if !out.json() {
            out.line(format_args!("{}", describe(name, &recovered_at, quarantine.as_deref())))?;
        }
        let quarantine = quarantine.map(|path| path.display().to_string());
        reports.push(json!({ "role": name, "recovered_at": recovered_at, "quarantine": quarantine }));
    }
    if out.json() {
        out.value(&json!({ "dry_run": args.dry_run, "members": reports }))?;
    }
    Ok(Exit::Ok)
}

/// The other roles in the directory may have followed a rival of the group that the member joins.
fn forget_followed(dir: &Path, name: &str) -> io::Result<()> {
    match RealDisk.remove_file(&FollowedGroup::file_in(dir, name)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => RealDisk.sync_dir(dir),
    }
}

fn describe(name: &str, recovered_at: &str, quarantine: Option<&Path>) -> String {
    match quarantine {
        None => {
            format!("the {name} would quarantine its files, and join the group recovered at {recovered_at}")
        }
        Some(path) => format!(
            "the {name}'s files are kept in {}. Start it as usual, and it joins the group recovered at {recovered_at} \
             as a non-voter; promote it with `hay cluster add-{name}`, or for machines with `hay cluster grow`",
            path.display()
        ),
    }
}
