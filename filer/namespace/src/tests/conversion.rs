//! Tests of the queue of files to encrypt, in the orders of events that a running gateway rarely produces.

use hay_common::encryption::Encryption;
use hay_metadata::conversion::{Backlog, ConversionStep, Pending};

use super::*;
use crate::features::conversion::background::{backlog, list_pending};
use crate::features::staging::oldest;
use crate::model::encryption_suite::{key, sealed};
use crate::model::multi_tenant::{MultiTenant, tenant_id};

/// Tenant 1 requires encryption in `hr/`, and a weaker mode in `shared/`.
fn with_policies(rows: &mut MemoryRows) -> MultiTenant<'_> {
    let mut driver = MultiTenant::open(rows, 1);
    for (directory, mode, secret) in [("hr/", Encryption::Tenant, 1), ("shared/", Encryption::Content, 2)] {
        driver.put(1, &format!("{directory}empty"), NewContent::Empty);
        driver.set_encryption(1, directory, Some(mode), Some(key(secret))).unwrap();
    }
    driver
}

fn move_entry(driver: &mut MultiTenant<'_>, from: &str, to: &str) {
    let request = Rename {
        from: from.to_owned(),
        to: to.to_owned(),
        replace: false,
        condition: Condition::default(),
        directory_seed: 0x9000,
        batch_size: 10,
        idempotency: None,
    };
    driver.act(1, Action::Rename(request)).unwrap();
}

fn queued(driver: &MultiTenant<'_>) -> Vec<Pending> {
    view(driver.engine, |rows| list_pending(rows, None).unwrap())
}

fn left(driver: &MultiTenant<'_>) -> Backlog {
    view(driver.engine, |rows| backlog(rows).unwrap())
}

#[test]
fn scan_does_not_end_a_later_and_stricter_arrival() {
    let mut rows = MemoryRows::new();
    let mut driver = with_policies(&mut rows);
    driver.put(1, "file", with_copy(1, 100));
    move_entry(&mut driver, "file", "shared/file");
    let scanned = queued(&driver).remove(0);
    move_entry(&mut driver, "shared/file", "hr/file");
    driver.op(Op::Conversion(ConversionStep::Encrypted(scanned)));
    let scanned = queued(&driver).remove(0);
    driver.op(Op::Conversion(ConversionStep::Encrypted(scanned)));
    assert_eq!(queued(&driver), []);
}

#[test]
fn files_that_are_deleted_while_they_wait_are_erased() {
    let mut rows = MemoryRows::new();
    let mut driver = with_policies(&mut rows);
    driver.put(1, "unrelated", with_copy(9, 900));
    driver.act(1, delete("unrelated", false)).unwrap();
    driver.sweep();
    assert_eq!(left(&driver), Backlog::default());

    driver.put(1, "d/small", with_copy(1, 100));
    driver.put_large(1, "d/large", &[2, 3]);
    move_entry(&mut driver, "d/", "hr/d/");
    driver.act(1, delete("hr/d/", true)).unwrap();
    driver.sweep();
    assert_eq!(left(&driver).awaiting_deletion, 3);
}

#[test]
fn needle_that_is_packed_during_its_replacement_is_erased() {
    let mut rows = MemoryRows::new();
    let mut driver = with_policies(&mut rows);
    driver.act(1, Action::PutStaged(staged("file", 1, 100))).unwrap();
    move_entry(&mut driver, "file", "hr/file");
    let (number, row) = view(driver.engine, |rows| oldest(rows, 0, 1, 10_000).unwrap()).remove(0);
    let NewContent::Chunk(encrypted) = sealed(1, 101, Encryption::Tenant, 1) else { panic!("not a chunk") };
    driver.op(Op::Conversion(ConversionStep::Replace { tenant: tenant_id(1), chunk: encrypted }));
    assert_eq!(left(&driver), Backlog { pending: 1, has_metadata_residue: true, ..Backlog::default() });

    let needle = Copy { id: row.copy, ..copy(7) };
    let packed = Packed { hash: row.hash, number, copy: needle, fallback_copy_id: CopyId::from_random(900) };
    driver.op(Op::Pack { packed: vec![packed] });
    assert_eq!(left(&driver).awaiting_deletion, 1);
}
