//! Flips every bit of every file, one at a time. The offline check must report it, and a server must lose
//! only what the flip hits.

use std::ffi::OsStr;

use hay_needle::{BLOCK_BYTES, HEADER_BYTES, SUPERBLOCK_BYTES, front_len};

use super::*;
use crate::store::check::Directory;

/// A stopped machine with several needles, one of them deleted. `end` is how its process stopped:
/// [`Step::Restart`] leaves a complete checkpoint, and [`Step::Kill`] does not.
pub(super) fn stopped(id: VolumeId, is_sealed: bool, end: Step) -> Verdict<Machine> {
    let mut machine = Machine::new(Choices::first(), Trust::MediumBad);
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

fn is_told(disk: &SimulatedDisk, path: &Path) -> Verdict {
    let checked =
        Directory::open(disk.start(), Path::new(DIR)).and_then(|directory| directory.check(&|_| ()));
    let report = checked.map_err(|error| format!("it can't be checked: {}", error.in_words()))?;
    let name = path.file_name();
    let is_named = report.all().any(|finding| finding.wrong && name == Some(OsStr::new(&finding.file)));
    ensure(is_named, || format!("a check does not see it: {report:?}"))
}

fn flipped(machine: &Machine, image: &Image, path: &Path, bit: u64) -> Verdict {
    let mut image = image.clone();
    image.flip_bit(path, bit);
    let mut machine = machine.with(image, &machine.expected);
    is_told(&machine.disk, path)?;
    let started = machine.start();
    // The store does not start without a valid node file and inventory.
    if path.ends_with("node") || path.ends_with("inventory") {
        return ensure(started.is_err() && machine.process.is_none(), || "it starts".to_owned());
    }
    started?;
    ensure(!machine.has_broken(), || "the volume can't be opened".to_owned())?;
    // The whole last batch is lost if the flip looks like a torn write.
    let most = if path.extension() == Some(OsStr::new("vol")) { 2 } else { 0 };
    ensure(machine.unreadable <= most, || format!("{} needles can't be read", machine.unreadable))
}

fn flip_all(machine: &Machine, paths: &[&str], from: usize) {
    let image = machine.disk.image();
    let mut count = 0;
    for name in paths {
        let path = Path::new(DIR).join(name);
        for bit in 8 * from as u64..8 * image.len_of(&path) {
            flipped(machine, &image, &path, bit)
                .unwrap_or_else(|wrong| panic!("bit {bit} of {name}: {wrong}"));
            count += 1;
        }
    }
    println!("{count} bits");
}

#[test]
fn every_flipped_bit_of_every_file_is_told_and_costs_what_it_hits() {
    let machine = stopped(SMALL, true, Step::Restart).unwrap();
    let all =
        ["00000007.checkpoint", "00000007.state", "00000007.tombstones", "00000007.vol", "inventory", "node"];
    let image = machine.disk.image();
    let there: Vec<&OsStr> = image.paths().filter_map(Path::file_name).collect();
    assert_eq!(there, all, "a kind of file that is new is to be tried, too");
    flip_all(&machine, &all, 0);
}

#[test]
fn every_flipped_bit_of_records_that_no_checkpoint_knows_is_told_and_costs_what_it_hits() {
    let machine = stopped(LARGE, false, Step::Kill).unwrap();
    flip_all(&machine, &["00000008.vol"], SUPERBLOCK_BYTES);
}

/// In a needle longer than a block, flips every bit before the data and one bit of every few data bytes, and
/// reads one byte each time. `hay_needle`'s tests flip all bits.
pub(super) fn of_a_long_needle() -> Verdict {
    let mut machine = Machine::new(Choices::first(), Trust::MediumBad);
    machine.start()?;
    machine.create(LARGE)?;
    let len = BLOCK_BYTES + 100;
    machine.append(LARGE, &[len], 0)?;
    let Some(Process { store, runtime }) = &machine.process else { return Err("it does not run".to_owned()) };
    let name = machine.expected[&LARGE].needles.first_key_value().map(|(name, _)| *name);
    let (key, cookie) = name.ok_or("nothing was sent")?;
    let read = |byte: usize| {
        let span = Span::Exact(byte as u32, 1);
        runtime.block_on(async { store.locate(LARGE, key, cookie).await?.read(span).await })
    };
    let path = vol(Path::new(DIR), LARGE);
    // The record follows its batch header.
    let record = SUPERBLOCK_BYTES + HEADER_BYTES;
    let front = front_len(len as u32);
    let flip = |at: usize, bit: usize| {
        machine.disk.spoil(|image| image.flip_bit(&path, (8 * (record + at) + bit) as u64));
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
    machine.look(false)?;
    ensure(machine.unreadable == 0, || "it is not what it was".to_owned())
}

#[test]
fn a_flipped_bit_of_a_long_needle_is_seen_by_whoever_reads_its_block() {
    of_a_long_needle().unwrap();
}
