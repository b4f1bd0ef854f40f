//! What reads and audits have found to be unreadable in the bucket, and the text of the file that keeps it across
//! restarts. This module does no I/O.
//!
//! A finding's *witness* is a live stub that it affects. The finding ends when its witness can be read again,
//! or when an audit finds none.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::time::Duration;

use hay_common::ids::VolumeId;
use hay_common::tiers::ObjectName;
use hay_needle::Stub;

use crate::limits::{FINDINGS_MAX, RECHECK_AGE_DIVISOR, RECHECK_INTERVAL_MAX, RECHECK_INTERVAL_MIN};

const HEADER: &str = "haystore findings 1";

/// Why an object cannot be read from a bucket that works. The text continues a sentence about the object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Damage {
    #[error("is missing from the bucket; restore it")]
    Missing,
    #[error("has been altered or truncated in the bucket; restore it")]
    Altered,
    #[error(
        "is archived in a storage class that needs a restore request (403 InvalidObjectState), so nothing \
         moves to the cold tier; remove the bucket's lifecycle rule, and restore the object to a class that \
         can be read directly"
    )]
    Archived,
    #[error(
        "cannot be read although the bucket works; check its permissions and encryption key, and the log"
    )]
    Refused,
}

impl Damage {
    /// With their names in the file.
    const ALL: [(Self, &'static str); 4] = [
        (Self::Missing, "missing"),
        (Self::Altered, "altered"),
        (Self::Archived, "archived"),
        (Self::Refused, "refused"),
    ];

    /// Whether the bytes are gone, rather than out of reach.
    pub fn is_loss(self) -> bool {
        matches!(self, Self::Missing | Self::Altered)
    }
}

/// What a finding is about: a whole object, or the needle at an offset of it.
type Subject = (ObjectName, Option<u32>);

struct Finding {
    damage: Damage,
    /// `None` from startup until the first audit.
    witness: Option<Stub>,
}

#[derive(Default)]
struct VolumeFindings {
    found: BTreeMap<Subject, Finding>,
    /// A kind of damage has been found for the first time since the last audit.
    is_new: bool,
    /// When that last happened, and when witnesses were last read, on the monotonic clock.
    since: Option<Duration>,
    rechecked_at: Duration,
    /// Rotates the witnesses, so that each is read eventually.
    rechecks: usize,
}

/// The findings of one server.
#[derive(Default)]
pub(super) struct Findings {
    volumes: BTreeMap<VolumeId, VolumeFindings>,
    /// The file is out of date.
    pub has_changed: bool,
}

impl Findings {
    /// Records that `stub` cannot be read. Returns whether this is the volume's first finding of the kind.
    pub fn record(&mut self, volume: VolumeId, stub: &Stub, damage: Damage) -> bool {
        if damage == Damage::Altered {
            self.remove(volume, (stub.object, None));
        }
        let subject = (stub.object, (damage == Damage::Altered).then_some(stub.offset));
        let is_full = self.volumes.values().map(|of| of.found.len()).sum::<usize>() >= FINDINGS_MAX;
        let is_first = !self.has(volume, damage);
        let of = self.volumes.entry(volume).or_default();
        if is_first {
            (of.is_new, of.since) = (true, None);
        }
        if is_first || !is_full {
            let before = of.found.insert(subject, Finding { damage, witness: Some(stub.clone()) });
            self.has_changed |= before.is_none_or(|before| before.damage != damage);
        }
        is_first
    }

    /// Records that `stub` was read, wholly or in part.
    pub fn record_success(&mut self, volume: VolumeId, stub: &Stub, is_whole: bool) {
        self.remove(volume, (stub.object, None));
        if is_whole {
            self.remove(volume, (stub.object, Some(stub.offset)));
        }
    }

    fn remove(&mut self, volume: VolumeId, subject: Subject) {
        let Some(of) = self.volumes.get_mut(&volume) else { return };
        self.has_changed |= of.found.remove(&subject).is_some();
        if of.found.is_empty() {
            self.volumes.remove(&volume);
        }
    }

    /// Starts an audit, which must pass every live stub to [`WitnessSearch::offer`]. Also returns whether
    /// a new kind of damage has been found since the last one.
    pub fn begin_audit(&mut self, volume: VolumeId) -> (WitnessSearch, bool) {
        let Some(of) = self.volumes.get_mut(&volume) else { return Default::default() };
        (
            WitnessSearch(of.found.keys().map(|subject| (*subject, None)).collect()),
            std::mem::take(&mut of.is_new),
        )
    }

    /// Drops the findings that affect no live stub.
    pub fn finish_audit(&mut self, volume: VolumeId, search: WitnessSearch) {
        for (subject, witness) in search.0 {
            match self.volumes.get_mut(&volume).and_then(|of| of.found.get_mut(&subject)) {
                Some(finding) if witness.is_some() => finding.witness = witness,
                _ => self.remove(volume, subject),
            }
        }
    }

