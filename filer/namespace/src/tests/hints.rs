//! Tests of location hints.

use std::cell::RefCell;

use hay_common::encryption::Encryption;
use hay_common::model::Codec;
use hay_permissions::Relation;

use super::*;
use crate::command::Packed;
use crate::features::query::HintUse;
use crate::features::staging::oldest;
use crate::model::encryption_suite::{key, sealed};
use crate::model::link_suite::{grant, link};
use crate::model::multi_tenant::{MultiTenant, share_of, tenant_id, token, with_error_code};
use crate::schema::hints::{FilePath, hint_scan};
use crate::schema::keys::Family;
use crate::tree::hints::{SINCE, next_scan_step};

fn hinted(engine: &dyn Engine, tenant: TenantId, path: &str) -> Option<Copy> {
    EntryRow::decode(&dump(engine)[&keys::entry(tenant, path.as_bytes())]).unwrap().hinted_copy()
}

/// Returns the copy that a read gets, and the files whose hint it reports as wrong.
fn read_reporting(
    driver: &MultiTenant<'_>,
    tenant: u8,
    path: &str,
    hints: HintUse,
) -> Result<(CopyId, Vec<FilePath>), ErrorCode> {
    let (caller, reported) = (Caller::new(token(tenant), None), RefCell::new(Vec::new()));
    let request = ChunkRange { count: 1, hints, ..ChunkRange::default() };
    let report = |file| reported.borrow_mut().push(file);
    let query::Resolution { entry, chunks, .. } = view(driver.engine, |rows| {
        with_error_code(query::resolve_reporting_hints(rows, caller, path, request, &report))
    })?;
    assert_eq!(entry.path, path);
    Ok((chunks[0].copy.id, reported.into_inner()))
}

/// Returns the copy that a read gets, and whether the read reports the file's hint as wrong.
fn read(
    driver: &MultiTenant<'_>,
    tenant: u8,
    path: &str,
    hints: HintUse,
) -> Result<(CopyId, bool), ErrorCode> {
    let (copy, reported) = read_reporting(driver, tenant, path, hints)?;
    assert!(reported.iter().all(|file| file.key() == keys::entry(tenant_id(tenant), path.as_bytes())));
    Ok((copy, !reported.is_empty()))
}

/// Returns the number of corrected hints, and checks that nothing else has changed.
fn refresh(driver: &mut MultiTenant<'_>, tenant: u8, paths: &[&str]) -> u64 {
    let before = without_hints(driver.engine);
    let paths = paths.iter().map(|path| (*path).to_owned()).collect();
    let reply = driver.op(Op::RefreshHints { tenant: tenant_id(tenant), paths, scan: None });
    assert_eq!(without_hints(driver.engine), before);
    check_invariants(driver.engine);
    let Reply::Progress { done, more: false } = reply else { panic!("{reply:?}") };
    done
}

fn without_hints(engine: &dyn Engine) -> MemoryRows {
    let mut all = dump(engine);
    for (key, mut entry) in rows_of::<EntryRow>(&all, Family::Entry) {
        entry.set_hint(None);
        all.insert(key, entry.encode());
    }
    all
}

/// Packs all staged copies, and returns their new locations.
fn pack_all(driver: &mut MultiTenant<'_>) -> Vec<Copy> {
    let staged = view(driver.engine, |rows| oldest(rows, 0, 100, 10_000).unwrap());
    let to_packed = |(number, row): (u64, StagedRow)| {
        let copy = Copy { id: row.copy, ..copy(number.into()) };
        (Packed { hash: row.hash, number, copy, fallback_copy_id: CopyId::from_random(900) }, row.file)
    };
    let packed: Vec<_> = staged.into_iter().map(to_packed).collect();
    let copies = packed.iter().map(|(packed, _)| packed.copy).collect();
    driver.op(Op::PackFiles { packed });
    check_invariants(driver.engine);
    copies
}

