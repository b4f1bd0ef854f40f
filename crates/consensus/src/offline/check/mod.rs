//! The offline check of a stopped member's directory, for `hay fsck`. Only
//! [`MemberDirectory::accept_loss`] changes it.

mod accept_loss;
#[cfg(test)]
mod tests;

use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use hay_common::disk::{DirLock, SharedDisk};
use hay_common::ids::MemberId;
use openraft::BasicNode;

use crate::config::GroupConfig;
use crate::error::{StartError, io_failed};
use crate::machine::{CommandTime, StateError};
use crate::storage::apply::Applied;
pub use crate::storage::finding::{Finding, Remedy};
use crate::storage::group_id::{self, RECORD_FILE};
use crate::storage::identity::{self, IDENTITY_FILE, Identity};
use crate::storage::lineage::{LINEAGE_FILE, Recoveries};
use crate::storage::log::{self, LogConfig, LogReport};
use crate::storage::open::system_random;
use crate::storage::types::LogId;
use crate::storage::{checked_file, snapshot};

/// The result of reading the state that a state machine keeps on disk.
pub struct StoredState {
    pub dir: PathBuf,
    /// As [`StateMachine::applied`](crate::StateMachine::applied), if it is readable.
    pub applied: Option<Bytes>,
    /// Describes each damaged part.
    pub problems: Vec<String>,
    /// Whether [`StateMachine::check`](crate::StateMachine::check) would find the damage.
    pub is_checked_at_start: bool,
}

/// Reads the state in a snapshot, and describes each damaged part.
pub type InspectSnapshot<'a> = &'a dyn Fn(&Path) -> Result<Vec<String>, StateError>;

/// The result of checking a member's directory.
pub struct MemberReport {
    pub member: Option<MemberId>,
    /// The index of the last entry before any loss.
    pub last_entry: Option<u64>,
    /// The ids and addresses of the voters in the newest readable membership.
    pub voters: Vec<(MemberId, String)>,
    pub findings: Vec<Finding>,
    /// Set if a finding has the remedy [`Remedy::AcceptLoss`].
    acceptable: Option<accept_loss::Plan>,
}

/// A member's directory, locked so that the member cannot start.
pub struct MemberDirectory {
    disk: SharedDisk,
    dir: PathBuf,
    _lock: Option<Box<dyn DirLock>>,
}

/// The findings so far, and what they imply for the log.
#[derive(Default)]
struct Survey {
    findings: Vec<Finding>,
    /// The newest intact state, snapshot or recovery copy.
    base: Applied,
    /// The newest position in any of them, intact or not.
    newest: Applied,
    /// The newest intact snapshot or recovery copy.
    snapshot: Option<LogId>,
}

impl Survey {
    fn add(&mut self, applied: Applied, is_intact: bool) {
        if is_intact && applied.last > self.base.last {
            self.base = applied.clone();
        }
        if applied.last > self.newest.last {
            self.newest = applied;
        }
    }

    /// Turns damage into a finding. Other errors end the check.
    fn unless_corrupt<T>(&mut self, result: Result<T, StartError>) -> Result<Option<T>, StartError> {
        match result {
            Err(StartError::Corrupt { path, what }) => {
                self.findings.push(Finding::new(&path, what, Remedy::Restore));
                Ok(None)
            }
            other => other.map(Some),
        }
    }

    fn replace_remedies(&mut self, from: &[Remedy], to: Remedy) {
        let matching = self.findings.iter_mut().filter(|finding| from.contains(&finding.remedy));
        matching.for_each(|finding| finding.remedy = to);
    }
}

impl MemberDirectory {
    /// Locks `dir`.
    ///
    /// # Errors
    /// Fails if the member is running.
    pub fn open(disk: SharedDisk, dir: &Path) -> Result<Self, StartError> {
        let lock = match disk.lock(&dir.join("lock")) {
            Ok(lock) => Some(lock),
            // No member can be running there.
            Err(error) if error.kind() == io::ErrorKind::ReadOnlyFilesystem => None,
            Err(source) => {
                let what = "the directory may be in use; stop the server first: cannot lock";
                return Err(StartError::Io { what, path: dir.to_owned(), source });
            }
        };
        Ok(Self { disk, dir: dir.to_owned(), _lock: lock })
    }

