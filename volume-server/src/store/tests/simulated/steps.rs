//! The operations of a simulated workload. To add one, add an entry to [`STEPS`] and a match arm to
//! [`Machine::step`].

use super::*;
use model::NeedleState;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// Appends one needle.
    Append,
    /// Appends several needles in one batch that spans disk blocks.
    AppendMany,
    /// Appends with a newer epoch.
    AppendNewer,
    /// Deletes the oldest stored needle, and one that does not exist.
    Delete,
    /// Creates the volume or, if it exists, the one of the other class.
    Create,
    Seal,
    Checkpoint,
    /// Scrubs the whole volume.
    Scrub,
    /// Shuts down cleanly and restarts.
    Restart,
    /// Kills the process and restarts on everything that it wrote, synced or not.
    Kill,
    /// Starts a fill (a copy from other replicas), or a rebuild if the volume is read-only.
    BeginFill,
    Fill,
    FinishFill,
    AbortFill,
    /// Runs a compaction through its copy phase, so that the next step happens in the middle of it.
    CompactPartly,
    Compact,
}

pub(super) const STEPS: &[Step] = &[
    Step::Append,
    Step::AppendMany,
    Step::AppendNewer,
    Step::Delete,
    Step::Create,
    Step::Seal,
    Step::Checkpoint,
    Step::Scrub,
    Step::Restart,
    Step::Kill,
    Step::BeginFill,
    Step::Fill,
    Step::FinishFill,
    Step::AbortFill,
    Step::CompactPartly,
    Step::Compact,
];

fn class(id: VolumeId) -> SizeClass {
    if id == SMALL { SizeClass::Small } else { SizeClass::Large }
}

impl Machine {
    /// Runs a step on volume `id` and checks the result. Returns false and does nothing if the step does not
    /// apply in the current state.
    pub fn step(&mut self, step: Step, id: VolumeId) -> CheckResult<bool> {
        match step {
            Step::Append => self.append(id, &[100], 0),
            Step::AppendMany => self.append(id, &[700, 0, 1100], 0),
            Step::AppendNewer => self.append(id, &[100], 1),
            Step::Delete => self.delete(id),
            Step::Create => match self.expected.contains_key(&id) {
                true => self.create(if id == SMALL { LARGE } else { SMALL }),
                false => self.create(id),
            },
            Step::Seal => self.seal(id),
            Step::Checkpoint => self.checkpoint(id),
            Step::Scrub => self.scrub(id),
            Step::Restart => {
                self.expected_during_step = self.expected.clone();
                // Closing has no result to check.
                let _ = self.call_store(|store| {
                    store.close();
                    Ok(())
                });
                self.restart()
            }
            Step::Kill => self.restart(),
            Step::BeginFill => self.begin_fill(id),
            Step::Fill => self.fill(id),
            Step::FinishFill => self.finish_fill(id),
            Step::AbortFill => self.abort_fill(id),
            Step::CompactPartly => self.compact(id, false),
            Step::Compact => self.compact(id, true),
        }
    }

    /// Makes a blocking call on the store.
    pub fn call_store<T>(&self, work: impl FnOnce(&Store) -> Result<T, StoreError>) -> Result<T, StoreError> {
        let Some(Process { store, runtime }) = &self.process else { return Err(StoreError::Closed(SMALL)) };
        let _inside = runtime.enter();
        work(store)
    }

    /// Runs a command on a volume. `allow_either` first updates the model to allow either outcome. Returns
    /// the result if the command succeeded.
    fn run_command<T>(
        &mut self,
        id: VolumeId,
        allow_either: impl FnOnce(&mut ExpectedVolume),
        work: impl FnOnce(&Store) -> Result<T, StoreError>,
    ) -> CheckResult<Option<T>> {
        allow_either(self.volume(id));
        self.expected_during_step = self.expected.clone();
        match self.call_store(work) {
            Ok(result) => Ok(Some(result)),
            Err(error) => self.check_failure_allowed(&error).map(|()| None),
        }
    }

