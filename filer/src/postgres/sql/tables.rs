//! Maps row families to tables, and keys to columns. A *family* is a kind of row, identified by the first
//! byte of its key. The tables are created by `migrations/`.
//!
//! Every table has its key columns, then `value`, which holds the row in the same encoding as on all engines.
//! Any further columns repeat parts of `value` for ad hoc SQL queries. Keys sort in SQL as they do bytewise,
//! because key columns are only UUIDs and byte strings.

use std::ops::Range;

use hay_common::ids::{CopyId, EntryId};
use hay_common::model::{CopyState, Location};
use hay_namespace::schema::keys::{self, Family, Key};
use hay_namespace::schema::values::{
    Content, ContentRefRow, CopyRow, DecodeRowError, EntryRow, Row, TenantRow, UsageRow,
};

use super::value::Value;

/// The part of a key that a column holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// The entire key, including its family byte.
    Key,
    Id,
    Hash,
    /// The remainder of the key.
    Rest,
}

impl Kind {
    /// Returns the column's length in the key, if it is fixed.
    pub fn width(self) -> Option<usize> {
        match self {
            Self::Id => Some(keys::ID_BYTES),
            Self::Hash => Some(keys::HASH_BYTES),
            Self::Key | Self::Rest => None,
        }
    }

    /// Returns the SQL type.
    pub fn sql(self) -> &'static str {
        if self == Self::Id { "uuid" } else { "bytea" }
    }
}

/// A key column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Column {
    pub name: &'static str,
    pub kind: Kind,
}

/// Derives the informational columns from a row's value and the log time of the write.
type DeriveColumns = fn(&[u8], u64) -> Result<Vec<Value>, DecodeRowError>;

/// The description of a table.
pub(crate) struct Table {
    pub name: &'static str,
    /// The one row family in the table, or `None` if it holds entire keys of several families.
    pub family: Option<Family>,
    /// The first key column. Large per-tenant tables are partitioned by it.
    pub first_key: Column,
    pub second_key: Option<Column>,
    /// Names and types of the informational columns, which are derived from the value.
    pub derived_columns: &'static [(&'static str, &'static str)],
    pub derive: DeriveColumns,
}

const fn column(name: &'static str, kind: Kind) -> Column {
    Column { name, kind }
}

pub(crate) const TENANT: Column = column("tenant_id", Kind::Id);

const fn family_table(
    name: &'static str,
    family: Family,
    first_key: Column,
    second_key: Option<Column>,
) -> Table {
    Table {
        name,
        family: Some(family),
        first_key,
        second_key,
        derived_columns: &[],
        derive: |_, _| Ok(Vec::new()),
    }
}

const fn shared_table(name: &'static str) -> Table {
    Table { family: None, ..family_table(name, Family::Format, column("key", Kind::Key), None) }
}

/// Families without a table of their own. Most commands only read here.
static METADATA: Table = shared_table("metadata");
/// Queues of deferred work. Most commands only write here. Sharing a table with the rows that they read would
/// cause false conflicts, because PostgreSQL tracks reads by index page.
static QUEUES: Table = shared_table("queues");

static DEDICATED_TABLES: [Table; 27] = [
    // Each counter has its own column. See [`super::counters`].
    family_table("counters", Family::Counters, column("key", Kind::Key), None),
    Table {
        derived_columns: &[("name", "text")],
        derive: |value, _| Ok(vec![Value::Text(TenantRow::decode(value)?.name)]),
        ..family_table("tenants", Family::Tenant, TENANT, None)
    },
    Table {
        derived_columns: &[("logical_bytes", "bigint"), ("files", "bigint")],
        derive: usage_columns,
        ..family_table("tenant_usage", Family::Usage, TENANT, None)
    },
    family_table("feeds", Family::Feed, TENANT, None),
    family_table("changes", Family::Change, TENANT, Some(column("number", Kind::Rest))),
    // `place` is the stream id and the record number.
    family_table("audit_records", Family::AuditRecord, TENANT, Some(column("place", Kind::Rest))),
    family_table("tenant_keys", Family::TenantKey, TENANT, Some(column("name", Kind::Rest))),
    Table {
        derived_columns: &[
            ("id", "uuid"),
            ("is_directory", "boolean"),
            ("size", "bigint"),
            ("content_hash", "text"),
            ("modified_ms", "bigint"),
        ],
        derive: entry_columns,
        ..family_table("files", Family::Entry, TENANT, Some(column("path", Kind::Rest)))
    },
    Table {
        derived_columns: &[("reference_count", "bigint"), ("size", "bigint"), ("copy_id", "uuid")],
        derive: reference_columns,
        ..family_table(
            "content_references",
            Family::ContentRef,
            TENANT,
            Some(column("content_hash", Kind::Hash)),
        )
    },
    Table {
        derived_columns: &[("volume", "bigint"), ("stored_bytes", "bigint"), ("state", "text")],
        derive: copy_columns,
        ..family_table(
            "content_copies",
            Family::Copy,
            column("content_hash", Kind::Hash),
            Some(column("copy_id", Kind::Id)),
        )
    },
    family_table("copy_holders", Family::Holder, column("copy_id", Kind::Id), Some(TENANT)),
    family_table("manifests", Family::Manifest, TENANT, Some(column("manifest_id", Kind::Id))),
    // `place` is the rest of the key, which identifies the manifest and a position in it.
    family_table("manifest_chunks", Family::Refs, TENANT, Some(column("place", Kind::Rest))),
    family_table("sessions", Family::Session, column("session_id", Kind::Id), None),
    Table {
        derived_columns: &[("at_ms", "bigint")],
        derive: |_, log_ms| Ok(vec![Value::number(log_ms)]),
        ..family_table(
            "answers",
            Family::Answer,
            column("session_id", Kind::Id),
            Some(column("sequence", Kind::Rest)),
        )
    },
    family_table(
        "idempotency_keys",
        Family::Idempotency,
        column("principal_id", Kind::Id),
        Some(column("key", Kind::Rest)),
    ),
    family_table("object_versions", Family::History, TENANT, Some(column("place", Kind::Rest))),
    family_table("null_versions", Family::NullVersion, TENANT, Some(column("path", Kind::Rest))),
    family_table("multipart_uploads", Family::Multipart, TENANT, Some(column("place", Kind::Rest))),
    family_table("multipart_parts", Family::MultipartPart, TENANT, Some(column("place", Kind::Rest))),
    family_table("multipart_results", Family::MultipartResult, TENANT, Some(column("place", Kind::Rest))),
    family_table("multipart_counts", Family::MultipartCount, TENANT, None),
    family_table("part_lists", Family::PartList, TENANT, Some(column("manifest_id", Kind::Id))),
    family_table("saved_states", Family::SavedState, TENANT, None),
    family_table("saved_sets", Family::SavedSet, TENANT, Some(column("place", Kind::Rest))),
    family_table("saved_entries", Family::SavedEntry, TENANT, Some(column("place", Kind::Rest))),
    family_table("directory_quotas", Family::DirectoryQuota, TENANT, Some(column("place", Kind::Rest))),
];

