//! Rebuilds the metadata of a recovery point from the off-site copy, in a directory without a Raft log.
//!
//! The async functions also block their thread, so they suit only a command that does nothing else.

use std::fs;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use hay_common::disk::SharedDisk;
use hay_common::ids::ClusterId;
use hay_common::offsite::ObjectId;
use hay_consensus::{StateError, StateMachine};
use hay_namespace::command::offsite::Shipped;
use hay_namespace::offsite::restore::{Contents, Origin, detach};
use hay_namespace::offsite::unfetched;
use hay_namespace::rows::{Order, Rows, RowsError, Walk, read};
use hay_namespace::schema::copies::Shipment;
use hay_namespace::schema::keys::{self, Key};
use hay_namespace::schema::values::{CopyRow, Row};
use hay_offsite::limits::OBJECTS_IN_FLIGHT_MAX;
use hay_offsite::{Catalog, LogPosition, OffsiteError, Point, Repository};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::backup::create_directory;
use super::engine::{BlockCache, Changes, Database, PathIndexMode, all_keys};
use super::layout::{snapshot_subdir, sync_tree};
use super::machine::{Machine, layout_error};
use super::open::open;

/// A filer with another engine converts the rows at its first start.
const MODE: PathIndexMode = PathIndexMode::RocksDb;
const CACHE_BYTES: usize = 256 << 20;
const BATCH_ROWS: usize = 8_192;

/// How far the rows have got. It takes the place of Raft's applied position, and so is written with them.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Position {
    chain: ObjectId,
    next: LogPosition,
}

fn encode(value: &impl Serialize) -> Result<Vec<u8>, OffsiteError> {
    postcard::to_vec(value).map_err(OffsiteError::other)
}

fn remove(dir: &Path) -> Result<(), OffsiteError> {
    let failed = |error| OffsiteError::other(format!("cannot remove {}: {error}", dir.display()));
    if dir.exists() { fs::remove_dir_all(dir).map_err(failed) } else { Ok(()) }
}

/// The exact metadata of the shipping store at some point. Every step resumes after a crash.
pub struct Standby {
    dir: PathBuf,
    disk: SharedDisk,
    machine: Machine,
}

impl Standby {
    /// Opens or creates the standby. The caller keeps other processes out of `dir`.
    pub fn open(dir: &Path, disk: SharedDisk) -> Result<Self, OffsiteError> {
        remove(&dir.join("discarded"))?;
        let (machine, _) =
            open(&dir.join("rows"), MODE, CACHE_BYTES, disk.clone()).map_err(OffsiteError::other)?;
        Ok(Self { dir: dir.to_owned(), disk, machine })
    }

    /// Drops all rows.
    pub fn clear(self) -> Result<Self, OffsiteError> {
        let Self { dir, disk, machine } = self;
        drop(machine);
        disk.rename(&dir.join("rows"), &dir.join("discarded")).map_err(OffsiteError::other)?;
        Self::open(&dir, disk)
    }

    /// Brings the rows to `target`, starting over from its base if necessary. `progress` gets numbers of bytes.
    pub async fn catch_up(
        mut self,
        catalog: &Catalog<'_>,
        target: &Point,
        progress: &dyn Fn(u64),
    ) -> Result<Self, OffsiteError> {
        let chain = target.chain;
        let end = LogPosition::start_of(target.number + 1);
        let report = |records: &[Bytes]| progress(records.iter().map(|record| record.len() as u64).sum());
        let stored = self.machine.applied().map_err(OffsiteError::other)?;
        let position = stored.and_then(|bytes| postcard::from_bytes::<Position>(&bytes).ok());
        // Rows from before the base are dropped too, because the commands up to it may be pruned or damaged.
        let usable = LogPosition::start_of(target.base.point())..=end;
        let start =
            match position.filter(|position| position.chain == chain && usable.contains(&position.next)) {
                Some(position) => position.next,
                None => {
                    self = self.clear()?;
                    let load = |records: Vec<Bytes>| {
                        report(&records);
                        let (rows, _) = records.as_chunks();
                        let rows = rows.iter().map(|[key, value]| (key.to_vec(), Some(value.to_vec())));
                        self.machine.write_rows(&rows.collect()).map_err(OffsiteError::other)
                    };
                    catalog.repository.read_stream(target.base.rows, load).await?;
                    LogPosition::start_of(target.base.point() + 1)
                }
            };
        let mut apply = |next, commands: Vec<Bytes>| {
            report(&commands);
            self.machine
                .apply(commands, encode(&Position { chain, next })?.into())
                .map(drop)
                .map_err(OffsiteError::other)
        };
        apply(start, Vec::new())?;
        let replayed = catalog
            .repository
            .read_log(start, target, &mut apply)
            .await
            .and_then(|()| apply(end, Vec::new()));
        self.machine.db().flush().map_err(OffsiteError::other)?;
        replayed.map(|()| self)
    }

