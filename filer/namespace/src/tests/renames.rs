//! Tests of renames: valid targets, and atomicity.
//!
//! Test content `n` has 100 + `n` bytes. `TOKEN` is the administrator's token.
//!
//! `with_copy(content, copy_id)` is a content with a newly uploaded copy. The flag of `delete` means
//! recursive.

use super::*;
use crate::rows::{Order, RenameOverlay, Rows, Walk};
use crate::tree::pending_renames::{next_pending_tenant, pending};

fn rename(from: &str, to: &str) -> Rename {
    Rename {
        from: from.to_owned(),
        to: to.to_owned(),
        replace: false,
        condition: Condition::default(),
        directory_seed: 0x5000,
        batch_size: 1_000,
        idempotency: None,
    }
}

/// Like [`rename`], for a directory that is too large for one commit.
fn large_rename(from: &str, to: &str) -> Rename {
    Rename { batch_size: 2, ..rename(from, to) }
}

impl World {
    /// Applies a rename, and returns whether it replaced an existing entry.
    fn try_rename(&mut self, request: Rename) -> Result<bool, ErrorCode> {
        let rows_before = self.rows.clone();
        match self.act(Action::Rename(request)) {
            Ok(Answer::Renamed { replaced, .. }) => Ok(replaced),
            Ok(other) => panic!("{other:?}"),
            Err(code) => {
                assert_eq!(self.rows, rows_before, "a refused rename changed rows");
                Err(code)
            }
        }
    }

    fn put_all(&mut self, paths: &[&str]) {
        for (content, path) in paths.iter().enumerate() {
            self.put(path, with_copy(content as u64, content as u128 + 1)).unwrap();
        }
    }

    fn all_paths(&self) -> Vec<String> {
        self.list("", true, 0, "").0
    }

    /// Advances the pending renames. Returns the number of moved entries, and whether more remain.
    fn move_entries(&mut self, entries: u32) -> (u64, bool) {
        let reply = self.op(Op::MoveEntries { tenant: tenant(), entries });
        check_invariants(&self.rows);
        let Reply::Progress { done, more } = reply else { panic!("{reply:?}") };
        (done, more)
    }

    fn entry_id(&self, path: &str) -> EntryId {
        query::resolve(&self.rows, &TOKEN, path, ChunkRange::default()).unwrap().0.id
    }
}

#[test]
fn rename_validates_source_and_target() {
    let mut world = World::new();
    world.put_all(&["f", "g", "d/x", "d/e/y", "full/z"]);
    world.mkdir("empty/", false).unwrap();
    for (from, to, replace, expected) in [
        ("f", "f", true, ErrorCode::InvalidArgument),
        ("d/", "d/", true, ErrorCode::InvalidArgument),
        ("d/", "d/e/new/", true, ErrorCode::InvalidArgument),
        ("d/", "d/d/", false, ErrorCode::InvalidArgument),
        ("f", "new/", false, ErrorCode::InvalidArgument),
        ("d/", "new", false, ErrorCode::InvalidArgument),
        ("d", "new", false, ErrorCode::IsDirectory),
        ("f/", "new/", false, ErrorCode::NotDirectory),
        ("", "new/", false, ErrorCode::InvalidPath),
        ("d/", "", true, ErrorCode::InvalidPath),
        ("f", "a/../b", false, ErrorCode::InvalidPath),
        ("nothing", "new", false, ErrorCode::NotFound),
        ("nothing/", "new/", false, ErrorCode::NotFound),
        ("f", "g", false, ErrorCode::AlreadyExists),
        ("f", "d", true, ErrorCode::IsDirectory),
        ("d/", "f/", true, ErrorCode::NotDirectory),
        ("d/", "f/below/", true, ErrorCode::NotDirectory),
        ("f", "f/below", true, ErrorCode::NotDirectory),
        ("d/", "full/", true, ErrorCode::DirectoryNotEmpty),
        ("d/e/", "d/", true, ErrorCode::DirectoryNotEmpty),
        ("d/", "empty/", false, ErrorCode::AlreadyExists),
    ] {
        for request in [rename(from, to), large_rename(from, to)] {
            let refused = world.try_rename(Rename { replace, ..request });
            assert_eq!(refused, Err(expected), "{from:?} to {to:?}");
        }
    }
    let ids = [world.entry_id("f"), world.entry_id("d/"), world.entry_id("d/e/y")];
    assert_eq!(world.try_rename(Rename { replace: true, ..rename("f", "g") }), Ok(true));
    assert_eq!(world.try_rename(Rename { replace: true, ..rename("d/", "empty/") }), Ok(true));
    assert_eq!(world.try_rename(rename("empty/", "far/off/d/")), Ok(false));
    assert_eq!(
        [world.entry_id("g"), world.entry_id("far/off/d/"), world.entry_id("far/off/d/e/y")],
        ids,
        "ids are unchanged"
    );
    let expected_paths = [
        "far/",
        "far/off/",
        "far/off/d/",
        "far/off/d/e/",
        "far/off/d/e/y",
        "far/off/d/x",
        "full/",
        "full/z",
        "g",
    ];
    assert_eq!(world.all_paths(), expected_paths);
    // The replaced file's references were dropped.
    assert_eq!(world.counters().references, 4);
}

