//! Tests of the change feed.
//!
//! Test content `n` has 100 + `n` bytes. `TOKEN` is the administrator's token.
//!
//! `with_copy(content, copy_id)` is a content with a newly uploaded copy. The flag of `delete` means
//! recursive.

use hay_metadata::feed::{HistoryCursor, HistoryQuery};

use super::*;
use crate::model::follower::{Follower, page};
use crate::tree::feed::history::history;
use crate::tree::feed::query::{ChangeCursor, Since};

impl World {
    /// The changes after a position, as text, and the cursor after them.
    fn changes_since(&self, since: Since, prefix: &str) -> (Vec<String>, ChangeCursor) {
        let page = page(&self.rows, &TOKEN, since, prefix, 100).unwrap();
        assert!(!page.more);
        let text = |change: &TreeChange| match change {
            TreeChange::Put { path, created: true, file, .. } => format!("new {path} {}", file.size),
            TreeChange::Put { path, file, .. } => format!("put {path} {}", file.size),
            TreeChange::DirectoryCreated { path, .. } => format!("mkdir {path}"),
            TreeChange::Removed { path, .. } => format!("removed {path}"),
            TreeChange::Renamed { from, path, .. } => format!("renamed {from} to {path}"),
            TreeChange::DirectoryUpdated { path, .. } => format!("updated {path}"),
            TreeChange::Linked { path, .. } => format!("link {path}"),
            TreeChange::Mounted { path, .. } => format!("mount {path}"),
            TreeChange::ObjectOnly { path, .. } => format!("object {path}"),
            TreeChange::Quota(crossing) => crossing.event().to_owned(),
        };
        (page.changes.iter().map(|record| text(&record.row.change)).collect(), page.next)
    }

    /// A page of at most two changes of a path, as text, and the cursor after them.
    fn history_page(&self, path: &str, after: Option<HistoryCursor>) -> (String, Option<HistoryCursor>) {
        let query = HistoryQuery { path: path.to_owned(), since_ms: 0, limit: 2, after };
        let page = history(&self.rows, Caller::from(&TOKEN), &query, 0).unwrap();
        let changes: Vec<_> =
            page.changes.iter().map(|change| format!("{} {}", change.kind.name(), change.path)).collect();
        (changes.join(", "), page.next)
    }

    fn rename_replacing(&mut self, from: &str, to: &str, batch_size: u32) -> Result<Answer, ErrorCode> {
        self.act(Action::Rename(Rename {
            from: from.to_owned(),
            to: to.to_owned(),
            replace: true,
            condition: Condition::default(),
            directory_seed: 0x5000,
            batch_size,
            idempotency: None,
        }))
    }
}

#[test]
fn changes_appear_once_in_commit_order() {
    let mut world = World::new();
    let (no_changes, start) = world.changes_since(Since::Oldest, "");
    assert_eq!(no_changes, [""; 0]);
    world.put("a/b/f", with_copy(1, 100)).unwrap();
    let repeated_put = world.command(Action::PutFile(put("a/b/f", with_copy(2, 101))));
    world.send(&repeated_put).unwrap();
    world.send(&repeated_put).unwrap();
    world.mkdir("m/", true).unwrap();
    world.mkdir("m/", true).unwrap();
    assert_eq!(world.put("a/b", NewContent::Empty), Err(ErrorCode::IsDirectory));
    world.act(report_damaged(2, 101)).unwrap();
    world.rename_replacing("a/b/f", "a/g", 10).unwrap();
    // A directory rename is one record, whatever its size, and moving its rows adds none.
    world.put("a/h", NewContent::Empty).unwrap();
    world.rename_replacing("a/", "n/x/", 1).unwrap();
    world.op(Op::MoveEntries { tenant: tenant(), entries: 1 });
    world.act(delete("n/x/h", false)).unwrap();
    world.act(delete("n/", true)).unwrap();
    let all_changes = [
        "mkdir a/",
        "mkdir a/b/",
        "new a/b/f 101",
        "put a/b/f 102",
        "mkdir m/",
        "renamed a/b/f to a/g",
        "new a/h 0",
        "mkdir n/",
        "renamed a/ to n/x/",
        "removed n/x/h",
        "removed n/",
    ];
    for since in [Since::Oldest, Since::Cursor(start)] {
        assert_eq!(world.changes_since(since, "").0, all_changes);
    }
    assert_eq!(world.changes_since(Since::Now, "").0, [""; 0]);
    // A prefix filter also matches renames and removals of ancestor directories.
    assert_eq!(world.changes_since(Since::Oldest, "m").0, ["mkdir m/"]);
    let subtree_changes =
        ["mkdir a/b/", "new a/b/f 101", "put a/b/f 102", "renamed a/b/f to a/g", "renamed a/ to n/x/"];
    assert_eq!(world.changes_since(Since::Oldest, "a/b/").0, subtree_changes);
    assert_eq!(
        world.changes_since(Since::Oldest, "n/x/").0,
        ["renamed a/ to n/x/", "removed n/x/h", "removed n/"]
    );
}

