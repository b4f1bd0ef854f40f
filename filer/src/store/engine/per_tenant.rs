//! RocksDB with one column family per tenant. A tenant's own rows are in separate files, which are dropped at
//! once when the tenant is deleted.
//!
//! Column families share the write order, snapshots and flushes, so callers see a single database. Each has
//! its own memtables, so there are at most [`TENANT_FAMILIES_MAX`]. Further tenants use the default column
//! family.
//!
//! Separate databases would lose atomic writes across tenant and cluster rows, which is why LevelDB lacks this
//! layout.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use hay_namespace::rows::{Order, RowsError, Visit, Walk};
use hay_namespace::schema::keys::{self, Family, ID_BYTES, Key};
use parking_lot::RwLock;
use rocksdb::checkpoint::Checkpoint;
use rocksdb::{
    BoundColumnFamily, Cache, ColumnFamilyDescriptor, DB, DEFAULT_COLUMN_FAMILY_NAME, FlushOptions, Options,
    ReadOptions, SnapshotWithThreadMode, WriteBatch,
};

use super::deleted_ranges::DeletedRanges;
use super::rocks::{
    compact, copy_value, options, range_compaction, read_options, rows_error, visit_rows, with_bounds,
    without_wal,
};
use super::types::{Changes, EngineError, ReadMode};
use crate::limits::{MEMTABLE_BYTES, MEMTABLES_MAX, TENANT_FAMILIES_MAX};

/// The row families that are stored in a tenant's column family. Their keys have the tenant id after the
/// family byte.
const TENANT_ROW_FAMILIES: [Family; 4] = [Family::Entry, Family::ContentRef, Family::Manifest, Family::Refs];
/// Size of a tenant's memtable.
const TENANT_MEMTABLE_BYTES: usize = 4 << 20;

type Id = [u8; ID_BYTES];
type ColumnFamily<'d> = Arc<BoundColumnFamily<'d>>;

pub struct PerTenantDb {
    db: DB,
    /// The tenants that have a column family.
    with_family: RwLock<BTreeSet<Id>>,
    /// The options for a tenant's column family.
    options: Options,
    deleted: DeletedRanges,
}