    fn volume(&mut self, id: VolumeId) -> &mut ExpectedVolume {
        self.expected.entry(id).or_insert_with(ExpectedVolume::new)
    }

    /// Checks that the injected faults allow a command to fail.
    fn check_failure_allowed(&self, error: &dyn std::error::Error) -> CheckResult {
        let is_allowed = self.fault_level > FaultLevel::CrashesOnly || self.disk.has_crashed();
        ensure(is_allowed, || format!("refused: {error}, {:?}", error.source()))
    }

    fn restart(&mut self) -> CheckResult<bool> {
        self.expected_during_step = self.expected.clone();
        match self.open() {
            Err(error) => self.check_failure_allowed(&error)?,
            // A volume that could not be opened because of a failed call stays broken until the next startup.
            Ok(())
                if self.disk.has_crashed()
                    || self.fault_level > FaultLevel::CrashesOnly && self.has_broken() => {}
            Ok(()) => {
                // Stop injecting faults, so that the comparison sees only their effect on the startup.
                self.disk.set_fault_rates(FaultRates::default());
                self.compare_with_model(true)?;
            }
        }
        Ok(true)
    }

    pub fn has_broken(&self) -> bool {
        self.process.as_ref().is_some_and(|process| !process.store.broken().is_empty())
    }

    /// Returns the model of a volume, if it exists and satisfies `predicate`.
    fn model_if(&self, id: VolumeId, predicate: impl Fn(&ExpectedVolume) -> bool) -> Option<ExpectedVolume> {
        self.process.as_ref()?;
        self.expected.get(&id).filter(|volume| volume.is_created == Some(true) && predicate(volume)).cloned()
    }

    /// Every second needle has the same key as the previous one.
    fn new_name(&mut self) -> Name {
        self.sent += 1;
        (NeedleKey(self.sent / 2), Cookie(1 + (self.sent % 2) as u32))
    }

    /// Sends needles and returns which were stored.
    fn send(
        &mut self,
        id: VolumeId,
        needles: &[(Name, usize)],
        epoch: Epoch,
        is_fill: bool,
    ) -> CheckResult<Vec<bool>> {
        self.expected_during_step = self.expected.clone();
        let Some(Process { store, runtime }) = &self.process else { return Ok(vec![false; needles.len()]) };
        if self.fault_level > FaultLevel::CrashesOnly {
            store.refresh_space();
        }
        let new = needles.iter().map(|(name, len)| new_needle(*name, *len, epoch)).collect();
        let results = match is_fill {
            true => runtime.block_on(store.fill(id, new)),
            false => runtime.block_on(store.append(id, new)),
        };
        results
            .iter()
            .filter_map(|result| result.as_ref().err())
            .try_for_each(|error| self.check_failure_allowed(error))?;
        Ok(results.iter().map(Result::is_ok).collect())
    }

    /// Appends needles of these lengths in one batch, with an epoch `epoch_increase` above the volume's.
    pub fn append(&mut self, id: VolumeId, lengths: &[usize], epoch_increase: u64) -> CheckResult<bool> {
        let Some(volume) = self.model_if(id, |volume| volume.is_open() == Some(true)) else {
            return Ok(false);
        };
        let epoch = Epoch(volume.epoch.0 + epoch_increase);
        let needles: Vec<(Name, usize)> = lengths.iter().map(|len| (self.new_name(), *len)).collect();
        let volume = self.volume(id);
        volume.epoch_sent = volume.epoch_sent.max(epoch);
        volume.send(&needles);
        let results = self.send(id, &needles, epoch, false)?;
        let volume = self.volume(id);
        for ((name, len), _) in needles.into_iter().zip(results).filter(|(_, is_stored)| *is_stored) {
            volume.stored(name, len);
            volume.epoch = epoch;
        }
        Ok(true)
    }