#[test]
fn each_file_of_a_removed_directory_has_an_event() {
    use ObjectOperation::{Copy, Delete, Put};

    let mut world = World::new();
    world.op(Op::ActivateVersion { version: STATE_VERSION });
    world.put("d/a", NewContent::Empty).unwrap();
    world.rename_replacing("d/a", "d/b", 10).unwrap();
    world.rename_replacing("d/", "e/", 10).unwrap();
    world.act(delete("e/", true)).unwrap();
    let records = crate::feed::records(&world.rows, tenant(), 0, 100).unwrap();
    assert!(records.iter().all(|(_, row)| matches!(row.actor, Some(Actor::Local(_)))));
    let events: Vec<_> =
        records.iter().filter_map(|(_, row)| Some((row.event?.operation, row.change.path()))).collect();
    assert_eq!(events, [(Put, "d/a"), (Copy, "d/b"), (Delete, "e/b")]);
    assert_eq!(world.changes_since(Since::Oldest, "e/").0, ["renamed d/ to e/", "removed e/"]);
    // The directory's last rename expires with its record.
    world.advance(600_000);
    assert_eq!(
        world.op(Op::ExpireChanges { kept_ms: 1, max: 100 }),
        Reply::Progress { done: 6, more: false }
    );
    check_invariants(&world.rows);
}

#[test]
fn partial_delete_records_each_removed_entry() {
    let mut world = World::new();
    let mut follower = Follower::begin(&world.rows, TOKEN);
    for file_number in 0..DELETE_BATCH_MAX + 20 {
        let command = world.command(Action::PutFile(put(
            &format!("d/{}/{file_number}", file_number % 5),
            NewContent::Empty,
        )));
        world.send(&command).unwrap();
    }
    for more in [true, false] {
        let Ok(Answer::Deleted { more: has_more, .. }) = world.act(delete("d/", true)) else { panic!() };
        assert_eq!(has_more, more);
        follower.catch_up(&world.rows, 77).unwrap();
        follower.check(&world.rows);
    }
}

#[test]
fn expired_cursor_is_refused() {
    const RETENTION_MS: u64 = 600_000;
    let mut world = World::new();
    let expire = |world: &mut World, max| world.op(Op::ExpireChanges { kept_ms: RETENTION_MS, max });
    world.put("a", NewContent::Empty).unwrap();
    let (_, early_cursor) = world.changes_since(Since::Oldest, "");
    for file_number in 0..5 {
        world.put(&format!("b{file_number}"), NewContent::Empty).unwrap();
    }
    let (_, late_cursor) = world.changes_since(Since::Oldest, "");
    assert_eq!(expire(&mut world, 10), Reply::Progress { done: 0, more: false });
    world.advance(RETENTION_MS / 2);
    world.put("c", NewContent::Empty).unwrap();
    world.advance(RETENTION_MS / 2);
    // Expiring a few records at a time loses none of the rest.
    assert_eq!(expire(&mut world, 1), Reply::Progress { done: 1, more: true });
    check_invariants(&world.rows);
    assert_eq!(
        world.changes_since(Since::Cursor(early_cursor), "").0.len(),
        6,
        "all later changes are retained"
    );
    assert_eq!(expire(&mut world, 2), Reply::Progress { done: 2, more: true });
    let expired = page(&world.rows, &TOKEN, Since::Cursor(early_cursor), "", 9);
    assert_eq!(expired, Err(ErrorCode::ChangesGone));
    assert_eq!(expire(&mut world, 100), Reply::Progress { done: 3, more: false });
    check_invariants(&world.rows);
    assert_eq!(world.changes_since(Since::Oldest, "").0, ["new c 0"]);
    assert_eq!(world.changes_since(Since::Cursor(late_cursor), "").0, ["new c 0"]);
    // An up-to-date cursor never expires.
    let (_, newest_cursor) = world.changes_since(Since::Oldest, "");
    world.advance(2 * RETENTION_MS);
    assert_eq!(expire(&mut world, 100), Reply::Progress { done: 1, more: false });
    assert_eq!(world.changes_since(Since::Cursor(newest_cursor), "").0, [""; 0]);
    world.put("d", NewContent::Empty).unwrap();
    assert_eq!(world.changes_since(Since::Cursor(newest_cursor), "").0, ["new d 0"]);
}

