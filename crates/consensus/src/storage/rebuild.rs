//! Local recovery at startup: chooses the newest intact state, and replaces whatever is damaged.
//!
//! Nothing is changed until that state is verified and the log is known to continue it. The source is never
//! modified and the marker is removed last, so a crash only repeats the work.
//!
//! A bad sector (`EIO`) is damage, and makes a whole log segment unreadable. A full disk, a permission error, a
//! newer format or a logic error is not damage, and never starts a repair.
//!
//! With `--durability async`, a rebuild after a power loss drops the entries that only the state had, with a
//! warning.

use std::cmp::Reverse;
use std::io;
use std::sync::Arc;

use hay_common::ids::MemberId;
use hay_common::limits::MIB;
use hay_common::model::Durability;

use super::apply::{Applied, install_published};
use super::files::{Pace, Speed, drop_cached, io_error, size_bytes};
use super::health::{Health, Marker, Part, Response};
use super::log::LogHandle;
use super::snapshot::{Published, Snapshots};
use super::types::LogId;
use crate::config::GroupConfig;
use crate::error::StartError;
use crate::limits::REBUILD_RESERVE_BYTES;
use crate::machine::{StateError, StateMachine};

pub(crate) const READ_ONLY_ADVICE: &str =
    "writes are refused and some reads fail; save the files that are readable, then restore a backup";

/// The state that the log is replayed on.
enum Source {
    /// The state machine's own state.
    Machine,
    Snapshot(Arc<Published>),
    Copy(Arc<Published>),
    /// An empty state, which needs the log from its first entry.
    Empty,
}

/// What a start has found, and what it will build the state from.
pub(crate) struct Rebuild<'a> {
    health: &'a Health,
    snapshots: &'a Snapshots,
    copies: &'a Snapshots,
    marker: Option<Marker>,
    /// The machine's position, if that is readable.
    stored: Option<Applied>,
    state_damage: Option<String>,
    /// Snapshots and copies that failed their verification.
    corrupt: Vec<Arc<Published>>,
    /// Descriptions of all damage.
    findings: Vec<String>,
    /// The highest index that a damaged state or snapshot had applied.
    applied_before: Option<u64>,
    source: Source,
}

/// Separates damage from other errors.
fn damage_in<T>(result: Result<T, StateError>) -> Result<Result<T, String>, StateError> {
    match result {
        Err(StateError::Corrupt(cause)) => Ok(Err(cause)),
        other => other.map(Ok),
    }
}

/// The first and last index that neither a state at `base` nor the log has, although they were applied.
fn lost_entries(
    base: Option<u64>,
    purged: Option<u64>,
    last: Option<u64>,
    applied: Option<u64>,
) -> Option<(u64, u64)> {
    let (have, need) = if purged > base { (base, purged) } else { (base.max(last), applied) };
    Some((have.map_or(0, |index| index + 1), need.filter(|_| need > have)?))
}

impl<'a> Rebuild<'a> {
    /// Checks the state, and verifies the snapshot or recovery copy if one is needed. Changes nothing. Blocks.
    pub(crate) fn plan(
        health: &'a Health,
        machine: &dyn StateMachine,
        snapshots: &'a Snapshots,
        copies: &'a Snapshots,
    ) -> Result<Self, StartError> {
        let failed = |source| StartError::State { group: health.group.clone(), source };
        let marker = health.read_marker()?;
        let marked = marker.as_ref().filter(|marker| marker.part == Part::State);
        if marker.as_ref().is_some_and(|marker| marker.part == Part::Log) {
            // The log repairs itself when it opens, but only if it reads what the scrub read.
            drop_cached(&health.dir.join("log"), false);
        }
        let stored = damage_in(Applied::read(machine)).map_err(failed)?;
        let state_damage = match (marked, &stored) {
            (Some(marker), _) => Some(marker.cause.clone()),
            (None, Err(cause)) => Some(cause.clone()),
            (None, Ok(_)) => damage_in(machine.check()).map_err(failed)?.err(),
        };
        let stored = stored.ok();
        let stored_index = stored.as_ref().and_then(|stored| stored.last).map(|id| id.index);
        let mut rebuild = Self {
            health,
            snapshots,
            copies,
            applied_before: marked
                .and_then(|marker| marker.applied)
                .max(state_damage.as_ref().and(stored_index)),
            findings: state_damage.iter().cloned().collect(),
            source: if state_damage.is_some() { Source::Empty } else { Source::Machine },
            corrupt: Vec::new(),
            marker,
            stored,
            state_damage,
        };
        for (index, cause) in snapshots.unreadable().chain(copies.unreadable()) {
            rebuild.applied_before = rebuild.applied_before.max(index);
            rebuild.findings.push(cause.to_owned());
        }
        rebuild.find_newer_source().map_err(failed)?;
        Ok(rebuild)
    }

