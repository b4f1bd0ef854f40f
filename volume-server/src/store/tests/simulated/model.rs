//! A reference model of the store, which tracks what was acknowledged and what may or may not have happened.

use std::collections::BTreeMap;

use hay_common::model::VolumeState;

use super::*;

/// A needle's name.
pub(super) type Name = (NeedleKey, Cookie);

/// The model's state of a needle that was sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NeedleState {
    /// Acknowledged, or returned by a read. It must stay readable.
    Stored,
    /// Never acknowledged, but returned by a read from a read-only volume. Such a volume is not synced, so
    /// the needle must stay readable only until a power failure.
    SeenUnsynced,
    /// Sent but not acknowledged.
    Unknown,
    /// Its deletion was requested but not acknowledged. If the volume has been read-only since, the needle is
    /// still readable, and may vanish at the next startup if its tombstone is found.
    DeletePending,
    /// Its deletion was acknowledged. It must never reappear.
    Deleted,
}

/// The model of one volume. A field is `None` while the outcome of a change is unknown, until a later
/// comparison observes it.
#[derive(Debug, Clone)]
pub(super) struct ExpectedVolume {
    pub is_created: Option<bool>,
    pub is_sealed: Option<bool>,
    pub is_filling: Option<bool>,
    /// Read-only because of a fault.
    pub has_failed: Option<bool>,
    /// The highest epoch acknowledged or observed.
    pub epoch: Epoch,
    /// The highest epoch sent.
    pub epoch_sent: Epoch,
    /// The epochs of the commands whose member lists may be the current one.
    pub member_epochs: Vec<Epoch>,
    /// The length and state of each needle.
    pub needles: BTreeMap<Name, (usize, NeedleState)>,
    /// During a rebuild, the needles that the new file holds.
    pub rebuild: Option<BTreeMap<Name, usize>>,
    /// The disk has permanently corrupted one of its files.
    pub is_corrupt: bool,
    /// Its state file was corrupted and then repaired.
    pub may_have_recreated_state: bool,
}

/// A distinct member list for each epoch.
pub(super) fn members(members_epoch: Epoch) -> Vec<NodeId> {
    (1..4).map(|number| NodeId::from_random(u128::from(members_epoch.0 * 10 + number))).collect()
}

pub(super) type Expected = BTreeMap<VolumeId, ExpectedVolume>;

impl ExpectedVolume {
    /// A volume whose creation has an unknown outcome.
    pub fn new() -> Self {
        Self {
            is_created: None,
            is_sealed: Some(false),
            is_filling: Some(false),
            has_failed: Some(false),
            epoch: Epoch(0),
            epoch_sent: EPOCH,
            member_epochs: vec![EPOCH],
            needles: BTreeMap::new(),
            rebuild: None,
            is_corrupt: false,
            may_have_recreated_state: false,
        }
    }

    /// Relaxes the checks for a bad disk only if this volume is permanently corrupt. Transient bad reads must
    /// be retried.
    fn effective_level(&self, fault_level: FaultLevel) -> FaultLevel {
        if self.is_corrupt { fault_level } else { fault_level.min(FaultLevel::CallsFail) }
    }

    /// Needles that were never made durable may now be gone.
    pub fn lose_power(&mut self) {
        let seen =
            self.needles.values_mut().filter(|(_, needle_state)| *needle_state == NeedleState::SeenUnsynced);
        seen.for_each(|(_, needle_state)| *needle_state = NeedleState::Unknown);
    }

    /// Whether writers may append, or `None` if that is uncertain.
    pub fn is_open(&self) -> Option<bool> {
        let is_missing = self.is_created.map(|is_created| !is_created);
        let is_blocked = [is_missing, self.is_sealed, self.is_filling, self.has_failed];
        match is_blocked.contains(&Some(true)) {
            true => Some(false),
            false => (!is_blocked.contains(&None)).then_some(true),
        }
    }

    /// All needles that may exist.
    pub fn alive(&self) -> impl Iterator<Item = (&Name, &(usize, NeedleState))> {
        self.needles.iter().filter(|(_, (_, needle_state))| *needle_state != NeedleState::Deleted)
    }