#[test]
fn rename_checks_source_condition_and_applies_once() {
    let mut world = World::new();
    world.put_all(&["f"]);
    let if_hash_matches = |hash| Condition { if_match: vec![hash], ..Condition::default() };
    let wrong = Rename { condition: if_hash_matches(chunk(7).hash), ..rename("f", "g") };
    assert_eq!(world.try_rename(wrong), Err(ErrorCode::PreconditionFailed));
    let right = Rename { condition: if_hash_matches(chunk(0).hash), ..rename("f", "g") };
    let command = world.command(Action::Rename(right));
    let first_answer = world.send(&command);
    assert!(first_answer.is_ok());
    world.put_all(&["f"]);
    assert_eq!(world.send(&command), first_answer);
    assert_eq!(world.all_paths(), ["f", "g"]);
}

#[test]
fn large_rename_is_visible_before_rows_move() {
    let mut world = World::new();
    world.put_all(
        &["a/1", "a/3/x", "a/5", "a/7", "a", "b0", "a-"].map(|path| if path == "a" { "aa" } else { path }),
    );
    let id = world.entry_id("a/3/x");
    assert_eq!(world.try_rename(large_rename("a/", "b/")), Ok(false));
    let expected_paths = ["a-", "aa", "b/", "b/1", "b/3/", "b/3/x", "b/5", "b/7", "b0"];
    for step in 0.. {
        assert_eq!(world.all_paths(), expected_paths, "after {step} steps");
        assert_eq!(world.entry_id("b/3/x"), id);
        for old_path in ["a/", "a/1", "a/7"] {
            assert_eq!(
                world.resolve(old_path, ChunkRange::default()),
                Err(ErrorCode::NotFound),
                "{old_path}"
            );
        }
        assert_eq!(world.list("", false, 0, "").0, ["a-", "aa", "b/", "b0"]);
        assert_eq!(world.list("b/", false, 2, "1"), (vec!["b/3/".to_owned(), "b/5".to_owned()], true));
        if pending(&world.rows, tenant()).unwrap().moves.is_empty() {
            assert!(step > 3, "it took several steps");
            break;
        }
        world.move_entries(1);
    }
    assert_eq!(world.move_entries(1), (0, false));
}

#[test]
fn directory_is_usable_during_pending_rename() {
    let mut world = World::new();
    world.put_all(&["a/1", "a/3", "a/5", "a/7"]);
    world.try_rename(large_rename("a/", "b/")).unwrap();
    world.move_entries(3);
    // Change paths on both sides of the rename's cursor.
    world.put_all(&["b/0", "b/4", "b/7", "b/new/x"]);
    world.act(delete("b/1", false)).unwrap();
    world.act(delete("b/5", false)).unwrap();
    world.try_rename(rename("b/7", "b/2")).unwrap();
    world.try_rename(rename("b/new/", "b/1/")).unwrap();
    let expected_paths = ["b/", "b/0", "b/1/", "b/1/x", "b/2", "b/3", "b/4"];
    assert_eq!(world.all_paths(), expected_paths);

    // Requests for the old name, and overlapping renames, must wait.
    assert_eq!(world.put("a/1", NewContent::Empty), Err(ErrorCode::Overloaded));
    assert_eq!(world.mkdir("a/", true), Err(ErrorCode::Overloaded));
    assert_eq!(world.try_rename(rename("b/2", "a/2")), Err(ErrorCode::Overloaded));
    assert_eq!(world.try_rename(large_rename("b/", "c/")), Err(ErrorCode::Overloaded));
    world.put("a", NewContent::Empty).unwrap();

    while world.move_entries(2).1 {}
    assert_eq!(world.all_paths(), [&["a"], &expected_paths[..]].concat());
    world.act(delete("a", false)).unwrap();
    world.put("a/1", NewContent::Empty).unwrap();
    world.act(delete("b/", true)).unwrap();
    assert_eq!(world.all_paths(), ["a/", "a/1"]);
}

