//! Which rows stand in which table, and how a key is told by columns. The tables themselves are made by `migrations/`.
//!
//! Every table has the columns of its key, then `value`: the row as all engines hold it. What else stands there is in `value`, too,
//! and is for those who ask in SQL. Keys sort in SQL as they do as bytes: ids and byte strings are compared so, and nothing else is
//! part of a key.

use std::ops::Range;

use hay_common::ids::{CopyId, EntryId};
use hay_common::model::{CopyState, Location};
use hay_namespace::schema::keys::{self, Family, Key};
use hay_namespace::schema::values::{
    Content, CopyRow, DecodeRowError, EntryRow, OwnRow, Row, TenantRow, UsageRow,
};

use super::value::Value;

/// What a column of a key holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// The whole key, with the byte of its family.
    Key,
    /// An id.
    Id,
    /// A hash.
    Hash,
    /// All that is left of the key.
    Rest,
}

impl Kind {
    /// Its bytes in a key, where they are always as many.
    pub fn width(self) -> Option<usize> {
        match self {
            Self::Id => Some(keys::ID_BYTES),
            Self::Hash => Some(keys::HASH_BYTES),
            Self::Key | Self::Rest => None,
        }
    }

    /// Its type.
    pub fn sql(self) -> &'static str {
        if self == Self::Id { "uuid" } else { "bytea" }
    }
}

/// A column of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Column {
    pub name: &'static str,
    pub kind: Kind,
}

/// What is told of a value: from the value, and the log time at which it is written.
type Tell = fn(&[u8], u64) -> Result<Vec<Value>, DecodeRowError>;

/// A table of rows.
pub(super) struct Table {
    pub name: &'static str,
    /// The one family that it holds; `None` where whole keys of any stand.
    pub family: Option<Family>,
    /// The front of the key. Where there is a tenant's, the table is partitioned by it.
    pub front: Column,
    pub rest: Option<Column>,
    /// Columns that say what is in the value: name and type.
    pub told: &'static [(&'static str, &'static str)],
    pub tell: Tell,
}

const fn column(name: &'static str, kind: Kind) -> Column {
    Column { name, kind }
}

const TENANT: Column = column("tenant_id", Kind::Id);

const fn plain(name: &'static str, family: Family, front: Column, rest: Option<Column>) -> Table {
    Table { name, family: Some(family), front, rest, told: &[], tell: |_, _| Ok(Vec::new()) }
}

const fn of_whole_keys(name: &'static str) -> Table {
    Table { family: None, ..plain(name, Family::Format, column("key", Kind::Key), None) }
}

/// What has no table of its own. Most commands read here and write nothing.
static METADATA: Table = of_whole_keys("metadata");
/// What waits for its time. Most commands write here and read nothing. In one table with what they read they would conflict: the
/// database takes what stands side by side in an index for one.
static QUEUES: Table = of_whole_keys("queues");

static OWN_TABLES: [Table; 16] = [
    // In columns of their own: see [`super::counters`].
    plain("counters", Family::Counters, column("key", Kind::Key), None),
    Table {
        told: &[("name", "text")],
        tell: |value, _| Ok(vec![Value::Text(TenantRow::decode(value)?.name)]),
        ..plain("tenants", Family::Tenant, TENANT, None)
    },
    Table {
        told: &[("logical_bytes", "bigint"), ("files", "bigint")],
        tell: tell_usage,
        ..plain("tenant_usage", Family::Usage, TENANT, None)
    },
    plain("feeds", Family::Feed, TENANT, None),
    plain("changes", Family::Change, TENANT, Some(column("number", Kind::Rest))),
    plain("audit_records", Family::AuditRecord, TENANT, Some(column("place", Kind::Rest))),
    plain("tenant_keys", Family::TenantKey, TENANT, Some(column("name", Kind::Rest))),
    Table {
        told: &[
            ("id", "uuid"),
            ("is_directory", "boolean"),
            ("size", "bigint"),
            ("content_hash", "text"),
            ("modified_ms", "bigint"),
        ],
        tell: tell_entry,
        ..plain("files", Family::Entry, TENANT, Some(column("path", Kind::Rest)))
    },
    Table {
        told: &[("reference_count", "bigint"), ("size", "bigint"), ("copy_id", "uuid")],
        tell: tell_own,
        ..plain("content_references", Family::Own, TENANT, Some(column("content_hash", Kind::Hash)))
    },
    Table {
        told: &[("volume", "bigint"), ("stored_bytes", "bigint"), ("state", "text")],
        tell: tell_copy,
        ..plain(
            "content_copies",
            Family::Copy,
            column("content_hash", Kind::Hash),
            Some(column("copy_id", Kind::Id)),
        )
    },
    plain("copy_holders", Family::Holder, column("copy_id", Kind::Id), Some(TENANT)),
    plain("manifests", Family::Manifest, TENANT, Some(column("manifest_id", Kind::Id))),
    plain("manifest_chunks", Family::Refs, TENANT, Some(column("place", Kind::Rest))),
    plain("sessions", Family::Session, column("session_id", Kind::Id), None),
    Table {
        told: &[("at_ms", "bigint")],
        tell: |_, log_ms| Ok(vec![Value::number(log_ms)]),
        ..plain(
            "answers",
            Family::Answer,
            column("session_id", Kind::Id),
            Some(column("sequence", Kind::Rest)),
        )
    },
    plain(
        "idempotency_keys",
        Family::Idempotency,
        column("principal_id", Kind::Id),
        Some(column("key", Kind::Rest)),
    ),
];

