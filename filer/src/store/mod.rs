//! Metadata storage in an embedded engine. The Raft log is the only write-ahead log, and is purged only below
//! a snapshot.

mod access_cache;
mod backup;
mod cached_rows;
mod convert;
mod engine;
mod entry_cache;
mod error;
mod format;
mod incoming;
mod inline_reads;
mod inspect;
mod key_filter;
mod layout;
#[cfg(test)]
pub(crate) mod lookups;
mod machine;
mod open;
mod read_cache;
mod reader;
mod row_budget;
mod shared;
mod standby;
#[cfg(test)]
pub(crate) mod tests;
mod tuple_cache;
mod verify;

pub use self::backup::{Exported, Restore, RestoreError, export, restore};
pub(crate) use self::backup::{export_rows, read_snapshot};
pub(crate) use self::convert::SummaryBuilder;
pub use self::convert::{ConvertError, Converted, RowsSummary, Step, convert};
pub use self::engine::bulk_load::SortedRows;
pub use self::engine::{EngineError, PathIndexMode};
pub(crate) use self::engine::{RowSink, RowsReader, RowsWriter, all_keys, corruption, read_rows};
pub use self::error::OpenStoreError;
pub(crate) use self::incoming::Incoming;
pub use self::inspect::{Inspection, inspect_snapshot, inspect_state};
pub(crate) use self::layout::Layout;
pub use self::layout::LayoutError;
pub use self::machine::{Machine, command_time};
pub use self::open::{check_mode, mode_of, open};
pub(crate) use self::open::{mark_in_postgres, open_local};
pub use self::reader::{Effort, Reader, to_failure};
pub use self::standby::{Detached, Standby};
pub use self::verify::{SnapshotVerifier, is_verified_at_open};
pub use hay_namespace::offsite::restore::Contents as RestoredContents;