    fn delete(&mut self, id: VolumeId) -> CheckResult<bool> {
        // A volume that is being filled or rebuilt accepts no deletes.
        let Some(volume) =
            self.model_if(id, |volume| [volume.is_filling, volume.has_failed] == [Some(false); 2])
        else {
            return Ok(false);
        };
        let stored =
            volume.needles.iter().find(|(_, (_, needle_state))| *needle_state == NeedleState::Stored);
        let Some((name, (len, _))) = stored.map(|(name, known)| (*name, *known)) else { return Ok(false) };
        self.volume(id).needles.insert(name, (len, NeedleState::DeletePending));
        self.expected_during_step = self.expected.clone();
        let names = vec![name, (name.0, Cookie(99))];
        let Ok(result) = self.call_store(|store| Ok(store.delete(id, names))) else { return Ok(true) };
        let deleted = match &result {
            Ok(count) => *count,
            // The second name is unknown, so it could be among the lost records.
            Err(DeleteError::Lost { deleted, .. }) => *deleted,
            Err(error) => return self.check_failure_allowed(error).map(|()| true),
        };
        // A needle whose header was unreadable at startup may reappear later, so it does not count as
        // deleted.
        let is_lost = deleted == 0 && result.is_err() && self.fault_level == FaultLevel::Corruption;
        ensure(deleted == 1 || is_lost, || format!("{deleted} needles were deleted: {result:?}"))?;
        let needle_state = if is_lost { NeedleState::Stored } else { NeedleState::Deleted };
        self.volume(id).needles.insert(name, (len, needle_state));
        Ok(true)
    }

    pub fn create(&mut self, id: VolumeId) -> CheckResult<bool> {
        if self.process.is_none() || self.expected.get(&id).is_some_and(|volume| volume.is_created.is_some())
        {
            return Ok(false);
        }
        let created = self.run_command(
            id,
            |_| (),
            |store| store.create_replica(id, EPOCH, class(id), &members(EPOCH)),
        )?;
        if created.is_some() {
            let volume = self.volume(id);
            (volume.is_created, volume.epoch) = (Some(true), EPOCH);
        }
        Ok(true)
    }

    /// Makes the volume read-only.
    pub fn fail(&mut self, id: VolumeId) {
        if let Some(volume) = self.process.as_ref().and_then(|process| process.store.volume(id)) {
            volume.fail("a sync failed");
            self.volume(id).has_failed = Some(true);
        }
    }

    fn seal(&mut self, id: VolumeId) -> CheckResult<bool> {
        let Some(volume) =
            self.model_if(id, |volume| volume.is_filling == Some(false) && volume.rebuild.is_none())
        else {
            return Ok(false);
        };
        let epoch = Epoch(volume.epoch.0 + 1);
        let allow_either = |volume: &mut ExpectedVolume| {
            volume.epoch_sent = volume.epoch_sent.max(epoch);
            volume.is_sealed = volume.is_sealed.filter(|is_sealed| *is_sealed);
        };
        if self.run_command(id, allow_either, |store| store.seal(id, epoch))?.is_some() {
            let volume = self.volume(id);
            (volume.is_sealed, volume.epoch) = (Some(true), epoch);
        }
        Ok(true)
    }

    fn checkpoint(&mut self, id: VolumeId) -> CheckResult<bool> {
        let written = self.run_command(
            id,
            |_| (),
            |store| {
                let volume = store.volume(id);
                Ok(volume.map(|volume| crate::store::housekeeping::checkpoint_now(&volume)).is_some())
            },
        )?;
        Ok(written == Some(true))
    }

    /// A scrub may report corruption only on a bad disk, or for data that a failed sync dropped.
    fn scrub(&mut self, id: VolumeId) -> CheckResult<bool> {
        if self.model_if(id, |volume| volume.is_filling == Some(false)).is_none() || self.has_broken() {
            return Ok(false);
        }
        self.expected_during_step = self.expected.clone();
        let Ok(read) = self.call_store(|store| Ok(scrub_volume(store, id))) else { return Ok(true) };
        match read {
            Ok((damaged, has_failed)) => {
                let is_allowed = self.fault_level == FaultLevel::Corruption || has_failed;
                ensure(damaged == 0 || is_allowed, || {
                    format!("{damaged} needles are wrongly reported as corrupt")
                })?;
            }
            Err(error) => self.check_failure_allowed(&error)?,
        }
        Ok(true)
    }