    /// Reads every file. `state` is `None` for a state machine that keeps nothing but snapshots. Blocks.
    ///
    /// # Errors
    /// Fails on an I/O error or a newer format. Damage is in the report.
    pub fn check(
        &self,
        state: Option<StoredState>,
        inspect_snapshot: InspectSnapshot<'_>,
        command_time: CommandTime,
    ) -> Result<MemberReport, StartError> {
        let mut survey = Survey::default();
        if let Some(state) = state {
            let applied = state.applied.as_deref().and_then(|bytes| Applied::decode(bytes).ok());
            survey.add(applied.unwrap_or_default(), state.problems.is_empty());
            let remedy = if state.is_checked_at_start { Remedy::NextStart } else { Remedy::NextScrub };
            survey.findings.extend(state.problems.iter().map(|text| Finding::new(&state.dir, text, remedy)));
        }
        for name in ["snapshots", "recovery"] {
            self.check_snapshots(&self.dir.join(name), inspect_snapshot, &mut survey)?;
        }
        let identity = self.check_small_files(&mut survey)?;
        let config =
            identity.as_ref().map(|identity| self.log_config(identity, survey.base.last, command_time));
        let config = config.transpose()?;
        let log = match &config {
            // A first start creates the log after the identity.
            Some(config) if survey.newest.last.is_some() || self.exists(&config.dir)? => {
                self.check_log(config, &mut survey)?
            }
            Some(_) | None => None,
        };
        let member = identity.map(|identity| identity.member);
        let last_entry = log.as_ref().and_then(|log| log.last).map(|id| id.index);
        let members = log.and_then(|log| log.membership);
        let members = members.unwrap_or_else(|| survey.newest.membership.membership().clone());
        let has_other_voters = match members.voter_ids().count() {
            // No membership is readable. The bootstrap record names nobody if this member joined later.
            0 => {
                matches!(group_id::read_record(self.disk.as_ref(), &self.dir), Ok(Some(record)) if record.members.len() != 1)
            }
            count => count > 1,
        };
        if has_other_voters {
            survey.replace_remedies(&[Remedy::AcceptLoss, Remedy::Restore], Remedy::Rejoin);
        }
        let has = |remedy| survey.findings.iter().any(|finding| finding.remedy == remedy);
        if has(Remedy::Restore) || last_entry.max(survey.base.last.map(|id| id.index)).is_none() {
            survey.replace_remedies(&[Remedy::AcceptLoss], Remedy::Restore);
        }
        let is_acceptable = survey.findings.iter().any(|finding| finding.remedy == Remedy::AcceptLoss);
        let acceptable = config.zip(member).filter(|_| is_acceptable).map(|(log, member)| {
            let node = members.get_node(&member.0).cloned().unwrap_or_else(|| BasicNode::new(""));
            accept_loss::Plan { log, member, node }
        });
        let voter = |id| Some((MemberId(id), members.get_node(&id)?.addr.clone()));
        let voters = members.voter_ids().filter_map(voter).collect();
        Ok(MemberReport { member, last_entry, voters, findings: survey.findings, acceptable })
    }

    fn exists(&self, path: &Path) -> Result<bool, StartError> {
        Ok(self.disk.file_len(path).map_err(io_failed("cannot stat", path))?.is_some())
    }

    fn log_config(
        &self,
        identity: &Identity,
        applied: Option<LogId>,
        command_time: CommandTime,
    ) -> Result<LogConfig, StartError> {
        let GroupConfig { cluster, name, segment_bytes, durability, .. } =
            GroupConfig::standalone(&identity.group, &self.dir, identity.cluster);
        let (dir, random) = (self.dir.join("log"), system_random(&self.dir)?);
        Ok(LogConfig { dir, cluster, name, segment_bytes, durability, random, applied, command_time })
    }

    /// Reports a wrong byte in a small file whose body was read from a copy.
    fn check_copies(&self, path: &Path, survey: &mut Survey) -> Result<(), StartError> {
        let is_damaged = checked_file::is_damaged(self.disk.as_ref(), path);
        if is_damaged.map_err(io_failed("cannot read", path))? {
            let message = "checksum mismatch, but the contents can be recovered";
            survey.findings.push(Finding::new(path, message, Remedy::NextStart));
        }
        Ok(())
    }

