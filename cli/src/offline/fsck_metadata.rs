//! The part of `hay fsck` that checks the directory of a master or filer.

use std::path::{Path, PathBuf};

use hay_command::{CommandError, Output};
use hay_common::clock::Clock;
use hay_common::disk::RealDisk;
use hay_common::random::Random;
use hay_common::text::escape_controls;
use hay_consensus::check::{Finding, MemberDirectory, MemberReport, Remedy, StoredState};
use hay_consensus::{StateError, Verifier};
use hay_filer::store;
use serde::Serialize;

use super::errors::{local_error, unreadable};
use crate::support::prompt::is_confirmed;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum Role {
    Master,
    Filer,
}

/// The locked directory of a master or filer.
pub struct Member {
    role: Role,
    dir: PathBuf,
    directory: MemberDirectory,
}

/// A member and the result of its check.
pub struct Checked {
    member: Member,
    report: MemberReport,
    is_loss_accepted: bool,
}

/// The JSON report of one master or filer.
#[derive(Serialize)]
pub struct MemberJson<'a> {
    role: Role,
    dir: &'a Path,
    member: Option<String>,
    last_entry: Option<u64>,
    pub findings: Vec<FindingJson<'a>>,
}

/// Has the fields of a finding about a volume, and `remedy`.
#[derive(Clone, Serialize)]
pub struct FindingJson<'a> {
    file: &'a Path,
    offset: Option<u64>,
    what: &'a str,
    wrong: bool,
    /// What `--repair` does.
    cure: Option<&'static str>,
    cured: bool,
    remedy: Option<&'static str>,
}

/// Locks the master and the filer in the data directory `dir`, if it has any. A filer whose metadata is in
/// PostgreSQL has nothing to check.
pub fn open_members(dir: &Path) -> Result<Vec<Member>, CommandError> {
    let (master, filer) = (dir.join("master"), dir.join("filer"));
    let raft = filer.join("raft");
    let filer = (!uses_database(dir)).then_some((Role::Filer, filer, raft));
    let present =
        [(Role::Master, master.clone(), master)].into_iter().chain(filer).filter(|found| found.2.is_dir());
    let open = |(role, dir, raft): (Role, PathBuf, PathBuf)| {
        let directory =
            MemberDirectory::open(RealDisk::shared(), &raft).map_err(|error| failed(&dir, error))?;
        Ok(Member { role, dir, directory })
    };
    present.map(open).collect()
}

/// Whether the filer of the data directory `dir` keeps its metadata in a database.
pub fn uses_database(dir: &Path) -> bool {
    dir.join("filer/in-postgres").exists()
}

fn failed(dir: &Path, error: impl Into<anyhow::Error>) -> CommandError {
    unreadable(dir, format!("{:#}", error.into()))
}

impl Member {
    pub fn check(self) -> Result<Checked, CommandError> {
        let report = match self.role {
            Role::Master => self.directory.check(None, &inspect_master_snapshot, |_| None),
            Role::Filer => {
                let found =
                    store::inspect_state(&self.dir, &RealDisk).map_err(|error| failed(&self.dir, error))?;
                let state = found.map(|found| StoredState {
                    is_checked_at_start: store::is_verified_at_open(&found.dir),
                    dir: found.dir,
                    applied: found.applied,
                    problems: found.problems,
                });
                let inspect = |dir: &Path| store::inspect_snapshot(dir).map(|found| found.problems);
                let current = self.dir.join("current");
                let lost =
                    state.is_none().then(|| Finding::new(&current, "the file is missing", Remedy::Restore));
                let mut report = self.directory.check(state, &inspect, store::command_time);
                report.iter_mut().for_each(|report| report.findings.extend(lost.clone()));
                report
            }
        };
        Ok(Checked {
            report: report.map_err(|error| failed(&self.dir, error))?,
            member: self,
            is_loss_accepted: false,
        })
    }
}

fn inspect_master_snapshot(dir: &Path) -> Result<Vec<String>, StateError> {
    match hay_master::SnapshotVerifier::new(RealDisk::shared()).verify(dir, &mut |_| true) {
        Err(StateError::Corrupt(problem)) => Ok(vec![problem]),
        other => other.map(|()| Vec::new()),
    }
}