    fn begin_fill(&mut self, id: VolumeId) -> CheckResult<bool> {
        let Some(volume) =
            self.model_if(id, |volume| volume.is_filling == Some(false) && volume.rebuild.is_none())
        else {
            return Ok(false);
        };
        // A fill cancels the compaction.
        self.compacting = self.compacting.filter(|other| *other != id);
        let epoch = Epoch(volume.epoch.0 + 1);
        let has_failed = volume.has_failed == Some(true);
        let allow_either = |volume: &mut ExpectedVolume| {
            volume.epoch_sent = volume.epoch_sent.max(epoch);
            if !has_failed {
                (volume.is_sealed, volume.is_filling) = (None, None);
                volume.member_epochs.push(epoch);
            }
        };
        match self.run_command(id, allow_either, |store| {
            store.begin_fill(id, epoch, class(id), &members(epoch), 0)
        })? {
            Some(FillStart::Filling) => {
                let volume = self.volume(id);
                (volume.is_sealed, volume.is_filling) = (Some(false), Some(true));
                (volume.epoch, volume.member_epochs) = (epoch, vec![epoch]);
            }
            Some(FillStart::Rebuilding) => {
                // A volume that could not be opened may be intact at the next startup.
                ensure(has_failed || self.fault_level > FaultLevel::CrashesOnly, || {
                    "unexpected rebuild".to_owned()
                })?;
                let volume = self.volume(id);
                volume.has_failed = volume.has_failed.filter(|_| has_failed);
                volume.rebuild = Some(Default::default());
            }
            Some(FillStart::Done) => return Err("an unfinished fill is reported as done".to_owned()),
            None => {}
        }
        Ok(true)
    }

    /// Copies one needle that only other replicas had. A rebuild also gets all the needles that it lacks.
    fn fill(&mut self, id: VolumeId) -> CheckResult<bool> {
        // A volume left sealed by an interrupted finish needs a new `BeginFill` first.
        let accepts_more =
            |volume: &ExpectedVolume| volume.rebuild.is_some() || volume.is_sealed == Some(false);
        let model = self.model_if(id, |volume| is_being_filled(volume) && accepts_more(volume));
        let Some(volume) = model else { return Ok(false) };
        let mut needles = vec![(self.new_name(), 300)];
        match &volume.rebuild {
            Some(rebuild) => {
                let missing = volume.alive().filter(|(name, _)| !rebuild.contains_key(*name));
                needles.extend(missing.map(|(name, (len, _))| (*name, *len)));
            }
            None => self.volume(id).send(&needles),
        }
        let results = self.send(id, &needles, volume.epoch_sent, true)?;
        let volume = self.volume(id);
        for ((name, len), _) in needles.into_iter().zip(results).filter(|(_, is_stored)| *is_stored) {
            match &mut volume.rebuild {
                Some(rebuild) => drop(rebuild.insert(name, len)),
                None => volume.stored(name, len),
            }
        }
        Ok(true)
    }

    /// Finishes a fill, after copying any needles that a rebuild still lacks.
    fn finish_fill(&mut self, id: VolumeId) -> CheckResult<bool> {
        if self.model_if(id, |volume| is_being_filled(volume) && !is_complete(volume)).is_some() {
            self.fill(id)?;
        }
        let Some(volume) = self.model_if(id, |volume| is_being_filled(volume) && is_complete(volume)) else {
            return Ok(false);
        };
        let epoch = volume.epoch_sent;
        let new: Vec<(Name, usize)> =
            volume.rebuild.iter().flatten().map(|(name, len)| (*name, *len)).collect();
        let allow_either = |volume: &mut ExpectedVolume| {
            (volume.is_sealed, volume.is_filling) = (None, None);
            volume.has_failed = volume.has_failed.filter(|_| volume.rebuild.is_none());
            volume.member_epochs.push(epoch);
            volume.send(&new);
        };
        // Needles lost to corruption were not restored by this fill.
        let incomplete = self.fault_level == FaultLevel::Corruption;
        if self.run_command(id, allow_either, |store| store.finish_fill(id, epoch, incomplete))?.is_some() {
            let volume = self.volume(id);
            (volume.is_sealed, volume.is_filling, volume.has_failed) = (Some(true), Some(false), Some(false));
            (volume.epoch, volume.member_epochs, volume.rebuild) = (epoch, vec![epoch], None);
            new.into_iter().for_each(|(name, len)| volume.stored(name, len));
        }
        Ok(true)
    }