fn name_of(tenant: &Id) -> String {
    tenant.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn id_of(name: &str) -> Option<Id> {
    u128::from_str_radix(name, 16).ok().filter(|_| name.len() == 2 * ID_BYTES).map(u128::to_be_bytes)
}

/// Returns the row's tenant if the row is in one of the `TENANT_ROW_FAMILIES` families.
fn owner(key: &[u8]) -> Option<&Id> {
    let (family, rest) = key.split_first()?;
    TENANT_ROW_FAMILIES.iter().any(|owned| *owned as u8 == *family).then(|| rest.first_chunk()).flatten()
}

fn all_options(cache: &Cache, compacts: bool) -> (Options, Options) {
    let mut default_options = options(cache);
    default_options.set_disable_auto_compactions(!compacts);
    default_options.set_atomic_flush(true);
    // The limit for all column families together.
    default_options.set_db_write_buffer_size(MEMTABLE_BYTES * MEMTABLES_MAX as usize);
    let mut tenant = options(cache);
    tenant.set_disable_auto_compactions(!compacts);
    tenant.set_write_buffer_size(TENANT_MEMTABLE_BYTES);
    tenant.set_memtable_prefix_bloom_ratio(0.0);
    (default_options, tenant)
}

fn families(names: Vec<String>, default_options: &Options, tenant: &Options) -> Vec<ColumnFamilyDescriptor> {
    let names: BTreeSet<_> = names.into_iter().chain([DEFAULT_COLUMN_FAMILY_NAME.to_owned()]).collect();
    let options = |name: &str| if id_of(name).is_some() { tenant.clone() } else { default_options.clone() };
    names.into_iter().map(|name| ColumnFamilyDescriptor::new(&name, options(&name))).collect()
}

impl PerTenantDb {
    pub fn open(dir: &Path, cache: &Cache, compacts: bool) -> Result<Self, rocksdb::Error> {
        let (default_options, options) = all_options(cache, compacts);
        let names =
            if dir.join("CURRENT").exists() { DB::list_cf(&default_options, dir)? } else { Vec::new() };
        let with_family = names.iter().filter_map(|name| id_of(name)).collect();
        let db = DB::open_cf_descriptors(&default_options, dir, families(names, &default_options, &options))?;
        let store =
            Self { db, with_family: RwLock::new(with_family), options, deleted: DeletedRanges::default() };
        for tenant in store.tenants() {
            // A crash may have come between deleting a tenant's last row and dropping its column family, or
            // before its first row was durable.
            store.drop_if_deleted(&tenant)?;
        }
        Ok(store)
    }

    pub fn open_read_only(dir: &Path, options: Options) -> Result<Self, rocksdb::Error> {
        let names = DB::list_cf(&options, dir)?;
        let with_family = names.iter().filter_map(|name| id_of(name)).collect();
        let db =
            DB::open_cf_descriptors_read_only(&options, dir, families(names, &options, &options), false)?;
        Ok(Self { db, with_family: RwLock::new(with_family), options, deleted: DeletedRanges::default() })
    }

    /// Returns the tenants that have a column family, in id order.
    fn tenants(&self) -> Vec<Id> {
        self.with_family.read().iter().copied().collect()
    }

    fn column_family(&self, tenant: &Id) -> Option<ColumnFamily<'_>> {
        self.db.cf_handle(&name_of(tenant))
    }

    /// Drops a tenant's column family if its usage row is gone. That row exists from the tenant's first
    /// command to its last.
    fn drop_if_deleted(&self, tenant: &Id) -> Result<(), rocksdb::Error> {
        let usage = [&[Family::Usage as u8][..], tenant].concat();
        match self.db.get_pinned(usage)? {
            Some(_) => Ok(()),
            None => {
                self.with_family.write().remove(tenant);
                self.db.drop_cf(&name_of(tenant))
            }
        }
    }

    /// Creates a column family for a new tenant if the limit allows. A tenant that already has rows stays in
    /// the default one.
    fn create_family(&self, tenant: &Id) -> Result<Option<ColumnFamily<'_>>, rocksdb::Error> {
        let root = [&[Family::Entry as u8][..], tenant].concat();
        if self.with_family.read().len() < TENANT_FAMILIES_MAX && self.db.get_pinned(root)?.is_none() {
            self.db.create_cf(name_of(tenant), &self.options)?;
            self.with_family.write().insert(*tenant);
        }
        Ok(self.column_family(tenant))
    }

    pub fn snapshot_view(&self, read_mode: ReadMode) -> PerTenantView<'_> {
        let snapshot = self.db.snapshot();
        PerTenantView {
            store: self,
            point_read_options: read_options(Some(&snapshot), read_mode),
            snapshot: Some(snapshot),
            read_mode,
        }
    }

    pub fn latest(&self, read_mode: ReadMode) -> PerTenantView<'_> {
        PerTenantView {
            store: self,
            point_read_options: read_options(None, read_mode),
            snapshot: None,
            read_mode,
        }
    }

    pub fn write(&self, changes: &Changes) -> Result<(), rocksdb::Error> {
        let mut batch = WriteBatch::default();
        // The keys are sorted, so a tenant's rows of one family are adjacent.
        let mut last: Option<(&Id, Option<ColumnFamily<'_>>)> = None;
        for (key, value) in changes {
            let tenant = owner(key);
            if let Some(tenant) = tenant
                && last.as_ref().is_none_or(|(last_tenant, _)| *last_tenant != tenant)
            {
                // The root entry is the first row written for a tenant.
                let is_root = value.is_some() && key.len() == 1 + ID_BYTES;
                let column_family = match self.column_family(tenant) {
                    None if is_root => self.create_family(tenant)?,
                    column_family => column_family,
                };
                last = Some((tenant, column_family));
            }
            let column_family = last
                .as_ref()
                .filter(|_| tenant.is_some())
                .and_then(|(_, column_family)| column_family.as_ref());
            match (value, column_family) {
                (Some(value), None) => batch.put(key, value),
                (Some(value), Some(column_family)) => batch.put_cf(column_family, key, value),
                (None, None) => batch.delete(key),
                (None, Some(column_family)) => batch.delete_cf(column_family, key),
            }
        }
        self.db.write_opt(batch, &without_wal())?;
        let usages = changes.range(keys::all(Family::Usage)).filter(|(_, value)| value.is_none());
        let deleted: Vec<&Id> = usages.filter_map(|(key, _)| key.get(1..)?.first_chunk()).collect();
        if !deleted.is_empty() {
            // Flush first: the earlier writes could not be replayed once the column family is gone.
            self.flush()?;
            deleted
                .iter()
                .filter(|tenant| self.column_family(tenant).is_some())
                .try_for_each(|tenant| self.drop_if_deleted(tenant))?;
        }
        Ok(())
    }

    pub fn flush(&self) -> Result<(), rocksdb::Error> {
        let mut options = FlushOptions::default();
        options.set_wait(true);
        let column_families = self.tenants().into_iter().filter_map(|tenant| self.column_family(&tenant));
        let column_families: Vec<_> =
            column_families.chain(self.db.cf_handle(DEFAULT_COLUMN_FAMILY_NAME)).collect();
        self.db.flush_cfs_opt(&column_families.iter().collect::<Vec<_>>(), &options)
    }

    pub fn compact(&self) -> Result<(), EngineError> {
        let tenants = self.tenants();
        compact(&self.db, tenants.iter().map(name_of).chain([DEFAULT_COLUMN_FAMILY_NAME.to_owned()]))
    }

    /// See [`super::Database::compact_deleted`].
    pub fn compact_deleted(&self) -> bool {
        let Some(range) = self.deleted.take_costliest() else { return false };
        for (column_family, part) in self.latest(ReadMode::Disk).parts(&range) {
            let part = part.start.max(range.start.clone())..part.end.min(range.end.clone());
            let column_family = column_family.or_else(|| self.db.cf_handle(DEFAULT_COLUMN_FAMILY_NAME));
            if let Some(family) = column_family.filter(|_| !part.is_empty()) {
                self.db.compact_range_cf_opt(&family, Some(part.start), Some(part.end), &range_compaction());
            }
        }
        true
    }

    pub fn copy_to(&self, to: &Path) -> Result<(), rocksdb::Error> {
        Checkpoint::new(&self.db)?.create_checkpoint(to)
    }
}

