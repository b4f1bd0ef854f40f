//! RocksDB with one column family per tenant. A tenant's own rows are in separate files, which are dropped at
//! once when the tenant is deleted.
//!
//! Column families share the write order, snapshots and flushes, so callers see a single database. Each has
//! its own memtables, so there are at most [`TENANT_FAMILIES_MAX`]. Further tenants use the default column
//! family.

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

use super::rocks::{at, failed, found, options, show, within, without_log};
use super::{Changes, Tier};
use crate::limits::{MEMTABLE_BYTES, MEMTABLES_MAX, TENANT_FAMILIES_MAX};

/// The row families that are stored in a tenant's column family. Their keys have the tenant id after the
/// family byte.
const OWNED: [Family; 4] = [Family::Entry, Family::Own, Family::Manifest, Family::Refs];
/// Size of a tenant's memtable.
const TENANT_MEMTABLE_BYTES: usize = 4 << 20;

type Id = [u8; ID_BYTES];
type Home<'d> = Arc<BoundColumnFamily<'d>>;

pub struct Tenants {
    db: DB,
    /// The tenants that have a column family.
    known: RwLock<BTreeSet<Id>>,
    /// The options for a tenant's column family.
    options: Options,
}

fn name_of(tenant: &Id) -> String {
    tenant.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn id_of(name: &str) -> Option<Id> {
    u128::from_str_radix(name, 16).ok().filter(|_| name.len() == 2 * ID_BYTES).map(u128::to_be_bytes)
}

/// Returns the row's tenant if the row is in one of the `OWNED` families.
fn owner(key: &[u8]) -> Option<&Id> {
    let (family, rest) = key.split_first()?;
    OWNED.iter().any(|owned| *owned as u8 == *family).then(|| rest.first_chunk()).flatten()
}

fn all_options(cache: &Cache) -> (Options, Options) {
    let mut common = options(cache);
    common.set_atomic_flush(true);
    // The limit for all column families together.
    common.set_db_write_buffer_size(MEMTABLE_BYTES * MEMTABLES_MAX as usize);
    let mut tenant = options(cache);
    tenant.set_write_buffer_size(TENANT_MEMTABLE_BYTES);
    tenant.set_memtable_prefix_bloom_ratio(0.0);
    (common, tenant)
}

fn families(names: Vec<String>, common: &Options, tenant: &Options) -> Vec<ColumnFamilyDescriptor> {
    let names: BTreeSet<_> = names.into_iter().chain([DEFAULT_COLUMN_FAMILY_NAME.to_owned()]).collect();
    let options = |name: &str| if id_of(name).is_some() { tenant.clone() } else { common.clone() };
    names.into_iter().map(|name| ColumnFamilyDescriptor::new(&name, options(&name))).collect()
}

impl Tenants {
    pub fn open(dir: &Path, cache: &Cache) -> Result<Self, rocksdb::Error> {
        let (common, options) = all_options(cache);
        let names = if dir.join("CURRENT").exists() { DB::list_cf(&common, dir)? } else { Vec::new() };
        let known = names.iter().filter_map(|name| id_of(name)).collect();
        let db = DB::open_cf_descriptors(&common, dir, families(names, &common, &options))?;
        let all = Self { db, known: RwLock::new(known), options };
        for tenant in all.tenants() {
            // A crash may have come between deleting a tenant's last row and dropping its column family, or
            // before its first row was durable.
            all.forget_if_gone(&tenant)?;
        }
        Ok(all)
    }

    pub fn open_to_read(dir: &Path) -> Result<Self, rocksdb::Error> {
        let (common, options) = all_options(&Cache::new_lru_cache(8 << 20));
        let names = DB::list_cf(&common, dir)?;
        let known = names.iter().filter_map(|name| id_of(name)).collect();
        let db = DB::open_cf_descriptors_read_only(&common, dir, families(names, &common, &options), false)?;
        Ok(Self { db, known: RwLock::new(known), options })
    }

    /// Returns the tenants that have a column family, in id order.
    fn tenants(&self) -> Vec<Id> {
        self.known.read().iter().copied().collect()
    }

    fn home(&self, tenant: &Id) -> Option<Home<'_>> {
        self.db.cf_handle(&name_of(tenant))
    }

    /// Drops a tenant's column family if its usage row is gone. That row exists from the tenant's first
    /// command to its last.
    fn forget_if_gone(&self, tenant: &Id) -> Result<(), rocksdb::Error> {
        let usage = [&[Family::Usage as u8][..], tenant].concat();
        match self.db.get_pinned(usage)? {
            Some(_) => Ok(()),
            None => {
                self.known.write().remove(tenant);
                self.db.drop_cf(&name_of(tenant))
            }
        }
    }

    /// Creates a column family for a new tenant if the limit allows. A tenant that already has rows stays in
    /// the default one.
    fn settle(&self, tenant: &Id) -> Result<Option<Home<'_>>, rocksdb::Error> {
        let root = [&[Family::Entry as u8][..], tenant].concat();
        if self.known.read().len() < TENANT_FAMILIES_MAX && self.db.get_pinned(root)?.is_none() {
            self.db.create_cf(name_of(tenant), &self.options)?;
            self.known.write().insert(*tenant);
        }
        Ok(self.home(tenant))
    }

    pub fn moment(&self, tier: Tier) -> TenantsMoment<'_> {
        let snapshot = self.db.snapshot();
        TenantsMoment { all: self, point: at(Some(&snapshot), tier), snapshot: Some(snapshot), tier }
    }

    pub fn latest(&self, tier: Tier) -> TenantsMoment<'_> {
        TenantsMoment { all: self, point: at(None, tier), snapshot: None, tier }
    }

    pub fn write(&self, changes: &Changes) -> Result<(), rocksdb::Error> {
        let mut batch = WriteBatch::default();
        // The keys are sorted, so a tenant's rows of one family are adjacent.
        let mut last: Option<(&Id, Option<Home<'_>>)> = None;
        for (key, value) in changes {
            let tenant = owner(key);
            if let Some(tenant) = tenant
                && last.as_ref().is_none_or(|(same, _)| *same != tenant)
            {
                // The root entry is the first row written for a tenant.
                let is_root = value.is_some() && key.len() == 1 + ID_BYTES;
                let home = match self.home(tenant) {
                    None if is_root => self.settle(tenant)?,
                    home => home,
                };
                last = Some((tenant, home));
            }
            let home = last.as_ref().filter(|_| tenant.is_some()).and_then(|(_, home)| home.as_ref());
            match (value, home) {
                (Some(value), None) => batch.put(key, value),
                (Some(value), Some(home)) => batch.put_cf(home, key, value),
                (None, None) => batch.delete(key),
                (None, Some(home)) => batch.delete_cf(home, key),
            }
        }
        self.db.write_opt(batch, &without_log())?;
        let usages = changes.range(keys::all(Family::Usage)).filter(|(_, value)| value.is_none());
        let gone: Vec<&Id> = usages.filter_map(|(key, _)| key.get(1..)?.first_chunk()).collect();
        if !gone.is_empty() {
            // Flush first: the earlier writes could not be replayed once the column family is gone.
            self.flush()?;
            gone.iter()
                .filter(|tenant| self.home(tenant).is_some())
                .try_for_each(|tenant| self.forget_if_gone(tenant))?;
        }
        Ok(())
    }

    pub fn flush(&self) -> Result<(), rocksdb::Error> {
        let mut options = FlushOptions::default();
        options.set_wait(true);
        let homes = self.tenants().into_iter().filter_map(|tenant| self.home(&tenant));
        let homes: Vec<_> = homes.chain(self.db.cf_handle(DEFAULT_COLUMN_FAMILY_NAME)).collect();
        self.db.flush_cfs_opt(&homes.iter().collect::<Vec<_>>(), &options)
    }

    pub fn copy_to(&self, to: &Path) -> Result<(), rocksdb::Error> {
        Checkpoint::new(&self.db)?.create_checkpoint(to)
    }
}

