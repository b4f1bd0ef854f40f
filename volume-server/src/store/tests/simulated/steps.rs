//! What can be done to a store. A new operation is an entry in [`STEPS`] and an arm in [`Machine::step`].

use super::*;
use expected::Fate;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// One needle.
    Append,
    /// Several at once, over some blocks.
    AppendMany,
    /// By a writer with a newer lease.
    AppendNewer,
    /// The oldest needle that is stored, and one that is not there.
    Delete,
    /// The volume, or another one of the other class.
    Create,
    Seal,
    Checkpoint,
    /// Read through, to see whether it is whole.
    Scrub,
    /// Stops in order, and starts.
    Restart,
    /// Killed, and starts on what it had written, synced or not.
    Kill,
    /// To be completed, or where it can't be written to, written anew.
    BeginFill,
    Fill,
    FinishFill,
    AbortFill,
    /// Up to where everything is copied: what is done next comes in the middle.
    CompactInPart,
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
    Step::CompactInPart,
    Step::Compact,
];

fn class(id: VolumeId) -> SizeClass {
    if id == SMALL { SizeClass::Small } else { SizeClass::Large }
}

impl Machine {
    /// Does it to volume `id`, and compares the answer. False where it makes no sense now: nothing was done then.
    pub fn step(&mut self, step: Step, id: VolumeId) -> Verdict<bool> {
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
                self.during = self.expected.clone();
                // It answers nothing.
                let _ = self.ask(|store| {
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
            Step::CompactInPart => self.compact(id, false),
            Step::Compact => self.compact(id, true),
        }
    }

    /// Calls what blocks.
    pub fn ask<T>(&self, work: impl FnOnce(&Store) -> Result<T, StoreError>) -> Result<T, StoreError> {
        let Some(Process { store, runtime }) = &self.process else { return Err(StoreError::Closed(SMALL)) };
        let _inside = runtime.enter();
        work(store)
    }

    /// Gives an order about a volume. `about` makes of what is expected what holds while nobody knows the outcome. The answer, if
    /// it is a good one.
    fn order<T>(
        &mut self,
        id: VolumeId,
        about: impl FnOnce(&mut ExpectedVolume),
        work: impl FnOnce(&Store) -> Result<T, StoreError>,
    ) -> Verdict<Option<T>> {
        about(self.volume(id));
        self.during = self.expected.clone();
        match self.ask(work) {
            Ok(answer) => Ok(Some(answer)),
            Err(error) => self.refused(&error).map(|()| None),
        }
    }

    fn volume(&mut self, id: VolumeId) -> &mut ExpectedVolume {
        self.expected.entry(id).or_insert_with(ExpectedVolume::new)
    }

    /// Whether an order may have been refused.
    fn refused(&self, error: &dyn std::error::Error) -> Verdict {
        let may_be = self.trust > Trust::CrashesAlone || self.disk.has_died();
        ensure(may_be, || format!("refused: {error}, {:?}", error.source()))
    }

    fn restart(&mut self) -> Verdict<bool> {
        self.during = self.expected.clone();
        match self.open() {
            Err(error) => self.refused(&error)?,
            // What could not be opened because a call failed waits for the next start.
            Ok(()) if self.disk.has_died() || self.trust > Trust::CrashesAlone && self.has_broken() => {}
            Ok(()) => {
                // What is compared is what this process has made of a bad medium, not what the comparison does.
                self.disk.set_odds(Odds::default());
                self.look(true)?;
            }
        }
        Ok(true)
    }

    pub fn has_broken(&self) -> bool {
        self.process.as_ref().is_some_and(|process| !process.store.broken().is_empty())
    }

    /// A volume as it is expected, if it is there and can be worked on.
    fn ready(&self, id: VolumeId, fits: impl Fn(&ExpectedVolume) -> bool) -> Option<ExpectedVolume> {
        self.process.as_ref()?;
        self.expected.get(&id).filter(|volume| volume.is_made == Some(true) && fits(volume)).cloned()
    }

    /// One of two needles has the key of the one before.
    fn new_name(&mut self) -> Name {
        self.sent += 1;
        (NeedleKey(self.sent / 2), Cookie(1 + (self.sent % 2) as u32))
    }

    /// Sends needles, and says which were stored.
    fn send(
        &mut self,
        id: VolumeId,
        needles: &[(Name, usize)],
        epoch: Epoch,
        fills: bool,
    ) -> Verdict<Vec<bool>> {
        self.during = self.expected.clone();
        let Some(Process { store, runtime }) = &self.process else { return Ok(vec![false; needles.len()]) };
        if self.trust > Trust::CrashesAlone {
            store.refresh_space();
        }
        let new = needles.iter().map(|(name, len)| new_needle(*name, *len, epoch)).collect();
        let answers = match fills {
            true => runtime.block_on(store.fill(id, new)),
            false => runtime.block_on(store.append(id, new)),
        };
        answers
            .iter()
            .filter_map(|answer| answer.as_ref().err())
            .try_for_each(|error| self.refused(error))?;
        Ok(answers.iter().map(Result::is_ok).collect())
    }

    /// Needles of these lengths at once, by a writer whose lease is so much newer.
    pub fn append(&mut self, id: VolumeId, lengths: &[usize], newer: u64) -> Verdict<bool> {
        let Some(volume) = self.ready(id, |volume| volume.is_open() == Some(true)) else { return Ok(false) };
        let epoch = Epoch(volume.epoch.0 + newer);
        let needles: Vec<(Name, usize)> = lengths.iter().map(|len| (self.new_name(), *len)).collect();
        let volume = self.volume(id);
        volume.epoch_sent = volume.epoch_sent.max(epoch);
        volume.send(&needles);
        let answers = self.send(id, &needles, epoch, false)?;
        let volume = self.volume(id);
        for ((name, len), _) in needles.into_iter().zip(answers).filter(|(_, is_stored)| *is_stored) {
            volume.stored(name, len);
            volume.epoch = epoch;
        }
        Ok(true)
    }

    fn delete(&mut self, id: VolumeId) -> Verdict<bool> {
        // While another file is being written anew this one takes no changes.
        let Some(volume) =
            self.ready(id, |volume| [volume.is_filling, volume.has_failed] == [Some(false); 2])
        else {
            return Ok(false);
        };
        let stored = volume.needles.iter().find(|(_, (_, fate))| *fate == Fate::Stored);
        let Some((name, (len, _))) = stored.map(|(name, known)| (*name, *known)) else { return Ok(false) };
        self.volume(id).needles.insert(name, (len, Fate::Condemned));
        self.during = self.expected.clone();
        let names = vec![name, (name.0, Cookie(99))];
        let Ok(answer) = self.ask(|store| Ok(store.delete(id, names))) else { return Ok(true) };
        let deleted = match &answer {
            Ok(count) => *count,
            // The other one is not known, and may be what was lost.
            Err(DeleteError::Lost { deleted, .. }) => *deleted,
            Err(error) => return self.refused(error).map(|()| true),
        };
        // One whose header could not be read when the volume was opened may be there again later: it is not called deleted.
        let is_lost = deleted == 0 && answer.is_err() && self.trust == Trust::MediumBad;
        ensure(deleted == 1 || is_lost, || format!("{deleted} needles were deleted: {answer:?}"))?;
        let fate = if is_lost { Fate::Stored } else { Fate::Deleted };
        self.volume(id).needles.insert(name, (len, fate));
        Ok(true)
    }

    pub fn create(&mut self, id: VolumeId) -> Verdict<bool> {
        if self.process.is_none() || self.expected.get(&id).is_some_and(|volume| volume.is_made.is_some()) {
            return Ok(false);
        }
        let made =
            self.order(id, |_| (), |store| store.create_replica(id, EPOCH, class(id), &members(EPOCH)))?;
        if made.is_some() {
            let volume = self.volume(id);
            (volume.is_made, volume.epoch) = (Some(true), EPOCH);
        }
        Ok(true)
    }

    /// From now on the volume can't be written to.
    pub fn fail(&mut self, id: VolumeId) {
        if let Some(volume) = self.process.as_ref().and_then(|process| process.store.volume(id)) {
            volume.fail("a sync failed");
            self.volume(id).has_failed = Some(true);
        }
    }

    fn seal(&mut self, id: VolumeId) -> Verdict<bool> {
        let Some(volume) = self.ready(id, |volume| volume.is_filling == Some(false) && volume.anew.is_none())
        else {
            return Ok(false);
        };
        let epoch = Epoch(volume.epoch.0 + 1);
        let about = |volume: &mut ExpectedVolume| {
            volume.epoch_sent = volume.epoch_sent.max(epoch);
            volume.is_sealed = volume.is_sealed.filter(|is_sealed| *is_sealed);
        };
        if self.order(id, about, |store| store.seal(id, epoch))?.is_some() {
            let volume = self.volume(id);
            (volume.is_sealed, volume.epoch) = (Some(true), epoch);
        }
        Ok(true)
    }

    fn checkpoint(&mut self, id: VolumeId) -> Verdict<bool> {
        let written = self.order(
            id,
            |_| (),
            |store| {
                let volume = store.volume(id);
                Ok(volume.map(|volume| crate::store::upkeep::checkpoint_now(&volume)).is_some())
            },
        )?;
        Ok(written == Some(true))
    }

    /// Nothing is called damaged but what a bad medium has spoiled, or a sync that failed has dropped.
    fn scrub(&mut self, id: VolumeId) -> Verdict<bool> {
        if self.ready(id, |volume| volume.is_filling == Some(false)).is_none() || self.has_broken() {
            return Ok(false);
        }
        self.during = self.expected.clone();
        let Ok(read) = self.ask(|store| Ok(read_through(store, id))) else { return Ok(true) };
        match read {
            Ok((damaged, has_failed)) => {
                let may_be = self.trust == Trust::MediumBad || has_failed;
                ensure(damaged == 0 || may_be, || format!("{damaged} needles are called damaged"))?;
            }
            Err(error) => self.refused(&error)?,
        }
        Ok(true)
    }

    fn begin_fill(&mut self, id: VolumeId) -> Verdict<bool> {
        let Some(volume) = self.ready(id, |volume| volume.is_filling == Some(false) && volume.anew.is_none())
        else {
            return Ok(false);
        };
        // The compaction gives way.
        self.compacting = self.compacting.filter(|other| *other != id);
        let epoch = Epoch(volume.epoch.0 + 1);
        let has_failed = volume.has_failed == Some(true);
        let about = |volume: &mut ExpectedVolume| {
            volume.epoch_sent = volume.epoch_sent.max(epoch);
            if !has_failed {
                (volume.is_sealed, volume.is_filling) = (None, None);
                volume.members_of.push(epoch);
            }
        };
        match self.order(id, about, |store| store.begin_fill(id, epoch, class(id), &members(epoch), 0))? {
            Some(Begun::Filling) => {
                let volume = self.volume(id);
                (volume.is_sealed, volume.is_filling) = (Some(false), Some(true));
                (volume.epoch, volume.members_of) = (epoch, vec![epoch]);
            }
            Some(Begun::Anew) => {
                // One that could not be opened may be found whole by the next start.
                ensure(has_failed || self.trust > Trust::CrashesAlone, || "it is written anew".to_owned())?;
                let volume = self.volume(id);
                volume.has_failed = volume.has_failed.filter(|_| has_failed);
                volume.anew = Some(Default::default());
            }
            Some(Begun::Done) => return Err("what was not filled says that it is".to_owned()),
            None => {}
        }
        Ok(true)
    }

    /// One needle that only others had; and to a file that is written anew all that it lacks.
    fn fill(&mut self, id: VolumeId) -> Verdict<bool> {
        // One that was sealed when its end was cut short is begun again first.
        let takes_more = |volume: &ExpectedVolume| volume.anew.is_some() || volume.is_sealed == Some(false);
        let ready = self.ready(id, |volume| is_being_filled(volume) && takes_more(volume));
        let Some(volume) = ready else { return Ok(false) };
        let mut needles = vec![(self.new_name(), 300)];
        match &volume.anew {
            Some(anew) => {
                let lacking = volume.alive().filter(|(name, _)| !anew.contains_key(*name));
                needles.extend(lacking.map(|(name, (len, _))| (*name, *len)));
            }
            None => self.volume(id).send(&needles),
        }
        let answers = self.send(id, &needles, volume.epoch_sent, true)?;
        let volume = self.volume(id);
        for ((name, len), _) in needles.into_iter().zip(answers).filter(|(_, is_stored)| *is_stored) {
            match &mut volume.anew {
                Some(anew) => drop(anew.insert(name, len)),
                None => volume.stored(name, len),
            }
        }
        Ok(true)
    }

    /// With all that was acknowledged: what a file that is written anew still lacks is copied first.
    fn finish_fill(&mut self, id: VolumeId) -> Verdict<bool> {
        if self.ready(id, |volume| is_being_filled(volume) && !is_whole(volume)).is_some() {
            self.fill(id)?;
        }
        let Some(volume) = self.ready(id, |volume| is_being_filled(volume) && is_whole(volume)) else {
            return Ok(false);
        };
        let epoch = volume.epoch_sent;
        let new: Vec<(Name, usize)> = volume.anew.iter().flatten().map(|(name, len)| (*name, *len)).collect();
        let about = |volume: &mut ExpectedVolume| {
            (volume.is_sealed, volume.is_filling) = (None, None);
            volume.has_failed = volume.has_failed.filter(|_| volume.anew.is_none());
            volume.members_of.push(epoch);
            volume.send(&new);
        };
        // What a bad medium has lost of it nobody has brought back here.
        let incomplete = self.trust == Trust::MediumBad;
        if self.order(id, about, |store| store.finish_fill(id, epoch, incomplete))?.is_some() {
            let volume = self.volume(id);
            (volume.is_sealed, volume.is_filling, volume.has_failed) = (Some(true), Some(false), Some(false));
            (volume.epoch, volume.members_of, volume.anew) = (epoch, vec![epoch], None);
            new.into_iter().for_each(|(name, len)| volume.stored(name, len));
        }
        Ok(true)
    }

    fn abort_fill(&mut self, id: VolumeId) -> Verdict<bool> {
        let Some(volume) = self.ready(id, is_being_filled) else { return Ok(false) };
        let is_anew = volume.anew.is_some();
        let about = |volume: &mut ExpectedVolume| {
            if !is_anew {
                (volume.is_sealed, volume.is_filling) = (None, None);
            }
        };
        if self.order(id, about, |store| store.abort_fill(id))?.is_some() {
            let volume = self.volume(id);
            if !is_anew {
                (volume.is_sealed, volume.is_filling) = (Some(true), Some(false));
            }
            volume.anew = None;
        }
        Ok(true)
    }

    /// Nothing changes by it, but that the volume is well afterwards.
    fn compact(&mut self, id: VolumeId, is_whole: bool) -> Verdict<bool> {
        let is_begun = self.compacting == Some(id);
        let fits = |volume: &ExpectedVolume| {
            (volume.is_sealed, volume.is_filling) == (Some(true), Some(false)) && volume.anew.is_none()
        };
        if self.ready(id, fits).is_none() || is_begun && !is_whole {
            return Ok(false);
        }
        let volume = self.volume(id);
        let had_failed = volume.has_failed;
        volume.has_failed = had_failed.filter(|has_failed| !has_failed);
        (self.compacting, self.during) = (None, self.expected.clone());
        let work = |store: &Store| -> Result<(), String> {
            if !is_begun {
                store.begin_compaction(id).map_err(|error| error.in_words())?;
            }
            match is_whole {
                true => finish_compaction(store).map(drop),
                false => store.compact().map(drop).map_err(|error| error.in_words()),
            }
        };
        let Ok(compacted) = self.ask(|store| Ok(work(store))) else { return Ok(true) };
        match compacted {
            Ok(()) if is_whole => self.volume(id).has_failed = Some(false),
            Ok(()) => (self.compacting, self.volume(id).has_failed) = (Some(id), had_failed),
            Err(wrong) => self.refused(&std::io::Error::other(wrong))?,
        }
        Ok(true)
    }
}

/// Gives how many needles are damaged, and whether the volume can't be written to for another reason.
pub(super) fn read_through(store: &Store, id: VolumeId) -> Result<(u32, bool), ReadError> {
    let mut pass = store.scrub(id, false)?;
    let failed = |source| ReadError::Io { volume: id, offset: 0, source };
    while !pass.step().map_err(failed)?.is_over {}
    let info = store.infos().into_iter().find(|info| info.id == id).ok_or(ReadError::NoVolume(id))?;
    let has_failed = store.state(id).is_some_and(|state| state.read_only.is_some());
    Ok((info.damaged_needles, has_failed))
}

fn is_being_filled(volume: &ExpectedVolume) -> bool {
    volume.is_filling == Some(true) || volume.anew.is_some()
}

/// Whether a file that is written anew has all that the old one may have.
fn is_whole(volume: &ExpectedVolume) -> bool {
    volume.anew.as_ref().is_none_or(|anew| volume.alive().all(|(name, _)| anew.contains_key(name)))
}
