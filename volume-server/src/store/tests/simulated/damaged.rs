//! Flips one bit per 64 bytes of every file while the store is stopped, or makes each read during startup
//! return wrong bytes once.

use super::*;
use crate::store::layout::VolumePaths;
use crate::store::recover::{Opened, open_at};
use enumerated::{Coverage, INITIAL_STATES, InitialState};
use hay_needle::HEADER_BYTES;
use hay_simulated_disk::Misreads;

/// Appends of one small needle each, after the first three needles. A block touches at most three.
const APPENDS: usize = 6;
/// Each delete has its own batch.
const DELETES: usize = 2;
/// One bit is flipped in each part of this size. A needle's header and the batch header before it have this
/// size together, so one of the two is hit and names are lost.
const PART_BYTES: u64 = 2 * HEADER_BYTES as u64;

/// A machine after more appends and deletes, whose process stopped with step `end`.
fn stopped_machine(initial_state: InitialState, end: Step, fault_level: FaultLevel) -> CheckResult<Machine> {
    let mut machine = initial_state.machine(fault_level, Choices::first())?;
    let more = [Step::Append; APPENDS].into_iter().chain([Step::Delete; DELETES]).chain([end]);
    for step in more {
        machine.step(step, initial_state.volume())?;
    }
    machine.process = None;
    Ok(machine)
}

pub(super) fn damage() -> CheckResult<Coverage> {
    let mut coverage = Coverage::default();
    for initial_state in [InitialState::Small, InitialState::Large, InitialState::Sealed] {
        // With and without a complete checkpoint.
        for end in [Step::Restart, Step::Kill] {
            let machine = stopped_machine(initial_state, end, FaultLevel::Corruption)?;
            coverage.workloads += 1;
            let image = machine.disk.image();
            for path in image.paths() {
                for part in 0..image.len_of(path).div_ceil(PART_BYTES) {
                    let bit = (part * PART_BYTES + part * 5 % PART_BYTES) * 8 + part % 8;
                    let bit = bit % (image.len_of(path) * 8);
                    let violation = |violation| {
                        format!("{initial_state:?}, {end:?}, bit {bit} of {}: {violation}", path.display())
                    };
                    check_bit_flip(&machine, &image, path, bit, initial_state.volume()).map_err(violation)?;
                    coverage.interruptions += 1;
                }
            }
        }
    }
    Ok(coverage)
}

fn check_bit_flip(machine: &Machine, image: &Image, path: &Path, bit: u64, id: VolumeId) -> CheckResult {
    let mut image = image.clone();
    image.flip_bit(path, bit);
    let mut machine = machine.with(image.clone(), &machine.expected);
    let started = machine.start();
    let Some(process) = &machine.process else {
        // Startup must fail with an error if the node file or the inventory is corrupt.
        let is_required_file = path.ends_with("node") || path.ends_with("inventory");
        return if is_required_file { Ok(()) } else { started };
    };
    started?;
    let unreadable_max = match path.extension().is_some_and(|extension| extension == "vol") {
        _ if !process.store.broken().is_empty() => usize::MAX,
        true => 3,
        false => 0,
    };
    ensure(machine.unreadable <= unreadable_max, || {
        format!("{} needles are unreadable", machine.unreadable)
    })?;
    let is_seen = machine.unreadable == 0 || is_corruption_detected(&machine, image, id)?;
    ensure(is_seen, || "a scrub does not detect the unreadable needles".to_owned())?;
    // No other replica has the corrupt needle. Compaction must neither treat it as intact nor drop it.
    machine.step(Step::Compact, id)?;
    machine.verify()
}

/// Whether startup, or a scrub before any read, detects corruption.
fn is_corruption_detected(machine: &Machine, image: Image, id: VolumeId) -> CheckResult<bool> {
    let mut machine = machine.with(image, &machine.expected);
    if machine.open().is_err() || machine.has_broken() {
        return Ok(true);
    }
    let read = machine.call_store(|store| Ok((steps::scrub_volume(store, id), store.state(id))));
    let (read, state) = read.map_err(|error| error.to_string())?;
    let (damaged, _) = read.map_err(|error| error.to_string())?;
    Ok(damaged > 0 || state.is_some_and(|state| state.incomplete))
}

#[test]
fn bit_flip_affects_only_its_record() {
    println!("{:?}", damage().unwrap());
}

