//! Fuzzes one file of a directory: truncates or extends it, or drops, repeats or swaps its blocks.

use std::io::IoSlice;

use hay_common::disk::{OpenMode, read_exact_at};
use hay_simulated_disk::{damage, each_seed};

use super::*;
use crate::store::check::Directory;
use every_bit::stopped;

/// Damages one file and returns its path.
fn damage_one(disk: &SimulatedDisk, choices: &mut Choices) -> PathBuf {
    let paths: Vec<PathBuf> = disk.image().paths().map(Path::to_owned).collect();
    let path = paths[choices.below(paths.len() as u32) as usize].clone();
    let file = disk.start().open(&path, OpenMode::ReadWrite).unwrap();
    let mut bytes = vec![0; file.len().unwrap() as usize];
    read_exact_at(file.as_ref(), &mut bytes, 0).unwrap();
    damage(&mut bytes, choices);
    file.write_all_at(&[IoSlice::new(&bytes)], 0).unwrap();
    file.set_len(bytes.len() as u64).unwrap();
    path
}

fn repair(disk: &SimulatedDisk) -> Result<(), StoreError> {
    let directory = Directory::open(disk.start(), Path::new(DIR))?;
    let mut report = directory.check(&|_| ())?;
    directory.repair(&mut report, true, &SystemClock::shared())
}

/// After a clean shutdown, the checkpoint or the data records every needle, so none may be reported as
/// absent. Runs with and without a repair before startup.
#[test]
fn corrupt_file_never_yields_wrong_data_or_absence() {
    let before =
        [stopped(SMALL, true, Step::Restart), stopped(LARGE, false, Step::Restart)].map(Result::unwrap);
    each_seed(2000, |choices| {
        let before = &before[choices.below(2) as usize];
        let mut machine = before.with(before.disk.image(), &before.expected);
        let path = damage_one(&machine.disk, choices);
        let is_data_file = path
            .extension()
            .is_some_and(|ending| DATA_FILES.into_iter().any(|data_extension| ending == data_extension));
        machine.expected.values_mut().for_each(|volume| volume.is_corrupt = is_data_file);
        let is_repaired = choices.flip();
        if is_repaired {
            let is_state = path.extension().is_some_and(|ending| ending == "state");
            machine.expected.values_mut().for_each(|volume| volume.may_have_recreated_state = is_state);
            repair(&machine.disk).unwrap();
        }
        let started = machine.start();
        // A repair recreates the inventory.
        let may_refuse = path.ends_with("node") || path.ends_with("inventory") && !is_repaired;
        if machine.process.is_some() || !may_refuse {
            started.unwrap_or_else(|violation| {
                panic!("{}, repaired: {is_repaired}: {violation}", path.display())
            });
        }
    });
}