#[test]
fn puts_write_hints_for_copies_in_volumes() {
    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open(&mut rows, 1);
    driver.put(1, "new", with_copy(1, 100));
    driver.put(1, "deduplicated", without_copy(1));
    driver.put(1, "raced", with_copy(1, 101));
    for (path, copy_id) in [("new", 100), ("deduplicated", 100), ("raced", 101)] {
        assert_eq!(hinted(driver.engine, tenant_id(1), path), Some(copy(copy_id)), "{path}");
    }
    driver.put(1, "new", with_copy(2, 200));
    driver.put(1, "raced", NewContent::Empty);
    assert_eq!(
        ["new", "raced"].map(|path| hinted(driver.engine, tenant_id(1), path)),
        [Some(copy(200)), None]
    );
    assert!(!dump(driver.engine).contains_key(&hint_scan()), "a new store needs no scan");
}

#[test]
fn packing_hints_only_a_file_that_still_has_the_content() {
    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open(&mut rows, 1);
    let puts = [("kept", 1), ("replaced", 2), ("twin", 2), ("replaced", 3)];
    for (copy_id, (path, content)) in (100..).zip(puts) {
        driver.act(1, Action::PutStaged(staged(path, content, copy_id))).unwrap();
    }
    assert_eq!(read(&driver, 1, "kept", HintUse::Accept), Ok((copy(100).id, false)));
    let packed = pack_all(&mut driver);
    let hints = ["kept", "replaced", "twin"].map(|path| hinted(driver.engine, tenant_id(1), path));
    assert_eq!(hints, [Some(packed[0]), Some(packed[2]), None]);
    assert_eq!(read(&driver, 1, "twin", HintUse::Ignore), Ok((packed[1].id, false)));
    assert_eq!(read(&driver, 1, "twin", HintUse::Accept), Ok((packed[1].id, true)));
    assert_eq!(refresh(&mut driver, 1, &["twin", "kept", "gone", ""]), 1);
    assert_eq!(read(&driver, 1, "twin", HintUse::Accept), Ok((packed[1].id, false)));
}

#[test]
fn tenant_with_encryption_uses_no_hints() {
    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open(&mut rows, 2);
    driver.put(1, "older", with_copy(1, 100));
    // The importer keeps the staged plaintext alive until it is packed.
    driver.act(1, Action::PutStaged(staged("staged", 2, 200))).unwrap();
    driver.share(1, share_of("staged", 1)).unwrap();
    driver.import(2, 1, "staged").unwrap();
    driver.set_encryption(1, "", Some(Encryption::Tenant), Some(key(1))).unwrap();
    driver.put(1, "secret", sealed(1, 101, Encryption::Tenant, 1));
    driver.put(1, "staged", sealed(2, 201, Encryption::Tenant, 1));
    assert_eq!(pack_all(&mut driver).len(), 1);
    assert_eq!(read(&driver, 1, "secret", HintUse::Accept), Ok((copy(101).id, false)));
    assert_eq!(read(&driver, 1, "staged", HintUse::Accept), Ok((copy(201).id, false)));

    // The hint names the plaintext copy that `secret` replaced.
    assert_eq!(hinted(driver.engine, tenant_id(1), "older"), Some(copy(100)));
    for hints in [HintUse::Accept, HintUse::Stale] {
        assert_eq!(read(&driver, 1, "older", hints), Ok((copy(101).id, false)));
    }

    driver.set_encryption(1, "", None, None).unwrap();
    driver.put(1, "plain", with_copy(3, 300));
    assert_eq!(read(&driver, 1, "plain", HintUse::Accept), Ok((copy(300).id, false)));
    assert_eq!(refresh(&mut driver, 1, &["older", "secret", "staged", "plain"]), 0);
    for path in ["secret", "staged", "plain"] {
        assert_eq!(hinted(driver.engine, tenant_id(1), path), None, "{path}");
    }
}