    /// Records needles as sent, with an unknown outcome.
    pub fn send(&mut self, needles: &[(Name, usize)]) {
        for (name, len) in needles {
            self.needles.entry(*name).or_insert((*len, NeedleState::Unknown));
        }
    }

    pub fn stored(&mut self, name: Name, len: usize) {
        self.needles.insert(name, (len, NeedleState::Stored));
    }
}

/// The faults that may occur in addition to crashes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum FaultLevel {
    /// None. Every acknowledged needle is readable, and writable volumes stay writable.
    CrashesOnly,
    /// Disk calls fail. A volume may become read-only, with a reason.
    CallsFail,
    /// The disk also corrupts data. An acknowledged needle may be reported as corrupt, but never as absent.
    Corruption,
}

pub(super) fn ensure(condition: bool, otherwise: impl FnOnce() -> String) -> CheckResult {
    if condition { Ok(()) } else { Err(otherwise()) }
}

/// Compares the store's volumes and needles with the model, and resolves unknown outcomes from what it
/// observes. Anything observed once must persist, because a client may have acted on it. Returns the number
/// of acknowledged needles that are unreadable.
pub(super) async fn compare_with_model(
    store: &Store,
    expected: &mut Expected,
    fault_level: FaultLevel,
    has_just_started: bool,
) -> CheckResult<usize> {
    let infos = store.infos();
    let broken = store.broken();
    ensure(fault_level == FaultLevel::Corruption || broken.is_empty(), || format!("broken: {broken:?}"))?;
    let unexpected = infos.iter().find(|info| !expected.contains_key(&info.id));
    ensure(unexpected.is_none(), || format!("unexpected volume: {unexpected:?}"))?;
    let mut unreadable = 0;
    for (id, volume) in expected.iter_mut().filter(|(id, _)| broken.iter().all(|broken| broken.id != **id)) {
        let with_volume_id = |violation| format!("volume {id}: {violation}");
        let fault_level = volume.effective_level(fault_level);
        let Some(info) = infos.iter().find(|info| info.id == *id) else {
            ensure(volume.is_created != Some(true), || with_volume_id("the volume is missing".to_owned()))?;
            // A volume whose creation failed may still appear at the next startup.
            volume.is_created = volume.is_created.or(has_just_started.then_some(false));
            continue;
        };
        let state = store.state(*id).ok_or_else(|| with_volume_id("the volume has no state".to_owned()))?;
        compare(info, &state, volume, fault_level, has_just_started).map_err(with_volume_id)?;
        unreadable += read_all(store, info, volume, fault_level).await.map_err(with_volume_id)?;
    }
    expected.retain(|_, volume| volume.is_created != Some(false));
    Ok(unreadable)
}

fn compare(
    info: &VolumeInfo,
    state: &State,
    volume: &mut ExpectedVolume,
    fault_level: FaultLevel,
    has_just_started: bool,
) -> CheckResult {
    if volume.may_have_recreated_state && state.members.is_empty() {
        // A state file recreated by a repair must make the volume read-only.
        let is_unwritable = state.read_only.is_some() && state.incomplete;
        return ensure(is_unwritable, || {
            format!("a volume with a recreated state file is trusted: {state:?}")
        });
    }
    let observe = |known: &mut Option<bool>, seen: bool, label: &str| -> CheckResult {
        let fits = known.is_none_or(|known| known == seen);
        ensure(fits, || format!("{label}: it is {seen}, and was {known:?} ({info:?})"))?;
        *known = known.or(has_just_started.then_some(seen));
        Ok(())
    };
    observe(&mut volume.is_created, true, "created")?;
    observe(&mut volume.is_sealed, info.state == VolumeState::Sealed, "sealed")?;
    if volume.rebuild.is_none() {
        observe(&mut volume.is_filling, info.filling, "being filled")?;
    }
    if fault_level > FaultLevel::CrashesOnly {
        // The store may have failed to persist the read-only flag.
        volume.has_failed = Some(info.read_only.is_some());
    }
    observe(&mut volume.has_failed, info.read_only.is_some(), "read-only")?;
    ensure(info.epoch >= volume.epoch && info.epoch <= volume.epoch_sent, || {
        format!("its epoch is {}, was {}, and {} was sent", info.epoch, volume.epoch, volume.epoch_sent)
    })?;
    volume.epoch = info.epoch;
    let has_these_members = |epoch: &&Epoch| state.members == members(**epoch);
    let members_epoch = *volume
        .member_epochs
        .iter()
        .find(has_these_members)
        .ok_or_else(|| format!("its members are {:?}", state.members))?;
    if has_just_started {
        volume.member_epochs = vec![members_epoch];
    }
    Ok(())
}