fn usage_columns(value: &[u8], _: u64) -> Result<Vec<Value>, DecodeRowError> {
    let row = UsageRow::decode(value)?;
    Ok(vec![Value::number(row.logical_bytes), Value::number(row.files)])
}

fn entry_columns(value: &[u8], _: u64) -> Result<Vec<Value>, DecodeRowError> {
    let EntryRow { id: EntryId(id), content, modified_ms, .. } = EntryRow::decode(value)?;
    Ok(vec![
        Value::Id(id),
        Value::Bool(content == Content::Directory),
        Value::number(content.size()),
        content.hash().map_or(Value::Null, |hash| Value::Text(hash.to_string())),
        Value::number(modified_ms),
    ])
}

fn reference_columns(value: &[u8], _: u64) -> Result<Vec<Value>, DecodeRowError> {
    let ContentRefRow { references, size, copy: CopyId(copy), .. } = ContentRefRow::decode(value)?;
    Ok(vec![Value::number(references), Value::Number(size.into()), Value::Id(copy)])
}

fn copy_columns(value: &[u8], _: u64) -> Result<Vec<Value>, DecodeRowError> {
    let CopyRow { copy, .. } = CopyRow::decode(value)?;
    let volume = match copy.location {
        Location::Volume { volume, .. } => Value::Number(volume.0.into()),
        Location::Staged { .. } | Location::Offsite(_) => Value::Null,
    };
    let state = match copy.state {
        CopyState::Live => "live",
        // The released column value for a copy that awaits deletion.
        CopyState::PendingDeletion => "condemned",
        CopyState::Damaged | CopyState::Unreadable | CopyState::Abandoned => "damaged",
    };
    Ok(vec![volume, Value::Number(copy.stored_bytes.into()), Value::Text(state.to_owned())])
}

/// Returns the names of all tables that hold rows.
pub(crate) fn names() -> impl Iterator<Item = &'static str> {
    DEDICATED_TABLES.iter().chain([&METADATA, &QUEUES]).map(|table| table.name)
}

/// Returns the table for a row family. Families without a table of their own use one of the two shared
/// tables.
pub(crate) fn table_of(family: u8) -> &'static Table {
    let dedicated =
        DEDICATED_TABLES.iter().find(|table| table.family.is_some_and(|dedicated| dedicated as u8 == family));
    let is_queue = matches!(family, 0x26..=0x2f | 0x31 | 0x34 | 0x42 | 0x52 | 0x71 | 0x74..=0x76 | 0x81 | 0x83 | 0x98 | 0xa9 | 0xab | 0xb4 | 0xba | 0xc5);
    dedicated.unwrap_or(if is_queue { &QUEUES } else { &METADATA })
}

/// Splits a key range into one subrange per table, in key order.
pub(crate) fn split_by_table(range: &Range<Key>) -> Vec<(&'static Table, Range<Key>)> {
    let mut subranges: Vec<(&'static Table, Range<Key>)> = Vec::new();
    let (Some(first), Some(last)) = (range.start.first(), range.end.first()) else { return subranges };
    for family in *first..=*last {
        let start = range.start.clone().max(vec![family]);
        let next = family.checked_add(1).map(|next| vec![next]);
        let end = next.map_or(range.end.clone(), |next| next.min(range.end.clone()));
        if start >= end {
            continue;
        }
        let table = table_of(family);
        match subranges.last_mut() {
            Some((previous, subrange)) if table.family.is_none() && previous.name == table.name => {
                subrange.end = end
            }
            _ => subranges.push((table, start..end)),
        }
    }
    subranges
}
