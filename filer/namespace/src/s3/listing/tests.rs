//! Compares listings with a reference that filters and groups all keys.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::Range;

use hay_common::ids::{EntryId, TenantId};
use hay_metadata::s3::{KeyRange, Listed, ListingReply, VersionId};
use proptest::prelude::*;

use super::entries::Lister;
use crate::limits::S3_LIST_SKIPPED_MAX;
use crate::rows::{MemoryRows, Order, Rows, RowsError, Visit};
use crate::schema::keys::{self, Key};
use crate::schema::path::escape::escape;
use crate::schema::s3::objects::{NullVersionRow, ObjectAttributes, history, null_version, version_id};
use crate::schema::values::{Attribute, Content, EntryRow, Row};

/// A key or common prefix. A version has its id, whether it is the latest, and whether it is a delete marker.
type Line = (String, Option<(VersionId, bool, bool)>);

fn tenant() -> TenantId {
    TenantId::from_random(1)
}

fn entry(content: Content) -> EntryRow {
    EntryRow { content, ..EntryRow::directory(EntryId::from_random(2), 3) }
}

/// The bucket `b`, between two neighbours.
struct Fixture {
    rows: MemoryRows,
    versions: BTreeMap<String, Vec<(VersionId, bool, bool)>>,
}

impl Fixture {
    fn new() -> Self {
        let neighbours = ["b.a", "b/", "b0"].map(|path| {
            let content = if path == "b/" { Content::Directory } else { Content::Empty };
            (keys::entry(tenant(), path.as_bytes()), entry(content).encode())
        });
        Self { rows: neighbours.into(), versions: BTreeMap::new() }
    }

    /// Adds an entry and its missing parents, which are implicit.
    fn insert(&mut self, key: &str, row: &EntryRow) {
        let key: &str = &escape(key);
        let implicit = EntryRow { attributes: vec![Attribute::Implicit], ..entry(Content::Directory) };
        let row_key = |key: &str| keys::entry(tenant(), format!("b/{key}").as_bytes());
        for (slash, _) in key.match_indices('/') {
            self.rows.entry(row_key(&key[..=slash])).or_insert_with(|| implicit.encode());
        }
        self.rows.insert(row_key(key), row.encode());
    }

    fn add_folder(&mut self, key: &str) {
        let mut marker = entry(Content::Directory);
        marker.set_object(ObjectAttributes::default());
        self.insert(key, &marker);
        self.versions.insert(key.to_owned(), vec![(VersionId::Null, true, false)]);
    }

    /// `markers` tells for each version, from the newest, whether it is a delete marker.
    fn add_object(&mut self, key: &str, markers: &[bool], null_index: usize) {
        let path = format!("b/{}", escape(key));
        for (index, delete_marker) in markers.iter().copied().enumerate() {
            let number = (markers.len() - index) as u64;
            let version = (index != null_index).then(|| version_id(number, 7));
            let row = EntryRow { version, delete_marker, ..entry(Content::Empty) };
            self.versions.entry(key.to_owned()).or_default().push((
                row.version_id(),
                index == 0,
                delete_marker,
            ));
            if index == 0 && !delete_marker {
                self.insert(key, &row);
                continue;
            }
            self.rows.insert(history(tenant(), path.as_bytes(), number), row.encode());
            if version.is_none() {
                self.rows.insert(null_version(tenant(), path.as_bytes()), NullVersionRow { number }.encode());
            }
        }
    }

    fn expected(&self, range: &KeyRange, has_versions: bool) -> Vec<Line> {
        let mut lines = Vec::new();
        for (key, versions) in self.versions.iter().filter(|(_, versions)| has_versions || !versions[0].2) {
            let Some(rest) = key.strip_prefix(&range.prefix) else { continue };
            match rest.split_once(&range.delimiter).filter(|_| !range.delimiter.is_empty()) {
                Some((head, _)) => lines.push((format!("{}{head}{}", range.prefix, range.delimiter), None)),
                None if has_versions => {
                    lines.extend(versions.iter().map(|version| (key.clone(), Some(*version))))
                }
                None => lines.push((key.clone(), None)),
            }
        }
        lines.dedup();
        lines.retain(|(key, _)| *key > range.after);
        lines
    }
}