#[test]
fn move_batches_are_bounded_by_bytes() {
    let mut world = World::new();
    let metadata_of_size = |bytes: usize| vec![("k".to_owned(), "v".repeat(bytes))];
    let count = RENAME_BATCH_BYTES_MAX / 8_000 + 4;
    for file_number in 0..count {
        let with_metadata = PutFile {
            user_metadata: metadata_of_size(8_000),
            ..put(&format!("a/{file_number:03}"), NewContent::Empty)
        };
        world.act(Action::PutFile(with_metadata)).unwrap();
    }
    world.try_rename(rename("a/", "b/")).unwrap();
    assert_eq!(pending(&world.rows, tenant()).unwrap().moves.len(), 1, "the remaining rows are moved later");
    assert_eq!(world.all_paths().len(), count + 1);
    let (moved_count, more) = world.move_entries(1_000);
    assert!(more && (moved_count as usize) < count, "{moved_count}");
    while world.move_entries(1_000).1 {}
    assert_eq!(world.all_paths().len(), count + 1);
    world.try_rename(rename("b/000", "c")).unwrap();
    assert!(pending(&world.rows, tenant()).unwrap().moves.is_empty());
}

#[test]
fn old_name_is_reserved_during_pending_rename() {
    let mut world = World::new();
    world.put_all(&["p/a/1", "p/a/2", "p/a/3", "x/a/1"]);
    world.try_rename(large_rename("p/a/", "q/")).unwrap();
    world.try_rename(rename("p/", "r/")).unwrap();
    assert_eq!(world.try_rename(rename("x/", "p/")), Err(ErrorCode::Overloaded));
    while world.move_entries(2).1 {}
    world.try_rename(rename("x/", "p/")).unwrap();
    assert_eq!(world.all_paths(), ["p/", "p/a/", "p/a/1", "q/", "q/1", "q/2", "q/3", "r/"]);
}

/// Otherwise one tenant's renames would all finish before the next tenant's begin.
#[test]
fn pending_renames_rotate_between_tenants() {
    let mut rows = MemoryRows::new();
    let ids = [1, 2, 3].map(TenantId::from_random);
    assert_eq!(next_pending_tenant(&rows, None).unwrap(), None);
    for id in ids {
        rows.insert(keys::pending_renames(id), PendingRenamesRow::default().encode());
    }
    let tenant_order = |rows: &MemoryRows| {
        let mut last = None;
        let mut next = || {
            last = next_pending_tenant(rows, last).unwrap();
            last.unwrap()
        };
        [next(), next(), next(), next()]
    };
    assert_eq!(tenant_order(&rows), [ids[0], ids[1], ids[2], ids[0]]);
    rows.remove(&keys::pending_renames(ids[1]));
    assert_eq!(next_pending_tenant(&rows, Some(ids[1])).unwrap(), Some(ids[2]));
    assert_eq!(tenant_order(&rows), [ids[0], ids[2], ids[0], ids[2]]);
}

#[test]
fn pending_renames_are_limited() {
    let mut world = World::new();
    for directory in 0..=PENDING_RENAMES_MAX {
        world.put(&format!("{directory}/f"), NewContent::Empty).unwrap();
        world.put(&format!("{directory}/g"), NewContent::Empty).unwrap();
    }
    for directory in 0..PENDING_RENAMES_MAX {
        world.try_rename(large_rename(&format!("{directory}/"), &format!("new-{directory}/"))).unwrap();
    }
    let rename_over_limit = || large_rename(&format!("{PENDING_RENAMES_MAX}/"), "last/");
    assert_eq!(world.try_rename(rename_over_limit()), Err(ErrorCode::Overloaded));
    while world.move_entries(1).1 {}
    world.try_rename(rename_over_limit()).unwrap();
}

#[test]
fn deletion_does_not_wait_for_pending_rename() {
    let mut world = World::new();
    world.put_all(&["a/1", "a/3", "a/5", "x/1", "x/2"]);
    world.try_rename(large_rename("a/", "b/a/")).unwrap();
    world.try_rename(large_rename("x/", "y/")).unwrap();
    world.move_entries(2);
    world.act(delete("b/", true)).unwrap();
    assert_eq!(world.all_paths(), ["y/", "y/1", "y/2"]);
    while world.move_entries(2).1 {}
    assert_eq!(world.all_paths(), ["y/", "y/1", "y/2"]);
}

#[test]
fn rename_enforces_path_limits() {
    let mut world = World::new();
    let deep = vec!["d"; PATH_DEPTH_MAX - 2].join("/");
    let long = ["s".repeat(250), "s".repeat(250), "s".repeat(250), "s".repeat(200)].join("/");
    world.put_all(&[&format!("deep/{deep}"), &format!("long/{long}"), "small/1", "small/2"]);
    let long_name = "n".repeat(80) + "/";
    for build_rename in [rename, large_rename] {
        assert_eq!(world.try_rename(build_rename("deep/", "x/y/z/")), Err(ErrorCode::InvalidPath));
        assert_eq!(world.try_rename(build_rename("long/", &long_name)), Err(ErrorCode::InvalidPath));
    }
    // Long paths elsewhere in the tenant's tree do not block a rename.
    world.try_rename(large_rename("small/", &long_name)).unwrap();
    world.try_rename(large_rename("deep/", "x/deep/")).unwrap();
}