/// The remedy's name in JSON, and its explanation.
fn describe(remedy: Remedy) -> Option<(&'static str, &'static str)> {
    Some(match remedy {
        Remedy::NotNeeded => return None,
        Remedy::NextStart => ("next_start", "the next start repairs this"),
        Remedy::NextScrub => (
            "next_scrub",
            "the running server repairs this, at the latest when `hay fsck --cluster` scrubs it",
        ),
        Remedy::CutAtStart => ("cut_at_start", "the next start cuts the log here, keeps the bytes and warns"),
        Remedy::Rejoin => (
            "rejoin",
            "the server rejoins its group and fetches everything again, if the others have a quorum",
        ),
        Remedy::AcceptLoss => {
            ("accept_loss", "cut the log here, keep the cut bytes, and give up all entries from here on")
        }
        Remedy::Restore => ("restore", "no start can repair this; see docs/operations/recovery.md"),
    })
}

impl Checked {
    fn loss(&self) -> Option<&Finding> {
        self.report.findings.iter().find(|finding| finding.remedy == Remedy::AcceptLoss)
    }

    fn is_fixed(&self, finding: &Finding) -> bool {
        self.is_loss_accepted && finding.remedy == Remedy::AcceptLoss
    }

    pub fn remaining_errors(&self) -> usize {
        let remains = |finding: &&Finding| finding.remedy != Remedy::NotNeeded && !self.is_fixed(finding);
        self.report.findings.iter().filter(remains).count()
    }

    /// Asks whether to give up lost log entries. False if there are none.
    pub fn confirm_loss(&self, yes: bool) -> Result<bool, CommandError> {
        let Some(loss) = self.loss() else { return Ok(false) };
        let question = format!("{loss}.\nGive up all entries from there on, including the readable ones?");
        let no_terminal = "cutting the log loses writes and needs confirmation, but stdin is not a terminal; add --yes. Nothing was changed";
        Ok(yes || is_confirmed(&question, no_terminal)?)
    }

    pub async fn accept_loss(&mut self, random: &dyn Random, clock: &dyn Clock) -> Result<(), CommandError> {
        let recovery = match self.member.role {
            Role::Master => hay_master::forced_recovery(random).map_err(local_error)?,
            Role::Filer => hay_filer::server::forced_recovery(0, random, clock),
        };
        self.member.directory.accept_loss(&mut self.report, recovery).await.map_err(local_error)?;
        self.is_loss_accepted = true;
        Ok(())
    }

    pub fn to_json(&self) -> MemberJson<'_> {
        let findings = self.report.findings.iter().map(|finding| {
            let remedy = describe(finding.remedy).map(|(name, _)| name);
            FindingJson {
                file: finding.path.strip_prefix(self.data_dir()).unwrap_or(&finding.path),
                offset: finding.offset,
                what: &finding.message,
                wrong: remedy.is_some(),
                cure: remedy.filter(|_| finding.remedy == Remedy::AcceptLoss),
                cured: self.is_fixed(finding),
                remedy,
            }
        });
        MemberJson {
            role: self.member.role,
            dir: &self.member.dir,
            member: self.report.member.map(|member| member.to_string()),
            last_entry: self.report.last_entry,
            findings: findings.collect(),
        }
    }

    fn data_dir(&self) -> &Path {
        self.member.dir.parent().unwrap_or(&self.member.dir)
    }

    /// Prints the report. `repair_label` introduces what `--repair` would do.
    pub fn show(&self, repair_label: &str, out: Output) -> Result<(), CommandError> {
        let (role, afterwards) = match self.member.role {
            Role::Master => (
                "master",
                "run `hay cluster adopt-volumes` to register volumes that the lost entries created",
            ),
            Role::Filer => (
                "filer",
                "garbage collection is suspended until you release the new entry in `hay filer backup --list`",
            ),
        };
        let log =
            self.report.last_entry.map(|index| format!(", log up to entry {index}")).unwrap_or_default();
        out.line(format_args!("{}: metadata of a {role}{log}", self.member.dir.display()))?;
        for (finding, json) in self.report.findings.iter().zip(self.to_json().findings) {
            let kind = if json.wrong { "error" } else { "note" };
            let at = finding.offset.map(|offset| format!(" at {offset}")).unwrap_or_default();
            out.line(escape_controls(&format!(
                "  {kind:<6} {}{at}: {}",
                json.file.display(),
                finding.message
            )))?;
            let Some((_, action)) = describe(finding.remedy) else { continue };
            match finding.remedy {
                Remedy::AcceptLoss if json.cured => out.line(format_args!(
                    "         repaired: {action}\n         after the next start, {afterwards}"
                ))?,
                Remedy::AcceptLoss => out.line(format_args!("         {repair_label}: {action}"))?,
                _ => out.line(format_args!("         {action}"))?,
            }
        }
        Ok(())
    }
}