/// Returns the lines of each page.
fn pages(rows: &dyn Rows, range: &KeyRange, has_versions: bool) -> Vec<Vec<Line>> {
    let (mut range, mut after, mut pages) = (range.clone(), None, Vec::new());
    let version = |item: &Listed| match *item {
        Listed::Version { id, is_latest, .. } => Some((id, is_latest, false)),
        Listed::DeleteMarker { id, is_latest, .. } => Some((id, is_latest, true)),
        _ => None,
    };
    while pages.len() < 1_000 {
        let mut lister = Lister::new(rows, tenant(), "b/", false);
        let page =
            if has_versions { lister.versions(&range, after) } else { lister.objects(&range) }.unwrap();
        pages.push(page.items().map(|(key, item)| (key.to_owned(), version(item))).collect());
        after = page.next_item().and_then(version).map(|(id, ..)| id);
        let Some(next) = page.next else { return pages };
        range.after = next;
    }
    panic!("the listing does not end");
}

fn keys_of(pages: &[Vec<Line>]) -> Vec<Vec<&str>> {
    pages.iter().map(|page| page.iter().map(|(key, _)| key.as_str()).collect()).collect()
}

fn range(prefix: &str, delimiter: &str) -> KeyRange {
    KeyRange { prefix: prefix.into(), delimiter: delimiter.into(), after: String::new(), limit: u32::MAX }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    #[test]
    fn pages_match_the_reference(
        objects in prop::collection::btree_map(
            "[a0é./\\-\\x01]{1,2}(/[a0.\\-]{0,2}){0,2}/?",
            (prop::collection::vec(any::<bool>(), 1..4), 0..5usize),
            0..16,
        ),
        prefix in "[a.\\-/]{0,2}|a\\x00",
        delimiter in "/|[aé.\\-/]{0,2}",
        after in "|[a0.\\-/\\x00]{0,3}",
        limit in 1..6u32,
        has_versions in any::<bool>(),
    ) {
        let mut fixture = Fixture::new();
        for (key, (markers, null_index)) in &objects {
            match key.ends_with('/') {
                true => fixture.add_folder(key),
                false => fixture.add_object(key, markers, *null_index),
            }
        }
        let range = KeyRange { prefix, delimiter, after, limit };
        let expected = fixture.expected(&range, has_versions);
        let mut expected_pages: Vec<_> = expected.chunks(limit as usize).map(<[Line]>::to_vec).collect();
        expected_pages.resize(expected_pages.len().max(1), Vec::new());
        prop_assert_eq!(pages(&fixture.rows, &range, has_versions), expected_pages);
    }
}

#[test]
fn implicit_directory_is_listed_only_if_it_is_empty() {
    let mut fixture = Fixture::new();
    for key in ["a/empty/gone", "a/full/file", "z/gone"] {
        fixture.insert(key, &entry(Content::Empty));
    }
    fixture.rows.retain(|key, _| !key.ends_with(b"gone"));
    let one_by_one = KeyRange { limit: 1, ..range("", "") };
    assert_eq!(keys_of(&pages(&fixture.rows, &one_by_one, false)), [["a/empty/"], ["a/full/file"], ["z/"]]);
}

#[test]
fn run_of_links_ends_a_page_without_losing_keys() {
    let mut fixture = Fixture::new();
    for n in 0..=S3_LIST_SKIPPED_MAX {
        fixture.insert(&format!("l-{n}"), &entry(Content::Link));
    }
    fixture.add_object("l-file", &[false], 0);
    fixture.add_object("m", &[false], 0);
    assert_eq!(keys_of(&pages(&fixture.rows, &range("", ""), true)), [vec![], vec!["l-file", "m"]]);
    assert_eq!(keys_of(&pages(&fixture.rows, &range("", "-"), false)), [["l-"], ["m"]]);
}

struct CountingRows<'r>(&'r MemoryRows, Cell<usize>);

impl Rows for CountingRows<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
        Rows::get(self.0, key)
    }

    fn walk(&self, range: &Range<Key>, order: Order, visit: &mut Visit<'_>) -> Result<(), RowsError> {
        self.0.walk(range, order, &mut |key, value| {
            self.1.set(self.1.get() + 1);
            visit(key, value)
        })
    }
}

#[test]
fn common_prefix_costs_one_row_and_a_page_is_bounded() {
    let mut fixture = Fixture::new();
    for n in 0..1_200 {
        fixture.add_object(&format!("{}--{n}", n % 3), &[false], 0);
    }
    let rows = CountingRows(&fixture.rows, Cell::new(0));
    assert_eq!(keys_of(&pages(&rows, &range("", "--"), false)), [["0--", "1--", "2--"]]);
    assert_eq!(rows.1.get(), 3);
    assert_eq!(pages(&rows, &range("", ""), false)[0].len(), ListingReply::ITEMS_MAX as usize);
}