/// Every scan through the pending-rename overlay equals the same scan over fully moved rows.
#[test]
fn overlay_scans_match_moved_rows() {
    let mut world = World::new();
    let paths = ["a/", "a/1", "a/2/x", "a/4", "aa", "b", "c/1", "c/3", "c/5", "d/1", "e"];
    world.put_all(&paths.into_iter().filter(|entry_path| !entry_path.ends_with('/')).collect::<Vec<_>>());
    world.try_rename(large_rename("c/", "0/")).unwrap();
    world.try_rename(large_rename("a/", "bb/")).unwrap();
    loop {
        let overlay = RenameOverlay::load(&world.rows, tenant()).unwrap();
        let Some(overlay) = overlay else { break };
        let names: Vec<Vec<u8>> = world
            .all_paths()
            .into_iter()
            .chain([String::new()])
            .map(|entry_path| keys::entry(tenant(), entry_path.as_bytes()))
            .collect();
        let rows: MemoryRows = names.iter().map(|name| (name.clone(), Vec::new())).collect();
        let bounds: Vec<&str> =
            ["", "0", "0/3", "a", "a/2", "b", "bb/", "bb/2", "bb/3", "c/", "c/4", "d/", "z"].into();
        for (from, to, seek) in bounds
            .iter()
            .flat_map(|start| bounds.iter().map(move |end| (start, end)))
            .flat_map(|(start, end)| bounds.iter().map(move |seek_target| (*start, *end, *seek_target)))
        {
            let key = |path: &str| keys::entry(tenant(), path.as_bytes());
            for order in [Order::Forward, Order::Reverse] {
                let walk = |inspect: &dyn Fn(&mut crate::rows::Visit<'_>)| {
                    let mut seen = Vec::new();
                    inspect(&mut |name, _| {
                        seen.push(name.to_vec());
                        let ahead =
                            if order == Order::Forward { *key(seek) > *name } else { *key(seek) < *name };
                        Ok(if seen.len() == 2 && ahead { Walk::Seek(key(seek)) } else { Walk::Continue })
                    });
                    seen
                };
                let range = key(from)..key(to);
                let expected = walk(&|visit| rows.walk(&range, order, visit).unwrap());
                let seen = walk(&|visit| overlay.walk(&world.rows, &range, order, visit).unwrap());
                assert_eq!(seen, expected, "{from:?}..{to:?} {order:?}, then {seek:?}");
            }
        }
        world.move_entries(1);
    }
}

/// Between two steps of the delete, the directory is renamed and another takes its old name.
#[test]
fn recursive_delete_stays_with_original_directory() {
    let mut world = World::new();
    world.op(Op::ActivateVersion { version: STATE_VERSION });
    for file_number in 0..DELETE_BATCH_MAX + 20 {
        let command = world.command(Action::PutFile(put(&format!("d/{file_number}"), NewContent::Empty)));
        world.send(&command).unwrap();
    }
    let new = PutFile { directory_seed: 0x6000, ..put("new/file", NewContent::Empty) };
    world.act(Action::PutFile(new)).unwrap();
    let Action::Delete(request) = delete("d/", true) else { panic!() };
    let first_step = world.act(Action::Delete(request.clone()));
    let Ok(Answer::PartlyDeleted(directory, removed)) = first_step else { panic!("{first_step:?}") };
    assert_eq!(removed as usize, DELETE_BATCH_MAX);
    let continuation = Action::ContinueDelete(directory, request);
    let nothing_deleted = Ok(Answer::Deleted { removed: 0, more: false });
    world.try_rename(rename("d/", "keep/")).unwrap();
    assert_eq!(world.act(continuation.clone()), nothing_deleted, "the path no longer exists");
    world.try_rename(rename("new/", "d/")).unwrap();
    assert_eq!(world.act(continuation.clone()), nothing_deleted, "another directory has the path");
    assert_eq!(world.list("d/", true, 0, "").0, ["d/file"]);
    assert_eq!(world.list("keep/", true, 0, "").0.len(), 20);
    world.try_rename(rename("d/", "new/")).unwrap();
    world.try_rename(rename("keep/", "d/")).unwrap();
    assert_eq!(world.act(continuation), Ok(Answer::Deleted { removed: 21, more: false }));
    assert_eq!(world.list("", true, 0, "").0, ["new/", "new/file"]);
}