    fn find_newer_source(&mut self) -> Result<(), StateError> {
        let base = self.base();
        let candidates = [(self.snapshots.current(), false), (self.copies.current(), true)];
        let mut candidates: Vec<_> =
            candidates.into_iter().filter_map(|(found, is_copy)| Some((found?, is_copy))).collect();
        candidates.retain(|(found, _)| found.meta.last_log_id > base);
        candidates.sort_by_key(|(found, _)| Reverse(found.meta.last_log_id));
        for (found, is_copy) in candidates {
            let verified = self.health.verify(&found.state_dir(), &mut Pace::new(Speed::Full, &[]));
            let Err(cause) = damage_in(verified)? else {
                self.source = if is_copy { Source::Copy(found) } else { Source::Snapshot(found) };
                break;
            };
            self.applied_before = self.applied_before.max(found.index());
            // A snapshot shares files with the state, so its damage is usually the same.
            if is_copy || self.state_damage.is_none() {
                self.findings.push(cause);
            }
            self.corrupt.push(found);
        }
        Ok(())
    }

    /// The last entry in the intact state. The log is not needed up to there.
    pub(crate) fn base(&self) -> Option<LogId> {
        match &self.source {
            Source::Machine => self.stored.as_ref().and_then(|stored| stored.last),
            Source::Snapshot(published) | Source::Copy(published) => published.meta.last_log_id,
            Source::Empty => None,
        }
    }

    /// Brings `machine` to the chosen state. Returns its position and a description of the repair, if there
    /// was one. Blocks.
    pub(crate) fn run(
        mut self,
        config: &GroupConfig,
        member: MemberId,
        machine: &mut dyn StateMachine,
        log: &LogHandle,
    ) -> Result<(Applied, Option<String>), StartError> {
        let index = |id: Option<LogId>| id.map(|id| id.index);
        let (purged, last) = {
            let log = log.shared.index.lock();
            (index(log.purged), index(log.last()))
        };
        let base = index(self.base());
        let lost =
            lost_entries(base, purged, last, self.applied_before).filter(|_| !self.findings.is_empty());
        if let Some((from, to)) = lost {
            let loss = format!("log entries {from} to {to} exist only in the damaged files");
            // `async` permits losing the end of the log, but never a gap in it.
            if purged > base || config.durability == Durability::Sync {
                let what = format!("{}; {loss}", self.findings.join("; "));
                let opened = self.open_read_only(config, member, last, format!("{loss}; {READ_ONLY_ADVICE}"));
                return opened.ok_or_else(|| StartError::Corrupt { path: config.dir.clone(), what });
            }
            self.findings.push(format!("{loss} and are lost (--durability async)"));
        }
        let failed = |source| StartError::State { group: config.name.clone(), source };
        if let Some(what) = self.space_shortage().map_err(failed)? {
            let obstacle = format!("writes are refused, because {what}");
            let opened = self.open_read_only(config, member, last, obstacle);
            return opened
                .ok_or_else(|| failed(StateError::Io { what, source: io::ErrorKind::StorageFull.into() }));
        }
        let applied = self.replace_damaged(machine).map_err(failed)?;
        let source = match self.source {
            Source::Machine if base.is_some() => "the current state",
            Source::Machine | Source::Empty => "the log",
            Source::Snapshot(_) => "a snapshot and the log",
            Source::Copy(_) => "the recovery copy and the log",
        };
        let repair = format!("recovered from {source} after damage: {}", self.findings.join("; "));
        Ok((applied, (!self.findings.is_empty()).then_some(repair)))
    }