async fn read_all(
    store: &Store,
    info: &VolumeInfo,
    volume: &mut ExpectedVolume,
    fault_level: FaultLevel,
) -> CheckResult<usize> {
    let (mut found, mut unreadable) = (0, 0);
    for (name, (len, needle_state)) in &mut volume.needles {
        let (key, cookie) = *name;
        match store.read(info.id, key, cookie).await {
            Ok(needle) => {
                ensure(needle.data == content(name.0, name.1, *len), || format!("{name:?} differs"))?;
                // On a bad disk, the tombstone may be lost.
                ensure(
                    *needle_state != NeedleState::Deleted || fault_level == FaultLevel::Corruption,
                    || format!("{name:?} was deleted"),
                )?;
                *needle_state = match *needle_state {
                    NeedleState::DeletePending if info.read_only.is_some() => NeedleState::DeletePending,
                    NeedleState::Unknown | NeedleState::SeenUnsynced if info.read_only.is_some() => {
                        NeedleState::SeenUnsynced
                    }
                    NeedleState::Unknown | NeedleState::SeenUnsynced | NeedleState::DeletePending => {
                        NeedleState::Stored
                    }
                    known => known,
                };
                found += 1;
            }
            Err(_)
                if matches!(
                    needle_state,
                    NeedleState::Unknown | NeedleState::DeletePending | NeedleState::Deleted
                ) => {}
            Err(error @ (ReadError::Absent(_) | ReadError::NoVolume(_))) => {
                return Err(format!("{name:?} is {needle_state:?}: {error}"));
            }
            Err(ReadError::Io { .. }) if fault_level > FaultLevel::CrashesOnly => unreadable += 1,
            Err(error) => {
                ensure(fault_level == FaultLevel::Corruption, || format!("{name:?}: {error}"))?;
                unreadable += 1;
            }
        }
        // The same key with another cookie names a different needle.
        let other = store.read(info.id, key, Cookie(cookie.0 ^ 0x55)).await;
        ensure(other.is_err(), || format!("{name:?} is readable with another cookie"))?;
    }
    ensure(fault_level > FaultLevel::CrashesOnly || info.needles == found, || {
        format!("{} needles are counted, {found} can be read", info.needles)
    })?;
    Ok(unreadable)
}

/// Tries appends, and checks that exactly the valid ones are accepted.
pub(super) async fn probe(
    store: &Store,
    expected: &mut Expected,
    fault_level: FaultLevel,
    sent: &mut u128,
) -> CheckResult {
    for (id, volume) in expected.iter_mut() {
        let Some(is_open) = volume.is_open() else { continue };
        let append = async |name, len, epoch| {
            store.append(*id, vec![new_needle(name, len, epoch)]).await.pop().unwrap()
        };
        *sent += 2;
        let (name, other) = ((NeedleKey(*sent), Cookie(7)), (NeedleKey(*sent), Cookie(8)));
        let stale = append(other, 50, Epoch(volume.epoch.0.saturating_sub(1))).await;
        ensure(stale.is_err(), || format!("volume {id} accepted an append with an older epoch"))?;
        volume.send(&[(name, 60)]);
        match append(name, 60, volume.epoch).await {
            Ok(()) => {
                ensure(is_open, || format!("unwritable volume {id} accepted an append"))?;
                volume.stored(name, 60);
                let again = append(name, 70, volume.epoch).await;
                ensure(again.is_err(), || format!("volume {id} accepted two needles with the same name"))?;
            }
            Err(error) => {
                ensure(!is_open || fault_level > FaultLevel::CrashesOnly, || {
                    format!("volume {id}: {error}")
                })?;
            }
        }
    }
    Ok(())
}
