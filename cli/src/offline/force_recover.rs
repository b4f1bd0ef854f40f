//! `hay cluster force-recover`: forced single-member recovery after a permanent loss of quorum.

use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use clap::Args;
use hay_command::{CommandError, Exit, Output};
use hay_common::clock::SharedClock;
use hay_common::disk::RealDisk;
use hay_common::ids::MemberId;
use hay_common::random::SharedRandom;
use hay_common::units::{format_time, pluralize};
use hay_consensus::Survivor;
use hay_server::directory::{DataDirectory, is_joined};
use serde_json::json;

use super::errors::local_error;
use super::lost_members::{Presence, probe};
use crate::support::prompt::confirm;

/// `hay cluster force-recover`.
#[derive(Debug, Clone, Args)]
pub struct ForceRecoverArgs {
    /// Directory of a stopped master or filer
    #[arg(long, value_name = "DIR")]
    pub dir: PathBuf,
    /// The member to recover in the directory of `hay server --peers`, which has both
    #[arg(long, value_enum)]
    pub role: Option<Role>,
    /// Only show the member's state, the members that would be removed, and whether any responds
    #[arg(long)]
    pub dry_run: bool,
    /// Proceed even if an unrelated process responds at a lost member's address, or DNS gives no answer for it
    #[arg(long)]
    pub ignore_reachable_members: bool,
    /// Do not ask for confirmation
    #[arg(long, short)]
    pub yes: bool,
}

/// The role that a data directory belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Role {
    Master,
    Filer,
}

impl Role {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Master => "master",
            Self::Filer => "filer",
        }
    }

    fn detect(dir: &Path, chosen: Option<Self>) -> Result<Self, CommandError> {
        let has = |role: Self| dir.join(role.name()).is_dir();
        let text = match (has(Self::Master), has(Self::Filer), chosen) {
            (false, false, _) => "contains no master or filer; pass the server's own --dir",
            (true, true, _) if !is_joined(dir) => {
                "belongs to a standalone server, which has no quorum to recover"
            }
            (true, true, None) => {
                "has a master and a filer; run this command with --role master and with --role filer"
            }
            (_, _, Some(role)) if !has(role) => {
                "does not contain the member that --role names; omit the flag"
            }
            (_, _, Some(role)) => return Ok(role),
            (true, false, None) => return Ok(Self::Master),
            (false, true, None) => return Ok(Self::Filer),
        };
        Err(CommandError::usage(format!("{} {text}", dir.display())))
    }

    /// The role's Raft directory in the data directory `dir`.
    pub(super) fn raft_dir(self, dir: &Path) -> PathBuf {
        match self {
            Self::Master => dir.join("master"),
            Self::Filer => dir.join("filer/raft"),
        }
    }
}

