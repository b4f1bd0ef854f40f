//! Tests of the lifecycle scan and its command.

use std::cell::Cell;

use hay_metadata::undo::{Existing, Source};

use super::objects::CountingRows;
use super::*;
use crate::command::{Expired, Expiry};
use crate::model::undo_suite::{TRASH_ON, restore};
use crate::s3::lifecycle::{Cursor, Surveys, scan};

const DAY_MS: u64 = 1_000;

fn rule(prefix: &str, days: u32) -> LifecycleRule {
    LifecycleRule {
        id: format!("{prefix}{days}"),
        is_enabled: true,
        filter: LifecycleFilter { prefix: prefix.to_owned(), ..LifecycleFilter::default() },
        expiration: Some(Expiration::Days(days)),
        ..LifecycleRule::default()
    }
}

impl S3World {
    /// Returns the commands of one pass, without applying them.
    fn lifecycle_pass(&self) -> Vec<Expiry> {
        self.lifecycle_pass_after(&mut Surveys::default()).0
    }

    /// Also returns the number of rows read.
    fn lifecycle_pass_after(&self, surveys: &mut Surveys) -> (Vec<Expiry>, usize) {
        let (mut cursor, mut commands) = (Some(Cursor::default()), Vec::new());
        let rows = CountingRows(&self.world.rows, Cell::new(0));
        while let Some(at) = cursor {
            let seed = self.seed() + ((commands.len() as u128 + 1) << 100);
            let step = scan(&rows, &at, surveys, DAY_MS, seed).unwrap();
            surveys.record(step.finding);
            commands.extend(step.expiry);
            cursor = step.next;
        }
        surveys.finish_pass();
        (commands, rows.1.get())
    }

    /// Applies commands, and returns the number of items that they removed.
    fn expire(&mut self, commands: Vec<Expiry>) -> u64 {
        let apply = |command| match self.world.op(Op::Lifecycle(command)) {
            Reply::Progress { done, more: false } => done,
            other => panic!("{other:?}"),
        };
        let removed = commands.into_iter().map(apply).sum();
        check_invariants(&self.world.rows);
        removed
    }
}

#[test]
fn command_rechecks_the_rule_and_the_version() {
    let mut s3 = S3World::new();
    for key in ["expired", "replaced", "spared"] {
        s3.put(key, NewContent::Empty).unwrap();
    }
    s3.set(Setting::Lifecycle(vec![rule("", 1)])).unwrap();
    assert_eq!(s3.lifecycle_pass(), []);
    s3.world.advance(2 * DAY_MS);
    let commands = s3.lifecycle_pass();
    assert_eq!(commands[0].items.len(), 3);
    s3.put("replaced", NewContent::Empty).unwrap();
    s3.set(Setting::Lifecycle(vec![rule("e", 1), rule("r", 1)])).unwrap();
    assert_eq!([s3.expire(commands.clone()), s3.expire(commands)], [1, 0]);
    assert_eq!(s3.world.list("bucket/", true, 9, "").0, ["bucket/replaced", "bucket/spared"]);
    assert_eq!(s3.lifecycle_pass(), []);
}

#[test]
fn noncurrent_age_starts_at_replacement_and_the_command_rechecks_the_lock() {
    let mut s3 = S3World::new();
    s3.set(Setting::Versioning(Versioning::Enabled)).unwrap();
    s3.set(Setting::Lock(Some(LockSettings::default()))).unwrap();
    let noncurrent = Some(NoncurrentExpiration { days: 1, newer_versions: None });
    s3.set(Setting::Lifecycle(vec![LifecycleRule { expiration: None, noncurrent, ..rule("", 1) }])).unwrap();
    let version = s3.put("a", NewContent::Empty).unwrap().version;
    s3.world.advance(9 * DAY_MS);
    s3.put("a", NewContent::Empty).unwrap();
    assert_eq!(s3.lifecycle_pass(), []);
    s3.world.advance(2 * DAY_MS);
    let commands = s3.lifecycle_pass();
    let hold =
        |is_on| S3Write::UpdateObject(ObjectRef { key: "a".into(), version }, ObjectUpdate::LegalHold(is_on));
    s3.write(hold(true)).unwrap();
    assert_eq!((s3.expire(commands.clone()), s3.lifecycle_pass()), (0, vec![]));
    s3.write(hold(false)).unwrap();
    assert_eq!(s3.expire(commands), 1);
}