    /// The volumes whose witnesses should be read again. Reads cost money, so old findings are due less often.
    pub fn due(&mut self, now: Duration) -> Vec<VolumeId> {
        let mut due = Vec::new();
        for (volume, of) in &mut self.volumes {
            let age = now.saturating_sub(*of.since.get_or_insert(now));
            let interval = (age / RECHECK_AGE_DIVISOR).clamp(RECHECK_INTERVAL_MIN, RECHECK_INTERVAL_MAX);
            if now.saturating_sub(of.rechecked_at) >= interval {
                due.push((of.rechecked_at, *volume));
            }
        }
        due.sort_unstable();
        due.into_iter().map(|(_, volume)| volume).collect()
    }

    /// The witnesses to read, in order, each with its damage.
    pub fn begin_recheck(&mut self, volume: VolumeId, now: Duration) -> Vec<(Stub, Damage)> {
        let Some(of) = self.volumes.get_mut(&volume) else { return Vec::new() };
        (of.rechecked_at, of.rechecks) = (now, of.rechecks + 1);
        let witnesses =
            of.found.values().filter_map(|finding| Some((finding.witness.clone()?, finding.damage)));
        let mut witnesses: Vec<_> = witnesses.collect();
        let first = of.rechecks.checked_rem(witnesses.len()).unwrap_or(0);
        witnesses.rotate_left(first);
        witnesses
    }

    pub fn volumes(&self) -> impl Iterator<Item = VolumeId> {
        self.volumes.keys().copied()
    }

    /// `None` if the volume has no findings, or else whether a new kind awaits an audit.
    pub fn is_new(&self, volume: VolumeId) -> Option<bool> {
        self.volumes.get(&volume).map(|of| of.is_new)
    }

    pub fn has(&self, volume: VolumeId, damage: Damage) -> bool {
        self.objects(volume, damage).next().is_some()
    }

    fn objects(&self, volume: VolumeId, damage: Damage) -> impl Iterator<Item = ObjectName> {
        let found = self.volumes.get(&volume).into_iter().flat_map(|of| &of.found);
        found.filter(move |(_, finding)| finding.damage == damage).map(|(subject, _)| subject.0)
    }

    pub fn retain(&mut self, keep: impl Fn(VolumeId) -> bool) {
        let before = self.volumes.len();
        self.volumes.retain(|volume, _| keep(*volume));
        self.has_changed |= self.volumes.len() < before;
    }

    /// The volume's problem. The text changes with each further finding.
    pub fn describe(&self, volume: VolumeId) -> Option<String> {
        let describe = |damage: Damage| {
            let mut objects = self.objects(volume, damage);
            let first = objects.next()?;
            let unit = if damage == Damage::Altered { "needles" } else { "objects" };
            Some(match objects.count() {
                0 => format!("object {first} {damage}"),
                more => format!("object {first} {damage} ({} {unit} are affected)", more + 1),
            })
        };
        let texts: Vec<String> = Damage::ALL.iter().filter_map(|kind| describe(kind.0)).collect();
        (!texts.is_empty()).then(|| texts.join("; "))
    }

    pub fn encode(&self) -> String {
        let mut text = format!("{HEADER}\n");
        for (volume, of) in &self.volumes {
            for ((object, offset), finding) in &of.found {
                let name = Damage::ALL.iter().find(|kind| kind.0 == finding.damage).map_or("", |kind| kind.1);
                let offset = offset.map_or_else(|| "-".to_owned(), |offset| offset.to_string());
                // Writing to a string cannot fail.
                let _ = writeln!(text, "{volume} {object} {offset} {name}");
            }
        }
        text
    }

    pub fn decode(text: &str) -> Option<Self> {
        let (mut findings, mut lines) = (Self::default(), text.lines());
        lines.next().filter(|head| *head == HEADER)?;
        for line in lines {
            let [volume, object, offset, name]: [&str; 4] =
                Vec::from_iter(line.split(' ')).try_into().ok()?;
            let damage = Damage::ALL.iter().find(|kind| kind.1 == name)?.0;
            let of = findings.volumes.entry(VolumeId(volume.parse().ok()?)).or_default();
            of.found.insert((object.parse().ok()?, offset.parse().ok()), Finding { damage, witness: None });
        }
        Some(findings)
    }
}

/// Looks for a witness of each finding among a volume's live stubs.
#[derive(Default)]
pub(super) struct WitnessSearch(BTreeMap<Subject, Option<Stub>>);

impl WitnessSearch {
    pub fn offer(&mut self, stub: &Stub) {
        for subject in [(stub.object, None), (stub.object, Some(stub.offset))] {
            if let Some(witness) = self.0.get_mut(&subject).filter(|_| stub.length > 0) {
                witness.get_or_insert_with(|| stub.clone());
            }
        }
    }
}