    /// A checksum of all rows, which is the same whether they come from a base or from commands.
    pub fn digest(&self) -> Result<[u8; 32], OffsiteError> {
        let mut hasher = Sha256::new();
        let walked = self.machine.db().latest().walk(&all_keys(), Order::Forward, &mut |key, value| {
            [&key.len().to_le_bytes(), key, &value.len().to_le_bytes(), value]
                .iter()
                .for_each(|bytes| hasher.update(bytes));
            Ok(Walk::Continue)
        });
        walked.map(|()| hasher.finalize().into()).map_err(OffsiteError::other)
    }

    /// Derives the metadata of a restored store from the rows, which must be at `target` and stay as they are.
    pub async fn detach(
        self,
        catalog: &Catalog<'_>,
        target: &Point,
        timeline: u128,
        incarnation: u128,
    ) -> Result<Detached, OffsiteError> {
        let (Self { dir, disk, machine }, repository) = (self, catalog.repository);
        let path = dir.join("detached").join("rows");
        remove(&dir.join("detached"))?;
        disk.create_dir_all(&dir.join("detached")).map_err(OffsiteError::other)?;
        machine.db().copy_to(&path).map_err(OffsiteError::other)?;
        drop(machine);
        let db = Database::open(MODE, &path, &BlockCache::new(CACHE_BYTES)).map_err(OffsiteError::other)?;
        repository.read_stream(target.shipped, |records| add_placements(&db, &records)).await?;

        let (origin, listing) = (
            Origin {
                bucket: hay_offsite::encode_settings(&repository.config)?,
                url: repository.config.url.clone(),
                point: (target.number, target.id),
                timeline,
                incarnation,
            },
            repository.list_data().await?,
        );
        let mut changes = Changes::new();
        let contents =
            detach(&db.latest(), origin, &|content| listing.check(content).is_ok(), &mut |key, value| {
                changes.insert(key, value);
                if changes.len() < BATCH_ROWS {
                    Ok(())
                } else {
                    db.write(&std::mem::take(&mut changes)).map_err(RowsError::Engine)
                }
            });
        let contents = contents.map_err(OffsiteError::other)?;
        db.write(&changes).and_then(|()| db.flush()).map_err(OffsiteError::other)?;
        let damage = contents
            .first_missing
            .and_then(|content| Some((content.placement.object, listing.check(&content).err()?)));
        Ok(Detached { db, path, disk, contents, damage })
    }
}

fn add_placements(db: &Database, records: &[Bytes]) -> Result<(), OffsiteError> {
    let mut changes = Changes::new();
    for record in records {
        let Shipped { hash, copy, placement } = postcard::from_bytes(record).map_err(OffsiteError::other)?;
        let key = keys::copy(&hash, copy);
        if let Some(row) = read::<CopyRow>(&db.latest(), &key).map_err(OffsiteError::other)? {
            changes.insert(key, Some(CopyRow { shipment: placement.map(Shipment::Placed), ..row }.encode()));
        }
    }
    db.write(&changes).map_err(OffsiteError::other)
}

/// Metadata whose copies are all in the bucket.
pub struct Detached {
    db: Database,
    path: PathBuf,
    disk: SharedDisk,
    pub contents: Contents,
    /// The oldest data object that is known to be damaged.
    pub damage: Option<(ObjectId, OffsiteError)>,
}

impl Detached {
    /// Reads and authenticates every content, and counts the damaged ones as missing.
    pub async fn verify(
        &mut self,
        repository: &Repository,
        progress: &dyn Fn(u64),
    ) -> Result<(), OffsiteError> {
        let (db, mut cursor) = (&self.db, Some(Key::new()));
        let objects = std::iter::from_fn(|| {
            let page = unfetched(&db.latest(), &cursor.take()?).map_err(OffsiteError::other);
            Some(page.map(|(rows, next)| {
                cursor = next;
                Vec::from_iter(rows.iter().map(|(row, _)| row.fetch.content))
            }))
        });
        let reads = stream::iter(objects)
            .map_ok(async |contents| Ok((repository.read_all(contents.clone()).await?, contents)));
        let mut reads = reads.try_buffered(OBJECTS_IN_FLIGHT_MAX);
        while let Some((results, contents)) = reads.next().await.transpose()? {
            for (result, content) in results.into_iter().zip(contents) {
                progress(content.stored_bytes.into());
                if let Err(error) = result {
                    self.contents.missing += 1;
                    self.damage = self
                        .damage
                        .take()
                        .into_iter()
                        .chain([(content.placement.object, error)])
                        .min_by_key(|(object, _)| *object);
                }
            }
        }
        Ok(())
    }

    /// Creates a filer's directory, as a Raft group of one.
    pub fn promote(self, dir: &Path, mode: PathIndexMode, cluster: ClusterId) -> Result<(), OffsiteError> {
        let Self { db, path, disk, .. } = self;
        drop(db);
        let write_state = |state: &Path| {
            disk.rename(&path, &state.join(snapshot_subdir(MODE)))
                .map_err(|error| StateError::Engine(error.into()))?;
            sync_tree(state).map_err(layout_error)
        };
        create_directory(dir, mode, cluster, &disk, write_state).map_err(OffsiteError::other)
    }
}