#[test]
fn history_follows_a_rename_past_the_scan_limit() {
    let mut world = World::new();
    world.put("old", NewContent::Empty).unwrap();
    for _ in 1..CHANGES_SCANNED_MAX {
        let command = world.command(Action::PutFile(put("other", NewContent::Empty)));
        world.send(&command).unwrap();
    }
    world.rename_replacing("old", "new", 10).unwrap();
    let (changes, next) = world.history_page("new", None);
    assert_eq!(changes, "renamed new");
    assert_eq!(world.history_page("new", next), ("created old".to_owned(), None));
    let (changes, next) = world.history_page("never", None);
    assert!(changes.is_empty() && next.is_some());
    assert_eq!(world.history_page("never", next), (String::new(), None));
}

#[test]
fn history_ends_at_the_oldest_retained_change() {
    let mut world = World::new();
    for _ in 0..2 {
        world.put("a", NewContent::Empty).unwrap();
        world.act(delete("a", false)).unwrap();
    }
    let (_, next) = world.history_page("a", None);
    world.advance(600_000);
    for remaining in ["removed a, created a", "removed a", "", ""] {
        assert_eq!(world.history_page("a", next.clone()), (remaining.to_owned(), None));
        world.op(Op::ExpireChanges { kept_ms: 1, max: 1 });
    }
    assert_eq!(world.history_page("a", None), (String::new(), None));
}

#[test]
fn cursor_is_bound_to_its_tree() {
    let mut world = World::new();
    let other_token = TokenHash([9; 32]);
    world.op(Op::Bootstrap(Bootstrap {
        tenant_name: "other".into(),
        tenant: TenantId::from_random(11),
        root: EntryId::from_random(12),
        principal: PrincipalId::from_random(13),
        token: other_token,
    }));
    world.put("a", NewContent::Empty).unwrap();
    let (_, cursor) = world.changes_since(Since::Oldest, "");
    let is_refused =
        |token: &TokenHash, cursor| page(&world.rows, token, Since::Cursor(cursor), "", 9).is_err();
    assert!(!is_refused(&TOKEN, cursor) && !is_refused(&READER, cursor));
    assert!(is_refused(&other_token, cursor), "cursor of another tenant");
    for bit in 0..128 {
        let mut changed = cursor;
        changed.0[bit / 8] ^= 1 << (bit % 8);
        assert!(is_refused(&TOKEN, changed), "bit {bit}");
    }
    assert_eq!(page(&world.rows, &TokenHash([99; 32]), Since::Now, "", 9), Err(ErrorCode::Unauthenticated));
}

/// Measures the bytes that the feed adds to a put.
#[test]
fn feed_overhead_per_put() {
    let mut world = World::new();
    let path = "photos/2026/january/img_0001.jpg";
    world.put("photos/2026/january/img_0000.jpg", with_copy(1, 100)).unwrap();
    let rows_before = dump(&world.rows);
    world.put(path, with_copy(2, 101)).unwrap();
    let (mut total_bytes, mut feed_bytes) = (0, 0);
    for (key, value) in dump(&world.rows).iter().filter(|(key, value)| rows_before.get(*key) != Some(*value))
    {
        let bytes = key.len() + value.len();
        total_bytes += bytes;
        let is_feed_row =
            [keys::Family::Feed, keys::Family::Change].iter().any(|family| key[0] == *family as u8);
        feed_bytes += if is_feed_row { bytes } else { 0 };
    }
    println!("a put writes {total_bytes} bytes of rows, {feed_bytes} of them for the change feed");
    assert!(feed_bytes > 0 && feed_bytes < total_bytes / 3, "{feed_bytes} of {total_bytes}");
}