/// Makes a surviving master or filer the only member of its group.
pub async fn force_recover(
    args: ForceRecoverArgs,
    out: Output,
    random: SharedRandom,
    clock: SharedClock,
) -> Result<Exit, CommandError> {
    let role = Role::detect(&args.dir, args.role)?;
    // Hold the lock throughout, so that the server cannot be started meanwhile.
    let directory = DataDirectory::open(&RealDisk, &args.dir).map_err(local_error)?;
    let (dir, disk) = (directory.join(role.name()), RealDisk::shared());
    // Read the time first, because opening the log may write to it.
    let written_ms = last_written_ms(&role.raft_dir(&args.dir).join("log"));
    let recover = async |apply: bool| match role {
        Role::Master => {
            let random = apply.then_some(random.as_ref());
            hay_master::force_single_node(&dir, &disk, random).await.map_err(local_error)
        }
        Role::Filer => {
            let sources = apply.then_some((random.as_ref(), clock.as_ref()));
            hay_filer::force_single_node(&dir, &disk, sources).await.map_err(local_error)
        }
    };
    let survivor = recover(false).await?;
    let is_only_member = survivor.is_recovered();
    let doubts = Doubts::about(&survivor.others).await;
    if !args.dry_run && !is_only_member {
        for line in describe_plan(role, &survivor, written_ms) {
            out.note(format_args!("{line}"));
        }
        if let Some(warning) = doubts.warning(role).filter(|_| !args.ignore_reachable_members) {
            return Err(CommandError {
                // The error code for "other members are still reachable".
                code: "others_answer".into(),
                ..CommandError::local(warning)
            });
        }
        let question =
            format!("Permanently remove the other {}s and make this one the only member?", role.name());
        let no_terminal =
            "forced recovery can lose writes and needs confirmation, but stdin is not a terminal; add --yes";
        confirm(args.yes, &question, no_terminal, "nothing was changed")?;
        recover(true).await?;
    }
    if out.json() {
        let others = survivor.others.iter();
        out.value(&json!({
            "dry_run": args.dry_run,
            "role": role.name(),
            "member": survivor.member.to_string(),
            "last_entry": survivor.last.index,
            "term": survivor.last.term,
            "last_written": written_ms.map(format_time),
            "had_vote": survivor.is_voter,
            "answering": doubts.reachable,
            "unresolved": doubts.unresolved,
            "superseded": survivor.competitors,
            "removed": others.map(|(id, address)| json!({ "id": id.to_string(), "address": address })).collect::<Vec<_>>(),
        }))?;
        return Ok(Exit::Ok);
    }
    if is_only_member {
        out.line(format_args!(
            "this {} is already the only member of its group; start it as usual",
            role.name()
        ))?;
    } else if args.dry_run {
        let mut lines = describe_plan(role, &survivor, written_ms).into_iter().chain(doubts.warning(role));
        lines.try_for_each(|line| out.line(format_args!("{line}")))?;
    } else {
        next_steps(role).iter().try_for_each(|line| out.line(format_args!("{line}")))?;
    }
    Ok(Exit::Ok)
}

/// The supposedly lost members that may still run.
struct Doubts {
    reachable: Vec<String>,
    unresolved: Vec<String>,
}

impl Doubts {
    async fn about(others: &[(MemberId, String)]) -> Self {
        let found = futures::future::join_all(others.iter().map(|(_, address)| probe(address))).await;
        let with = |wanted: Presence| {
            let matching = others.iter().zip(&found).filter(|(_, presence)| **presence == wanted);
            matching.map(|((_, address), _)| address.clone()).collect()
        };
        Self { reachable: with(Presence::Reachable), unresolved: with(Presence::Unresolved) }
    }

    fn warning(&self, role: Role) -> Option<String> {
        if !self.reachable.is_empty() {
            return Some(reachable_warning(role, &self.reachable));
        }
        (!self.unresolved.is_empty()).then(|| {
            format!(
                "cannot check whether {} still runs, because the DNS lookup failed; repair the name servers. If you \
                 are sure that these {}s are stopped, add --ignore-reachable-members",
                self.unresolved.join(", "),
                role.name()
            )
        })
    }
}

fn reachable_warning(role: Role, reachable: &[String]) -> String {
    let name = role.name();
    format!(
        "{} accepted a connection. If that is one of these {name}s, it is not lost: restart the other members \
         instead, because a recovery would stop it. If it is a new {name}, stop it until this one \
         runs. If it is an unrelated process, add --ignore-reachable-members",
        reachable.join(", ")
    )
}

/// The latest modification time of the log's files, in milliseconds since the Unix epoch.
fn last_written_ms(log: &Path) -> Option<u64> {
    let files = std::fs::read_dir(log).ok()?.filter_map(Result::ok);
    let times =
        files.filter_map(|file| file.metadata().ok()?.modified().ok()?.duration_since(UNIX_EPOCH).ok());
    times.max().and_then(|time| u64::try_from(time.as_millis()).ok())
}