#[test]
fn pass_is_split_into_batches_and_spares_native_directories() {
    let mut s3 = S3World::new();
    s3.world.mkdir("bucket/native/", false).unwrap();
    for n in 0..=LIFECYCLE_BATCH_MAX {
        s3.put(&format!("old/{n}"), NewContent::Empty).unwrap();
    }
    s3.set(Setting::Lifecycle(vec![rule("old/1", 1), rule("", 1)])).unwrap();
    s3.world.advance(2 * DAY_MS);
    let commands = s3.lifecycle_pass();
    assert_eq!(
        commands.iter().map(|command| command.items.len()).collect::<Vec<_>>(),
        [LIFECYCLE_BATCH_MAX, 1]
    );
    assert_eq!(commands[1].items, [Expired::Current("old/99".into())]);
    s3.expire(commands);
    assert_eq!(s3.world.list("bucket/", true, 9, "").0, ["bucket/native/"]);
}

#[test]
fn expiry_is_the_earliest_rule_rounded_up_to_midnight() {
    let day_ms = crate::s3::lifecycle::DAY.as_millis() as u64;
    let file =
        EntryRow { content: Content::Empty, ..EntryRow::directory(EntryId::from_random(1), day_ms + 1) };
    let rules = [rule("", 9), rule("a", 3), rule("b", 1), LifecycleRule { is_enabled: false, ..rule("", 1) }];
    assert_eq!(
        crate::s3::lifecycle::expiry_of(&rules, "a", &file, file.modified_ms),
        Some((5 * day_ms, "a3".to_owned()))
    );
}

#[test]
fn expired_object_is_restored_from_the_trash_with_a_new_age() {
    let mut s3 = S3World::new();
    s3.undo(TRASH_ON);
    s3.put("k", with_copy(1, 100)).unwrap();
    s3.set(Setting::Lifecycle(vec![rule("", 1)])).unwrap();
    s3.world.advance(2 * DAY_MS);
    s3.expire(s3.lifecycle_pass());
    assert_eq!(s3.trash_sizes(), [101]);
    s3.undo(restore(Source::Trash(1), None, Existing::Refuse));
    assert_eq!(s3.lifecycle_pass(), []);
}

#[test]
fn a_bucket_is_scanned_only_when_something_can_be_due() {
    const DAYS: u32 = 20;
    const OBJECTS: usize = 40;
    let (mut s3, mut surveys) = (S3World::new(), Surveys::default());
    for n in 0..OBJECTS {
        s3.put(&format!("k{n}"), NewContent::Empty).unwrap();
    }
    s3.set(Setting::Lifecycle(vec![rule("", DAYS)])).unwrap();
    let mut pass = |s3: &S3World| {
        let (commands, rows) = s3.lifecycle_pass_after(&mut surveys);
        (commands.iter().map(|command| command.items.len()).sum::<usize>(), rows >= OBJECTS)
    };
    assert_eq!([pass(&s3), pass(&s3)], [(0, true), (0, false)]);
    s3.world.advance(3 * DAY_MS);
    assert_eq!(pass(&s3), (0, false));
    s3.put("new", NewContent::Empty).unwrap();
    assert_eq!([pass(&s3), pass(&s3)], [(0, true), (0, false)]);
    s3.set(Setting::Lifecycle(vec![rule("", DAYS), rule("k39", 1)])).unwrap();
    assert_eq!([pass(&s3), pass(&s3)], [(1, true); 2]);
    s3.set(Setting::Lifecycle(vec![rule("", DAYS)])).unwrap();
    assert_eq!([pass(&s3), pass(&s3)], [(0, true), (0, false)]);
    s3.world.advance(u64::from(DAYS - 2) * DAY_MS);
    assert_eq!(pass(&s3), (OBJECTS, true));
}

#[test]
fn versions_expire_oldest_first_across_steps() {
    let mut s3 = S3World::new();
    s3.set(Setting::Versioning(Versioning::Enabled)).unwrap();
    let noncurrent = Some(NoncurrentExpiration { days: 1, newer_versions: None });
    let rules = ["a", "b"].map(|prefix| LifecycleRule { expiration: None, noncurrent, ..rule(prefix, 1) });
    s3.set(Setting::Lifecycle(rules.to_vec())).unwrap();
    for key in ["a", "b"].repeat(56) {
        s3.put(key, NewContent::Empty).unwrap();
    }
    s3.world.advance(3 * DAY_MS);
    let commands = s3.lifecycle_pass();
    let items: Vec<&Expired> = commands.iter().flat_map(|command| &command.items).collect();
    assert!(items.windows(2).all(|pair| match pair {
        [Expired::History(key, number), Expired::History(next_key, next)] => key != next_key || number < next,
        _ => false,
    }));
    assert_eq!(s3.expire(commands), 110);
}