/// A view of the rows, on a snapshot if one is given.
pub struct TenantsMoment<'d> {
    all: &'d Tenants,
    /// Refers to the snapshot, so it must be dropped first.
    point: ReadOptions,
    snapshot: Option<SnapshotWithThreadMode<'d, DB>>,
    tier: Tier,
}

impl TenantsMoment<'_> {
    pub fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
        let db = &self.all.db;
        let value = match owner(key).and_then(|tenant| self.all.home(tenant)) {
            Some(home) => db.get_pinned_cf_opt(&home, key, &self.point),
            None => db.get_pinned_opt(key, &self.point),
        };
        value.map(found).map_err(failed)
    }

    pub fn walk(&self, range: &Range<Key>, order: Order, visit: &mut Visit<'_>) -> Result<(), RowsError> {
        let mut left = range.clone();
        let mut parts = self.parts(range);
        if order == Order::Reverse {
            parts.reverse();
        }
        for (home, part) in parts {
            let part = part.start.max(left.start.clone())..part.end.min(left.end.clone());
            if part.start >= part.end {
                continue;
            }
            let options = within(at(self.snapshot.as_ref(), self.tier), &part);
            let rows = match &home {
                Some(home) => self.all.db.raw_iterator_cf_opt(home, options),
                None => self.all.db.raw_iterator_opt(options),
            };
            let mut is_over = false;
            show(rows, &part, order, &mut |key, value| {
                let step = visit(key, value)?;
                // A seek may land in a later part.
                match (&step, order) {
                    (Walk::On, _) => {}
                    (Walk::Seek(to), Order::Forward) => left.start.clone_from(to),
                    (Walk::Seek(to), Order::Reverse) => left.end = [&to[..], &[0]].concat(),
                    (Walk::Stop, _) => is_over = true,
                }
                Ok(step)
            })?;
            if is_over {
                break;
            }
        }
        Ok(())
    }

    /// Splits a range into parts by column family, in key order.
    fn parts(&self, range: &Range<Key>) -> Vec<(Option<Home<'_>>, Range<Key>)> {
        let of = |family: u8, tenant: &Id| keys::under([&[family][..], tenant].concat());
        // Fast path: nearly every range lies within one tenant.
        if let (Some(tenant), Some(family)) = (owner(&range.start), range.start.first())
            && range.end <= of(*family, tenant).end
        {
            return vec![(self.all.home(tenant), range.clone())];
        }
        let (tenants, mut parts, mut common) = (self.all.tenants(), Vec::new(), Vec::new());
        let all = OWNED.iter().flat_map(|family| tenants.iter().map(move |id| (*family as u8, id)));
        for (family, tenant) in all {
            let own = of(family, tenant);
            parts.push((None, std::mem::replace(&mut common, own.end.clone())..own.start.clone()));
            parts.push((self.all.home(tenant), own));
        }
        parts.push((None, common..range.end.clone()));
        parts
    }
}
