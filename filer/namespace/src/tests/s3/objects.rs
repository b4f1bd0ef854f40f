//! Versions, locks and folders. Every command is followed by a check of all references, usage and feeds.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::Range;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::rows::{Batch, Order, Rows, RowsError, Visit};

const DAY_MS: u64 = 24 * 60 * 60 * 1000;

fn object(key: &str, version: Option<VersionId>) -> ObjectRef {
    ObjectRef { key: key.to_owned(), version }
}

fn delete_op(s3: &S3World, key: &str, version: Option<VersionId>) -> S3Write {
    let (object, condition) = (object(key, version), WriteCondition::default());
    S3Write::DeleteObject(DeleteObject { object, condition, bypass_governance: false, seed: s3.seed() })
}

pub(super) fn delete_object(
    s3: &mut S3World,
    key: &str,
    version: Option<VersionId>,
) -> Result<Written, S3Code> {
    s3.write(delete_op(s3, key, version))
}

/// Returns a version's id and its size, which is `None` for a delete marker.
fn describe(s3: &S3World, key: &str, version: Option<VersionId>) -> Option<(VersionId, Option<u64>)> {
    let chunks = ChunkRange { count: 1, ..ChunkRange::default() };
    let query =
        ObjectQuery { object: object(key, version), aspect: ObjectAspect::Data, chunks, wants_parts: false };
    match s3.read(S3Read::Object(query)) {
        Ok(ObjectLookup::Found(found)) => {
            Some((found.info.version.unwrap_or(VersionId::Null), Some(found.info.size)))
        }
        Ok(ObjectLookup::DeleteMarker { version, .. }) => Some((version, None)),
        Err(S3Code::NoSuchKey | S3Code::NoSuchVersion) => None,
        Err(other) => panic!("{other:?}"),
    }
}

/// Stores a content through S3 or the native API.
fn put_either(s3: &mut S3World, key: &str, content: u64, is_native: bool) {
    let (seed, content) = (s3.seed(), with_copy(content, s3.seed()));
    let file = put(&format!("{BUCKET}/{key}"), content);
    let file = PutFile { entry_id: EntryId::from_random(seed), directory_seed: seed + 1, ..file };
    match is_native {
        true => drop(s3.world.act(Action::PutFile(file)).unwrap()),
        false => drop(s3.put(key, file.content).unwrap()),
    }
}

#[test]
fn random_version_histories_match_model() {
    for seed in 0..6 {
        let (mut s3, mut random, mut versioning) =
            (S3World::new(), StdRng::seed_from_u64(seed), Versioning::Off);
        // The versions of each key, oldest first.
        let mut model: BTreeMap<&str, Vec<(VersionId, Option<u64>)>> = BTreeMap::new();
        for _ in 0..80 {
            let key = ["a", "d/b", "d/e/c"][random.random_range(0..3)];
            let (versions, is_native) = (model.entry(key).or_default(), random.random_bool(0.3));
            let added = match random.random_range(0..10) {
                0 => {
                    versioning = [Versioning::Enabled, Versioning::Suspended][random.random_range(0..2)];
                    s3.set(Setting::Versioning(versioning)).unwrap();
                    None
                }
                1..=4 => {
                    let content = random.random_range(0..4);
                    put_either(&mut s3, key, content, is_native);
                    Some(Some(100 + content))
                }
                5 | 6 => {
                    if is_native && versions.last().is_some_and(|(_, size)| size.is_some()) {
                        s3.world.act(delete(&format!("{BUCKET}/{key}"), false)).unwrap();
                    } else {
                        delete_object(&mut s3, key, None).unwrap();
                    }
                    versions.retain(|_| versioning != Versioning::Off);
                    (versioning != Versioning::Off).then_some(None)
                }
                _ if versions.is_empty() => None,
                _ => {
                    let (id, size) = versions.remove(random.random_range(0..versions.len()));
                    assert_eq!(
                        delete_object(&mut s3, key, Some(id)).unwrap().is_delete_marker,
                        size.is_none()
                    );
                    assert_eq!(describe(&s3, key, Some(id)), None);
                    None
                }
            };
            if let Some(size) = added {
                let (id, _) = describe(&s3, key, None).unwrap();
                assert_eq!(id == VersionId::Null, versioning != Versioning::Enabled, "seed {seed}");
                versions.retain(|(old, _)| id != VersionId::Null || *old != id);
                versions.push((id, size));
            }
            assert_eq!(describe(&s3, key, None).as_ref(), versions.last(), "seed {seed}");
            for version in versions {
                assert_eq!(describe(&s3, key, Some(version.0)), Some(*version), "seed {seed}");
            }
        }
        for (key, versions) in model {
            for (id, _) in versions {
                delete_object(&mut s3, key, Some(id)).unwrap();
            }
        }
        assert_eq!(s3.world.counters().references, 0, "seed {seed}");
    }
}