/// A transient bad read loses nothing, although that startup may fail and leave the volume to the next one.
/// Partly cached reads lose nothing either.
pub(super) fn bad_reads() -> CheckResult<Coverage> {
    let mut coverage = Coverage::default();
    for initial_state in INITIAL_STATES {
        for end in [Step::Restart, Step::Kill] {
            let machine = stopped_machine(initial_state, end, FaultLevel::CrashesOnly)?;
            coverage.workloads += 1;
            partial_cache_hits(&machine)
                .map_err(|violation| format!("{initial_state:?}, {end:?}, in part: {violation}"))?;
            for byte in [0, 0xa5] {
                for after in 0.. {
                    let violation = |violation| {
                        format!("{initial_state:?}, {end:?}, read {after} gives {byte}: {violation}")
                    };
                    if !misread(&machine, after, byte).map_err(violation)? {
                        break;
                    }
                    coverage.interruptions += 1;
                }
            }
        }
    }
    Ok(coverage)
}

/// Corrupts the read that follows `after` good ones. Returns false if startup made fewer reads.
fn misread(machine: &Machine, after: u32, byte: u8) -> CheckResult<bool> {
    let mut machine = machine.with(machine.disk.image(), &machine.expected);
    let reads = if is_disabled(Rule::RereadOnDamage) { 2 } else { 1 };
    machine.disk.misread(Misreads { after, reads, byte });
    let is_open = machine.open().is_ok() && !machine.has_broken();
    if machine.disk.misreads_left() == reads {
        return Ok(false);
    }
    // Clear any remaining bad reads, in case startup failed after the first.
    machine.disk.misread(Misreads { after: 0, reads: 0, byte });
    if is_open {
        machine.compare_with_model(true)?;
    }
    machine.verify().map(|()| true)
}

fn partial_cache_hits(machine: &Machine) -> CheckResult {
    let mut machine = machine.with(machine.disk.image(), &machine.expected);
    machine.disk = SimulatedDisk::with(machine.disk.image(), Choices::last());
    machine.disk.set_fault_rates(FaultRates { page_cache_miss: 2, ..FaultRates::default() });
    machine.start()
}

#[test]
fn transient_misreads_and_partial_cache_hits_lose_nothing() {
    println!("{:?}", bad_reads().unwrap());
}

/// Starts a rewrite of a sealed volume, and puts the old file's state in place of the rewrite's.
fn misdirected_rewrite() -> (Machine, VolumePaths) {
    let machine = InitialState::Sealed.machine(FaultLevel::Corruption, Choices::first()).unwrap();
    let id = InitialState::Sealed.volume();
    let (old, new) = (VolumePaths::new(Path::new(DIR), id), VolumePaths::rewrite(Path::new(DIR), id));
    let start = |store: &Store| {
        let state = store.state(id).unwrap();
        store.write_initial_files(&new, id, state.epoch, state.class, &state.members, true)
    };
    machine.call_store(start).unwrap();
    machine.disk.corrupt(|image| image.misplace(&new.state, 0, &old.state, 0));
    (machine, new)
}

#[test]
fn old_state_does_not_finish_a_rewrite_at_startup() {
    // Either the new superblock or the old state file exposes it.
    for damaged in ["state", "anew.vol"] {
        let (mut machine, new) = misdirected_rewrite();
        let damaged =
            VolumePaths::new(Path::new(DIR), InitialState::Sealed.volume()).data.with_extension(damaged);
        machine.disk.corrupt(|image| image.flip_bit(&damaged, 200));
        machine.verify().unwrap();
        assert_eq!((machine.unreadable, machine.has_broken()), (0, false));
        assert!(machine.disk.image().paths().any(|path| path == new.data), "the rewrite's files stay");
        let id = InitialState::Sealed.volume();
        let refusal = machine.call_store(|store| Ok(store.delete(id, Vec::new())));
        assert!(
            refusal.unwrap().unwrap_err().to_string().contains("anew.state"),
            "a later switch would undo deletes"
        );
        let fill = machine.call_store(|store| {
            assert!(
                store.infos().iter().any(|info| info.read_only.is_some()),
                "the masters must learn of the refusal"
            );
            let state = store.state(id).unwrap();
            store.begin_fill(id, hay_common::ids::Epoch(state.epoch.0 + 1), state.class, &state.members, 0)
        });
        assert!(matches!(fill.unwrap(), crate::store::FillStart::Rebuilding));
    }
}

#[test]
fn new_rewrite_does_not_adopt_the_old_state() {
    let (machine, new) = misdirected_rewrite();
    let opened = machine.call_store(|store| open_at(&store.shared, InitialState::Sealed.volume(), new));
    assert!(matches!(opened, Ok(Opened::Broken(broken)) if broken.reason.contains("another incarnation")));
}