#[test]
fn read_through_a_link_reports_the_target() {
    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open(&mut rows, 2);
    // Only the first file gets a hint from packing.
    for (copy_id, path) in [(100, "d/first"), (101, "d/twin")] {
        driver.act(1, Action::PutStaged(staged(path, 1, copy_id))).unwrap();
    }
    let packed = pack_all(&mut driver)[0].id;
    driver.act(1, grant("d/", 2, Relation::VIEWER)).unwrap();
    driver.act(2, link(1, "d/", "directory", 1)).unwrap();
    driver.act(2, link(1, "d/twin", "file", 2)).unwrap();
    let target = FilePath { tenant: tenant_id(1), path: "d/twin".to_owned() };
    for path in ["directory/twin", "file"] {
        assert_eq!(read_reporting(&driver, 2, path, HintUse::Accept), Ok((packed, vec![target.clone()])));
    }
    assert_eq!(refresh(&mut driver, 1, &[&target.path]), 1);
    for path in ["directory/twin", "file"] {
        assert_eq!(read(&driver, 2, path, HintUse::Accept), Ok((packed, false)));
    }
}

#[test]
fn only_chunks_that_are_read_in_one_part_get_a_hint() {
    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open(&mut rows, 1);
    let max = HINTED_READ_BYTES_MAX as u32;
    let cases = [
        (Codec::PLAIN, max, max, true),
        (Codec::PLAIN, max + 1, max + 1, false),
        (Codec::ZSTD, max - 50, 50, true),
        (Codec::ZSTD, max - 50, 51, false),
    ];
    for (number, (codec, size, stored_bytes, has_hint)) in (1..).zip(cases) {
        let new = Copy { codec, stored_bytes, ..copy(u128::from(number) * 100) };
        let chunk = Chunk { size, ..chunk(number) };
        driver.put(1, "file", NewContent::Chunk(ChunkRef { chunk, new_copy: Some(new) }));
        assert_eq!(hinted(driver.engine, tenant_id(1), "file"), has_hint.then_some(new), "case {number}");
        assert_eq!(read(&driver, 1, "file", HintUse::Accept), Ok((new.id, false)));
        assert_eq!(refresh(&mut driver, 1, &["file"]), 0);
    }
}

#[test]
fn import_has_its_own_hint_and_stays_revocable() {
    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open(&mut rows, 2);
    driver.put(1, "file", with_copy(1, 100));
    driver.put(2, "own", with_copy(1, 200));
    driver.share(1, share_of("file", 1)).unwrap();
    driver.import(2, 1, "file").unwrap();
    assert_eq!(read(&driver, 2, "file", HintUse::Accept), Ok((copy(200).id, true)));
    assert_eq!(refresh(&mut driver, 2, &["file"]), 1);
    assert_eq!(hinted(driver.engine, tenant_id(2), "file"), Some(copy(200)));
    driver.revoke(1, 1).unwrap();
    assert_eq!(read(&driver, 2, "file", HintUse::Accept), Err(ErrorCode::ShareWithdrawn));
}

#[test]
fn scan_adds_hints_to_older_entries() {
    let mut world = World::new();
    world.op(Op::ActivateVersion { version: SINCE - 1 });
    world.act(Action::PutStaged(staged("staged", 1, 100))).unwrap();
    world.put("d/0", with_copy(2, 200)).unwrap();
    for number in 1..=HINT_BATCH_MAX {
        let command = world.command(Action::PutFile(put(&format!("d/{number}"), without_copy(2))));
        world.send(&command).unwrap();
    }
    assert_eq!(without_hints(&world.rows), world.rows);
    assert_eq!(world.rows[&keys::staged(0)][0], 1, "the version of the staged row");
    assert_eq!(next_scan_step(&world.rows).unwrap(), None);

    world.op(Op::ActivateVersion { version: SINCE });
    let mut before = world.rows.clone();
    before.remove(&hint_scan()).unwrap();
    let mut replies = Vec::new();
    while let Some(op) = next_scan_step(&world.rows).unwrap() {
        replies.push(world.op(op));
    }
    // The first batch includes the root and `d/`.
    let first = Reply::Progress { done: HINT_BATCH_MAX as u64 - 2, more: true };
    assert_eq!(replies, [first, Reply::Progress { done: 3, more: false }]);
    assert_eq!(without_hints(&world.rows), before);
    assert_eq!(hinted(&world.rows, tenant(), "d/99"), Some(copy(200)));
    world.counters();
    world.op(Op::ActivateVersion { version: SINCE });
    assert_eq!(next_scan_step(&world.rows).unwrap(), None);
}