/// A view of the rows, on a snapshot if one is given.
pub struct PerTenantView<'d> {
    store: &'d PerTenantDb,
    /// Refers to the snapshot, so it must be dropped first.
    point_read_options: ReadOptions,
    snapshot: Option<SnapshotWithThreadMode<'d, DB>>,
    read_mode: ReadMode,
}

impl PerTenantView<'_> {
    pub fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
        let db = &self.store.db;
        let value = match owner(key).and_then(|tenant| self.store.column_family(tenant)) {
            Some(column_family) => db.get_pinned_cf_opt(&column_family, key, &self.point_read_options),
            None => db.get_pinned_opt(key, &self.point_read_options),
        };
        value.map(copy_value).map_err(rows_error)
    }

    pub fn walk(&self, range: &Range<Key>, order: Order, visit: &mut Visit<'_>) -> Result<(), RowsError> {
        let mut remaining = range.clone();
        let mut parts = self.parts(range);
        if order == Order::Reverse {
            parts.reverse();
        }
        for (column_family, part) in parts {
            let part = part.start.max(remaining.start.clone())..part.end.min(remaining.end.clone());
            if part.start >= part.end {
                continue;
            }
            let options = with_bounds(read_options(self.snapshot.as_ref(), self.read_mode), &part);
            let rows = match &column_family {
                Some(column_family) => self.store.db.raw_iterator_cf_opt(column_family, options),
                None => self.store.db.raw_iterator_opt(options),
            };
            let mut is_stopped = false;
            visit_rows(rows, &self.store.deleted, &part, order, &mut |key, value| {
                let step = visit(key, value)?;
                // A seek may land in a later part.
                match (&step, order) {
                    (Walk::Continue, _) => {}
                    (Walk::Seek(to), Order::Forward) => remaining.start.clone_from(to),
                    (Walk::Seek(to), Order::Reverse) => remaining.end = [&to[..], &[0]].concat(),
                    (Walk::Stop, _) => is_stopped = true,
                }
                Ok(step)
            })?;
            if is_stopped {
                break;
            }
        }
        Ok(())
    }

    /// Splits a range into parts by column family, in key order.
    fn parts(&self, range: &Range<Key>) -> Vec<(Option<ColumnFamily<'_>>, Range<Key>)> {
        let tenant_range = |family: u8, tenant: &Id| keys::under([&[family][..], tenant].concat());
        // Fast path: nearly every range lies within one tenant.
        if let (Some(tenant), Some(family)) = (owner(&range.start), range.start.first())
            && range.end <= tenant_range(*family, tenant).end
        {
            return vec![(self.store.column_family(tenant), range.clone())];
        }
        let (tenants, mut parts, mut gap_start) = (self.store.tenants(), Vec::new(), Vec::new());
        let prefixes =
            TENANT_ROW_FAMILIES.iter().flat_map(|family| tenants.iter().map(move |id| (*family as u8, id)));
        for (family, tenant) in prefixes {
            let own_range = tenant_range(family, tenant);
            parts.push((
                None,
                std::mem::replace(&mut gap_start, own_range.end.clone())..own_range.start.clone(),
            ));
            parts.push((self.store.column_family(tenant), own_range));
        }
        parts.push((None, gap_start..range.end.clone()));
        parts
    }
}