/// Counts the rows that are read.
pub(super) struct CountingRows<'r>(pub &'r MemoryRows, pub Cell<usize>);

impl Rows for CountingRows<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
        self.1.set(self.1.get() + 1);
        Rows::get(self.0, key)
    }

    fn walk(&self, range: &Range<Vec<u8>>, order: Order, visit: &mut Visit<'_>) -> Result<(), RowsError> {
        self.0.walk(range, order, &mut |key, value| {
            self.1.set(self.1.get() + 1);
            visit(key, value)
        })
    }
}

#[test]
fn cost_of_deleting_a_version_is_independent_of_the_history() {
    let rows_read = |count: usize| {
        let mut s3 = S3World::new();
        s3.put("k", with_copy(1, 1)).unwrap();
        s3.set(Setting::Versioning(Versioning::Enabled)).unwrap();
        let ids: Vec<_> = (0..count).map(|_| s3.put("k", without_copy(1)).unwrap().version).collect();
        [Some(VersionId::Null), ids[0], ids[count / 2], ids[count - 1], None].map(|version| {
            let op = Op::Client(s3.command(TOKEN, BUCKET, delete_op(&s3, "k", version)));
            let rows = CountingRows(&s3.world.rows, Cell::new(0));
            let reply = crate::apply::apply(&mut Batch::over(&rows), &Proposal { wall_ms: START_MS, op });
            assert!(matches!(reply, Ok(Reply::Client(Ok(_)))), "{reply:?}");
            rows.1.get()
        })
    };
    assert_eq!(rows_read(4), rows_read(60));
}

#[test]
fn cost_of_removing_empty_parents_is_linear_in_their_number() {
    let rows_read = |depth: usize| {
        let (mut s3, key) = (S3World::new(), "d/".repeat(depth) + "k");
        s3.put(&key, with_copy(1, 1)).unwrap();
        let op = Op::Client(s3.command(TOKEN, BUCKET, delete_op(&s3, &key, None)));
        let rows = CountingRows(&s3.world.rows, Cell::new(0));
        let reply = crate::apply::apply(&mut Batch::over(&rows), &Proposal { wall_ms: START_MS, op });
        assert!(matches!(reply, Ok(Reply::Client(Ok(_)))), "{reply:?}");
        rows.1.get()
    };
    let [shallow, medium, deep] = [40, 80, 120].map(rows_read);
    assert!(shallow < medium);
    assert_eq!(deep - medium, medium - shallow);
}

#[test]
fn retention_ends_in_log_time() {
    let mut s3 = S3World::new();
    s3.set(Setting::Versioning(Versioning::Enabled)).unwrap();
    let default = Some((RetentionMode::Compliance, RetentionPeriod::Days(1)));
    s3.set(Setting::Lock(Some(LockSettings { default }))).unwrap();
    let version = s3.put("k", with_copy(1, 1)).unwrap().version;
    s3.world.wall_ms += 2 * DAY_MS;
    assert_eq!(delete_object(&mut s3, "k", version), Err(S3Code::AccessDenied), "the wall clock jumped");
    s3.world.wall_ms = START_MS;
    let mut short = s3.new_object("short");
    short.settings.retention =
        Some(Retention { mode: RetentionMode::Compliance, until_ms: START_MS + 1_000 });
    let version = s3.write(put_object(short, without_copy(1))).unwrap().version;
    s3.world.advance(999);
    assert_eq!(delete_object(&mut s3, "short", version), Err(S3Code::AccessDenied));
    s3.world.wall_ms += 1;
    assert_eq!(delete_object(&mut s3, "short", version).unwrap().version, version);
}

#[test]
fn oversized_settings_are_refused() {
    let mut s3 = S3World::new();
    let pairs = |count: usize| (0..count).map(|n| (format!("{n:03}"), String::new())).collect();
    let headers = vec![(StoredHeader::Expires, "x".repeat(9_000))];
    for (settings, code) in [
        (ObjectSettings { tags: pairs(11), ..ObjectSettings::default() }, S3Code::InvalidTag),
        (ObjectSettings { user_metadata: pairs(65), ..ObjectSettings::default() }, S3Code::MetadataTooLarge),
        (ObjectSettings { headers, ..ObjectSettings::default() }, S3Code::MetadataTooLarge),
    ] {
        let object = NewObject { settings, ..s3.new_object("k") };
        assert_eq!(s3.write(put_object(object, NewContent::Empty)), Err(code));
    }
    assert_eq!(s3.put("folder/", with_copy(1, 1)), Err(S3Code::InvalidArgument));
}