fn tell_usage(value: &[u8], _: u64) -> Result<Vec<Value>, DecodeRowError> {
    let row = UsageRow::decode(value)?;
    Ok(vec![Value::number(row.logical_bytes), Value::number(row.files)])
}

fn tell_entry(value: &[u8], _: u64) -> Result<Vec<Value>, DecodeRowError> {
    let EntryRow { id: EntryId(id), content, modified_ms, .. } = EntryRow::decode(value)?;
    Ok(vec![
        Value::Id(id),
        Value::Flag(content == Content::Directory),
        Value::number(content.size()),
        content.hash().map_or(Value::Nothing, |hash| Value::Text(hash.to_string())),
        Value::number(modified_ms),
    ])
}

fn tell_own(value: &[u8], _: u64) -> Result<Vec<Value>, DecodeRowError> {
    let OwnRow { references, size, copy: CopyId(copy), .. } = OwnRow::decode(value)?;
    Ok(vec![Value::number(references), Value::Number(size.into()), Value::Id(copy)])
}

fn tell_copy(value: &[u8], _: u64) -> Result<Vec<Value>, DecodeRowError> {
    let CopyRow { copy, .. } = CopyRow::decode(value)?;
    let volume = match copy.location {
        Location::Volume { volume, .. } => Value::Number(volume.0.into()),
        Location::Staged { .. } => Value::Nothing,
    };
    let state = match copy.state {
        CopyState::Live => "live",
        CopyState::Condemned => "condemned",
        CopyState::Damaged => "damaged",
    };
    Ok(vec![volume, Value::Number(copy.stored_bytes.into()), Value::Text(state.to_owned())])
}

/// The names of all tables that hold rows.
pub(super) fn names() -> impl Iterator<Item = &'static str> {
    OWN_TABLES.iter().chain([&METADATA, &QUEUES]).map(|table| table.name)
}

/// Where the rows of a family stand. Those of families that have no table of their own have a place, too.
pub(super) fn table_of(family: u8) -> &'static Table {
    let own = OWN_TABLES.iter().find(|table| table.family.is_some_and(|own| own as u8 == family));
    let waits = matches!(family, 0x26..=0x2f | 0x31 | 0x34 | 0x42 | 0x52 | 0x71 | 0x74..=0x76 | 0x81 | 0x83);
    own.unwrap_or(if waits { &QUEUES } else { &METADATA })
}

/// A range of keys, one table after the other.
pub(super) fn pieces(range: &Range<Key>) -> Vec<(&'static Table, Range<Key>)> {
    let mut pieces: Vec<(&'static Table, Range<Key>)> = Vec::new();
    let (Some(first), Some(last)) = (range.start.first(), range.end.first()) else { return pieces };
    for family in *first..=*last {
        let start = range.start.clone().max(vec![family]);
        let next = family.checked_add(1).map(|next| vec![next]);
        let end = next.map_or(range.end.clone(), |next| next.min(range.end.clone()));
        if start >= end {
            continue;
        }
        let table = table_of(family);
        match pieces.last_mut() {
            Some((before, piece)) if table.family.is_none() && before.name == table.name => piece.end = end,
            _ => pieces.push((table, start..end)),
        }
    }
    pieces
}