fn describe_plan(role: Role, survivor: &Survivor, written_ms: Option<u64>) -> Vec<String> {
    let name = role.name();
    let when = written_ms.map(|ms| format!(", last written at {}", format_time(ms))).unwrap_or_default();
    let mut lines =
        vec![format!("{name} {}: log ends at entry {}{when}", survivor.member, survivor.last.index)];
    if !survivor.is_voter {
        lines.push(format!(
            "this {name} is a non-voter; prefer a surviving voter, which may have a longer log"
        ));
    }
    if !survivor.competitors.is_empty() {
        lines.push(format!(
            "another forced recovery was made at {}. This one supersedes it, and ALL writes that it has acknowledged \
             will be lost; to keep them, see `hay cluster rejoin`",
            survivor.competitors.join(", ")
        ));
    }
    if survivor.others.is_empty() {
        return lines;
    }
    let others = survivor.others.iter().map(|(id, address)| format!("{address} ({id})"));
    lines.push(format!(
        "{} would be permanently removed from the group: {}",
        pluralize(survivor.others.len() as u64, name, &format!("{name}s")),
        others.collect::<Vec<_>>().join(", ")
    ));
    lines.push("writes that only the other members acknowledged after that entry will be lost".to_owned());
    lines.push(format!(
        "any of them that still runs stops serving when it meets this {name}, even if this directory is a copy; \
         rehearse only on a network that cannot reach them"
    ));
    lines
}

fn next_steps(role: Role) -> Vec<String> {
    let name = role.name();
    let mut lines = vec![format!(
        "this {name} is now the only member of its group; start it as usual. Another member joins as a non-voter \
         with an empty directory, or after `hay cluster rejoin`; promote it with `hay cluster \
         add-{name}`, or for machines with `hay cluster grow`"
    )];
    lines.push(match role {
        Role::Master => {
            "once the volume servers are running, check with `hay cluster adopt-volumes --dry-run` \
                         for volumes that only the lost masters knew"
                .to_owned()
        }
        Role::Filer => "run `hay fsck --cluster` to find missing contents before users delete their local \
                        copies of new uploads. Contents that only the lost filers referenced stay in the \
                        volumes until `hay filer backup --release`"
            .to_owned(),
    });
    lines
}

#[cfg(test)]
mod tests {
    use hay_consensus::Position;

    use super::*;

    #[test]
    fn directory_must_hold_one_master_or_filer() {
        let dir = tempfile::tempdir().unwrap();
        let error = |dir: &Path| Role::detect(dir, None).unwrap_err().message;
        assert!(error(dir.path()).contains("no master"));
        std::fs::create_dir(dir.path().join("master")).unwrap();
        assert_eq!(Role::detect(dir.path(), None), Ok(Role::Master));
        std::fs::create_dir(dir.path().join("filer")).unwrap();
        assert!(error(dir.path()).contains("standalone server"));
        std::fs::write(dir.path().join("joined"), "").unwrap();
        assert!(error(dir.path()).contains("--role"));
        assert_eq!(Role::detect(dir.path(), Some(Role::Filer)), Ok(Role::Filer));
    }

    #[test]
    fn plan_lists_removed_members_and_lost_writes() {
        let survivor = Survivor {
            member: MemberId(7),
            last: Position { index: 90, term: 3 },
            is_voter: false,
            others: vec![(MemberId(8), "b:1".to_owned()), (MemberId(9), "c:1".to_owned())],
            competitors: Vec::new(),
            competing_recoveries: 0,
        };
        let lines = describe_plan(Role::Filer, &survivor, Some(0));
        assert_eq!(lines[0], format!("filer 7: log ends at entry 90, last written at {}", format_time(0)));
        assert!(lines[1].contains("non-voter"), "{lines:?}");
        assert_eq!(lines[2], "2 filers would be permanently removed from the group: b:1 (8), c:1 (9)");
        assert!(lines[3].contains("will be lost"));
    }
}