    fn check_small_files(&self, survey: &mut Survey) -> Result<Option<Identity>, StartError> {
        let (disk, identity_path) = (self.disk.as_ref(), self.dir.join(IDENTITY_FILE));
        let identity = survey.unless_corrupt(identity::read(disk, &self.dir))?;
        match &identity {
            Some(None) if self.exists(&self.dir.join("log"))? => {
                survey.findings.push(Finding::new(&identity_path, "the file is missing", Remedy::Restore));
            }
            Some(_) => self.check_copies(&identity_path, survey)?,
            None => {}
        }
        if survey.unless_corrupt(group_id::read_record(disk, &self.dir))?.is_some() {
            self.check_copies(&self.dir.join(RECORD_FILE), survey)?;
        }
        let lineage_path = self.dir.join(LINEAGE_FILE);
        if self.exists(&lineage_path)? && survey.unless_corrupt(Recoveries::read(disk, &self.dir))?.is_some()
        {
            self.check_copies(&lineage_path, survey)?;
        }
        Ok(identity.flatten())
    }

    fn check_snapshots(
        &self,
        dir: &Path,
        inspect: InspectSnapshot<'_>,
        survey: &mut Survey,
    ) -> Result<(), StartError> {
        if !self.exists(dir)? {
            return Ok(());
        }
        let names = self.disk.read_dir(dir).map_err(io_failed("cannot list", dir))?;
        // A start deletes all but the newest.
        let paths = names.iter().map(|name| dir.join(name));
        let Some((_, path)) = paths.filter_map(|path| Some((snapshot::position(&path)?, path))).max() else {
            return Ok(());
        };
        let meta = match snapshot::read_meta(self.disk.as_ref(), &path)? {
            Ok(meta) => meta,
            Err(cause) => {
                survey.findings.push(Finding::new(&path, cause, Remedy::NextStart));
                return Ok(());
            }
        };
        let checked = survey.findings.len();
        self.check_copies(&path.join("meta"), survey)?;
        survey.findings.iter_mut().skip(checked).for_each(|finding| finding.remedy = Remedy::NextScrub);
        let problems = inspect(&path.join("state"))
            .map_err(|source| StartError::State { group: self.dir.display().to_string(), source })?;
        // A start reads a snapshot only if it is ahead of the intact state.
        let remedy = if meta.last_log_id > survey.base.last { Remedy::NextStart } else { Remedy::NextScrub };
        survey.findings.extend(problems.iter().map(|text| Finding::new(&path, text, remedy)));
        survey.snapshot = survey.snapshot.max(meta.last_log_id.filter(|_| problems.is_empty()));
        survey.add(Applied { last: meta.last_log_id, membership: meta.last_membership }, problems.is_empty());
        Ok(())
    }

    /// Checks the log, and whether it continues the newest intact state.
    fn check_log(&self, config: &LogConfig, survey: &mut Survey) -> Result<Option<LogReport>, StartError> {
        if !self.exists(&config.dir)? {
            survey.findings.push(Finding::new(&config.dir, "the directory is missing", Remedy::Restore));
            return Ok(None);
        }
        let Some(mut log) = survey.unless_corrupt(log::inspect(config, self.disk.as_ref()))? else {
            return Ok(None);
        };
        self.check_copies(&config.dir.join(log::STATE_FILE), survey)?;
        let index = |id: Option<LogId>| id.map(|id| id.index);
        let (base, last) = (index(survey.base.last), index(log.last));
        let missing = match index(log.purged) > base {
            true => index(log.purged).map(|upto| (base, upto)),
            false => index(survey.newest.last)
                .filter(|upto| Some(*upto) > base.max(last))
                .map(|upto| (base.max(last), upto)),
        };
        if let Some((have, upto)) = missing {
            survey.replace_remedies(&[Remedy::NextStart, Remedy::NextScrub], Remedy::Restore);
            let first = have.map_or(0, |index| index + 1);
            let message = format!("entries {first} to {upto} are neither in the log nor in an intact state");
            survey.findings.push(Finding::new(&config.dir, message, Remedy::Restore));
        } else if log.loss.is_none() && base > last && survey.base.last > survey.snapshot {
            let message = format!(
                "the log ends before entry {}, which is already applied, so any later entries are lost. With \
                 --durability async, a power failure can cause this, and the server starts",
                base.unwrap_or(0)
            );
            survey.findings.push(Finding::new(&config.dir, message, Remedy::AcceptLoss));
        }
        survey.findings.append(&mut log.findings);
        survey.findings.extend(log.loss.take());
        Ok(Some(log))
    }
}