    /// Describes the problem if the source must be duplicated and does not fit.
    fn space_shortage(&self) -> Result<Option<String>, StateError> {
        let Source::Copy(copy) = &self.source else { return Ok(None) };
        let (dir, needed) = (&self.health.dir, size_bytes(&copy.state_dir())? + REBUILD_RESERVE_BYTES);
        let free = self.health.disk.space(dir).map_err(io_error("measure the disk of", dir))?.free;
        Ok((free < needed).then(|| {
            format!(
                "the rebuild from the recovery copy needs {} MiB free in {}; make room and restart",
                needed.div_ceil(MIB as u64),
                dir.display()
            )
        }))
    }

    fn replace_damaged(&self, machine: &mut dyn StateMachine) -> Result<Applied, StateError> {
        let snapshot = match &self.source {
            Source::Machine | Source::Empty => None,
            Source::Snapshot(snapshot) => Some(snapshot.clone()),
            // A machine may hard-link the files that it installs, so it must not see the copy itself.
            Source::Copy(copy) => {
                let mut pace = Pace::new(Speed::Full, &[]);
                Some(self.health.duplicate(copy, self.snapshots, &mut pace, &|| Ok(()))?)
            }
        };
        // An empty state has nothing to keep. It may be the result of an interrupted rebuild.
        let is_empty = self.stored.as_ref().is_some_and(|stored| stored.last.is_none());
        if self.state_damage.is_some() && !(is_empty && machine.check().is_ok()) {
            machine.quarantine()?;
        }
        let applied = match snapshot {
            Some(snapshot) => install_published(machine, &snapshot)?,
            None => Applied::read(machine)?,
        };
        for store in [self.snapshots, self.copies] {
            self.corrupt.iter().for_each(|corrupt| store.remove(corrupt));
            store.remove_unreadable().map_err(io_error("clean up", store.dir()))?;
        }
        if self.marker.is_some() {
            self.health.remove_marker().map_err(io_error("remove the damage marker in", &self.health.dir))?;
        }
        Ok(applied)
    }

    /// Lets a damaged but open state serve reads. `None` unless that state is all that is left anywhere.
    fn open_read_only(
        self,
        config: &GroupConfig,
        member: MemberId,
        last: Option<u64>,
        obstacle: String,
    ) -> Option<(Applied, Option<String>)> {
        // Offline tools have no address, and cannot reach the other members.
        let is_alone = |stored: &Applied| {
            config.address.is_empty() || stored.membership.voter_ids().all(|id| id == member.0)
        };
        // A state that is ahead of the log would have the log purged.
        let is_usable =
            |stored: &Applied| stored.last.is_some_and(|id| Some(id.index) <= last) && is_alone(stored);
        let (cause, stored) = self.state_damage.zip(self.stored.filter(is_usable))?;
        self.health.report(Part::State, cause);
        self.health.decide(Response::ReadOnly, Some(obstacle));
        Some((stored, None))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_entries_are_those_in_neither_state_nor_log() {
        assert_eq!(lost_entries(None, None, Some(9), Some(9)), None, "complete log");
        assert_eq!(lost_entries(Some(5), Some(5), Some(9), Some(9)), None, "the log continues the state");
        assert_eq!(lost_entries(Some(9), None, Some(3), Some(9)), None, "the state is ahead of the log");
        assert_eq!(lost_entries(None, Some(0), Some(9), None), Some((0, 0)), "restored from a backup");
        assert_eq!(lost_entries(Some(2), Some(5), Some(9), Some(9)), Some((3, 5)), "gap");
        assert_eq!(lost_entries(Some(5), Some(5), Some(7), Some(9)), Some((8, 9)), "short log");
    }
}