    fn abort_fill(&mut self, id: VolumeId) -> CheckResult<bool> {
        let Some(volume) = self.model_if(id, is_being_filled) else { return Ok(false) };
        let is_rebuild = volume.rebuild.is_some();
        let allow_either = |volume: &mut ExpectedVolume| {
            if !is_rebuild {
                (volume.is_sealed, volume.is_filling) = (None, None);
            }
        };
        if self.run_command(id, allow_either, |store| store.abort_fill(id))?.is_some() {
            let volume = self.volume(id);
            if !is_rebuild {
                (volume.is_sealed, volume.is_filling) = (Some(true), Some(false));
            }
            volume.rebuild = None;
        }
        Ok(true)
    }

    /// A compaction changes nothing in the model, except that the volume is healthy afterwards.
    fn compact(&mut self, id: VolumeId, to_end: bool) -> CheckResult<bool> {
        let is_begun = self.compacting == Some(id);
        let predicate = |volume: &ExpectedVolume| {
            (volume.is_sealed, volume.is_filling) == (Some(true), Some(false)) && volume.rebuild.is_none()
        };
        if self.model_if(id, predicate).is_none() || is_begun && !to_end {
            return Ok(false);
        }
        let volume = self.volume(id);
        let had_failed = volume.has_failed;
        volume.has_failed = had_failed.filter(|has_failed| !has_failed);
        (self.compacting, self.expected_during_step) = (None, self.expected.clone());
        let work = |store: &Store| -> Result<(), String> {
            if !is_begun {
                store.begin_compaction(id).map_err(|error| error.full_message())?;
            }
            match to_end {
                true => finish_compaction(store).map(drop),
                false => store.compact().map(drop).map_err(|error| error.full_message()),
            }
        };
        let Ok(compacted) = self.call_store(|store| Ok(work(store))) else { return Ok(true) };
        match compacted {
            Ok(()) if to_end => self.volume(id).has_failed = Some(false),
            Ok(()) => (self.compacting, self.volume(id).has_failed) = (Some(id), had_failed),
            Err(message) => self.check_failure_allowed(&std::io::Error::other(message))?,
        }
        Ok(true)
    }
}

/// Scrubs a volume. Returns the number of corrupt needles, and whether the volume is read-only for another
/// reason.
pub(super) fn scrub_volume(store: &Store, id: VolumeId) -> Result<(u32, bool), ReadError> {
    let mut pass = store.scrub(id, false)?;
    let failed = |source| ReadError::Io { volume: id, offset: 0, source };
    while !pass.step().map_err(failed)?.is_finished {}
    let info = store.infos().into_iter().find(|info| info.id == id).ok_or(ReadError::NoVolume(id))?;
    let has_failed = store.state(id).is_some_and(|state| state.read_only.is_some());
    Ok((info.damaged_needles, has_failed))
}

fn is_being_filled(volume: &ExpectedVolume) -> bool {
    volume.is_filling == Some(true) || volume.rebuild.is_some()
}

/// Whether a rebuild holds every needle that the old file may have.
fn is_complete(volume: &ExpectedVolume) -> bool {
    volume.rebuild.as_ref().is_none_or(|rebuild| volume.alive().all(|(name, _)| rebuild.contains_key(name)))
}
