//! RocksDB with a column family for each tenant: what is a tenant's alone is in files of its own, which go at once when it goes.
//!
//! Column families share the order of writes, snapshots and flushes, so that to everybody else this is one database. Each has memtables,
//! so there are [`TENANT_FAMILIES_MAX`] at most. The rows of further tenants stand in the common one.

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

/// Rows of these, whose keys go on with the tenant, stand with it.
const OWNED: [Family; 4] = [Family::Entry, Family::Own, Family::Manifest, Family::Refs];
/// Bytes of a tenant's memtable.
const TENANT_MEMTABLE_BYTES: usize = 4 << 20;

type Id = [u8; ID_BYTES];
type Home<'d> = Arc<BoundColumnFamily<'d>>;

pub struct Tenants {
    db: DB,
    /// Those that have a column family.
    known: RwLock<BTreeSet<Id>>,
    /// Of a tenant's column family.
    options: Options,
}

fn name_of(tenant: &Id) -> String {
    tenant.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn id_of(name: &str) -> Option<Id> {
    u128::from_str_radix(name, 16).ok().filter(|_| name.len() == 2 * ID_BYTES).map(u128::to_be_bytes)
}

/// The tenant whose own row this is.
fn owner(key: &[u8]) -> Option<&Id> {
    let (family, rest) = key.split_first()?;
    OWNED.iter().any(|owned| *owned as u8 == *family).then(|| rest.first_chunk()).flatten()
}

fn all_options(cache: &Cache) -> (Options, Options) {
    let mut common = options(cache);
    common.set_atomic_flush(true);
    // Of all column families together.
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
            // A crash came between the removal of its last row and that of its files, or before its first row lasted.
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

    /// The tenants that have files of their own, in their order.
    fn tenants(&self) -> Vec<Id> {
        self.known.read().iter().copied().collect()
    }

    fn home(&self, tenant: &Id) -> Option<Home<'_>> {
        self.db.cf_handle(&name_of(tenant))
    }

    /// The row of its usage is there from a tenant's first command to its last.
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

    /// Gives a new tenant files of its own, if there is room for them. One that has rows already stays where it is.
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
        // Keys are in their order: a tenant's rows of one family follow each other.
        let mut last: Option<(&Id, Option<Home<'_>>)> = None;
        for (key, value) in changes {
            let tenant = owner(key);
            if let Some(tenant) = tenant
                && last.as_ref().is_none_or(|(same, _)| *same != tenant)
            {
                // The root comes first of all that a tenant has.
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
            // What was written before has to last first: it can't be done again without these files.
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

/// The rows at one moment.
pub struct TenantsMoment<'d> {
    all: &'d Tenants,
    /// Points to the snapshot, so it is dropped before it.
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
                // Where it goes on may be in a later part.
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

    /// Where the rows of a range stand, in their order.
    fn parts(&self, range: &Range<Key>) -> Vec<(Option<Home<'_>>, Range<Key>)> {
        let of = |family: u8, tenant: &Id| keys::under([&[family][..], tenant].concat());
        // Nearly always they are one tenant's.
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
