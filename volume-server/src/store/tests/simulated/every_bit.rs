//! Flips every bit of every file, one at a time. The offline check must report it, and a server must lose
//! only what the flip hits. `make test-all` flips one bit of each byte, and `make release-check` all eight.

use std::ffi::OsStr;

use hay_needle::{BLOCK_BYTES, HEADER_BYTES, SUPERBLOCK_BYTES, prefix_len};

use super::*;
use crate::store::check::Directory;

/// A stopped machine with several needles, one of them deleted. `end` is how its process stopped:
/// [`Step::Restart`] leaves a complete checkpoint, and [`Step::Kill`] does not.
pub(super) fn stopped(id: VolumeId, is_sealed: bool, end: Step) -> CheckResult<Machine> {
    let mut machine = Machine::new(Choices::first(), FaultLevel::Corruption);
    machine.start()?;
    machine.create(id)?;
    // The lengths need different amounts of padding.
    machine.append(id, &[1, 0], 0)?;
    machine.append(id, &[70], 0)?;
    if is_sealed {
        machine.step(Step::Seal, id)?;
        machine.step(Step::Delete, id)?;
    } else {
        machine.step(Step::Delete, id)?;
        machine.append(id, &[13, 5], 0)?;
    }
    machine.step(end, id)?;
    machine.process = None;
    Ok(machine)
}

fn check_detects(disk: &SimulatedDisk, path: &Path) -> CheckResult {
    let checked =
        Directory::open(disk.start(), Path::new(DIR)).and_then(|directory| directory.check(&|_| ()));
    let report = checked.map_err(|error| format!("the check failed: {}", error.full_message()))?;
    let name = path.file_name();
    let is_named = report.all().any(|finding| finding.is_error && name == Some(OsStr::new(&finding.file)));
    ensure(is_named, || format!("the check does not detect the corruption: {report:?}"))
}

fn check_bit_flip(machine: &Machine, image: &Image, path: &Path, bit: u64) -> CheckResult {
    let mut image = image.clone();
    image.flip_bit(path, bit);
    let mut machine = machine.with(image, &machine.expected);
    check_detects(&machine.disk, path)?;
    let started = machine.start();
    // The store does not start without a valid node file and inventory.
    if path.ends_with("node") || path.ends_with("inventory") {
        return ensure(started.is_err() && machine.process.is_none(), || {
            "startup succeeded unexpectedly".to_owned()
        });
    }
    started?;
    ensure(!machine.has_broken(), || "the volume cannot be opened".to_owned())?;
    // The whole last batch is lost if the flip looks like a torn write.
    let unreadable_max = if path.extension() == Some(OsStr::new("vol")) { 2 } else { 0 };
    ensure(machine.unreadable <= unreadable_max, || format!("{} needles are unreadable", machine.unreadable))
}

fn flip_all(machine: &Machine, paths: &[&str], from: usize) {
    let image = machine.disk.image();
    let mut count = 0;
    for name in paths {
        let path = Path::new(DIR).join(name);
        for bit in 8 * from as u64..8 * image.len_of(&path) {
            if !hay_simulated_disk::is_soak_run() && bit % 8 != bit / 8 % 8 {
                continue;
            }
            check_bit_flip(machine, &image, &path, bit)
                .unwrap_or_else(|violation| panic!("bit {bit} of {name}: {violation}"));
            count += 1;
        }
    }
    println!("{count} bits");
}

#[test]
fn every_bit_flip_is_reported_and_contained() {
    let machine = stopped(SMALL, true, Step::Restart).unwrap();
    let all =
        ["00000007.checkpoint", "00000007.state", "00000007.tombstones", "00000007.vol", "inventory", "node"];
    let image = machine.disk.image();
    let present: Vec<&OsStr> = image.paths().filter_map(Path::file_name).collect();
    assert_eq!(present, all, "a new kind of file must be added to this test");
    flip_all(&machine, &all, 0);
}

#[test]
fn every_bit_flip_after_the_checkpoint_is_reported_and_contained() {
    let machine = stopped(LARGE, false, Step::Kill).unwrap();
    flip_all(&machine, &["00000008.vol"], SUPERBLOCK_BYTES);
}

/// In a needle longer than a block, flips every bit before the data and one bit of every few data bytes, and
/// reads one byte each time. `hay_needle`'s tests flip all bits.
pub(super) fn long_needle_bit_flips() -> CheckResult {
    let mut machine = Machine::new(Choices::first(), FaultLevel::Corruption);
    machine.start()?;
    machine.create(LARGE)?;
    let len = BLOCK_BYTES + 100;
    machine.append(LARGE, &[len], 0)?;
    let Some(Process { store, runtime }) = &machine.process else {
        return Err("the store is not running".to_owned());
    };
    let name = machine.expected[&LARGE].needles.first_key_value().map(|(name, _)| *name);
    let (key, cookie) = name.ok_or("nothing was sent")?;
    let read = |byte: usize| {
        let span = Span::Exact(byte as u32, 1);
        runtime.block_on(async { store.locate(LARGE, key, cookie).await?.read(span).await })
    };
    let path = vol(Path::new(DIR), LARGE);
    // The record follows its batch header.
    let record = SUPERBLOCK_BYTES + HEADER_BYTES;
    let front = prefix_len(len as u32);
    let flip = |at: usize, bit: usize| {
        machine.disk.corrupt(|image| image.flip_bit(&path, (8 * (record + at) + bit) as u64));
    };
    for at in (0..front).chain((front..front + len).step_by(5)) {
        // Each block has a 4-byte checksum after the header.
        let block = if at < front { at.saturating_sub(HEADER_BYTES) / 4 } else { (at - front) / BLOCK_BYTES };
        for bit in if at < front { 0..8 } else { at % 8..at % 8 + 1 } {
            flip(at, bit);
            let found = read(block * BLOCK_BYTES);
            flip(at, bit);
            let is_seen = matches!(found, Err(ReadError::Corrupt { .. }));
            ensure(is_seen, || format!("bit {bit} of byte {at} of the record: {found:?}"))?;
        }
    }
    machine.compare_with_model(false)?;
    ensure(machine.unreadable == 0, || "the data differs".to_owned())
}

#[test]
fn bit_flip_in_long_needle_fails_reads_of_its_block() {
    long_needle_bit_flips().unwrap();
}
