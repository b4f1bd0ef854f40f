//! Measures the reads of a complete small GET: the metadata rows of the path and of its stored copy, and the
//! needle in a volume.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use hay_bench::counters;
use hay_command::CommandError;
use hay_common::disk::RealDisk;
use hay_common::ids::{ClusterId, Cookie, Epoch, NeedleKey, VolumeId};
use hay_common::model::{Location, SizeClass};
use hay_filer::store::{Effort, Reader};
use hay_namespace::query::{self, ChunkRange, HintUse};
use hay_volume_server::store::{NewNeedle, Store, StoreConfig};

use super::reads::COLD_LOOKUPS;
use super::report::{Get, Gets};
use super::{PathsBench, TOKEN, VOLUMES_DIR, evict_from_page_cache, file_path, local_error};
use crate::store::reads::{CountedDisk, Reads};

/// The volume that holds all copies in this benchmark.
const VOLUME: VolumeId = VolumeId(1);
const EPOCH: Epoch = Epoch(1);
/// Size of the filler needle between measured needles. It stands in for other files, so that reading one
/// needle does not prefetch the next.
const FILLER_BYTES: usize = 16 << 10;

impl PathsBench<'_> {
    /// Measures GETs of random files among `count`, storing only their needles. `reader` must be the last
    /// handle that keeps the engine open.
    pub(super) fn gets(&self, reader: Reader, count: u64) -> Result<Gets, CommandError> {
        let mut sorted_files = BTreeSet::new();
        let picks = (0..COLD_LOOKUPS).map(|_| self.random.u64() % count);
        let files: Vec<u64> = picks.filter(|file| sorted_files.insert(*file)).collect();
        let reads = Arc::new(Reads::default());
        let config =
            StoreConfig::new(self.work_dir.join(VOLUMES_DIR).join("needles"), ClusterId::from_random(0));
        let disk = Arc::new(CountedDisk::new(RealDisk::shared(), reads.clone()));
        let store =
            Store::open(config, disk, self.clock.clone(), self.random.clone()).map_err(local_error)?;
        store.create(VOLUME, EPOCH, SizeClass::Large).map_err(local_error)?;
        for file in &sorted_files {
            let (key, cookie, bytes) = self.locate_needle(&reader, *file)?;
            let needles = [(key, bytes), (NeedleKey(!key.0), FILLER_BYTES)].map(|(key, bytes)| {
                NewNeedle::new(EPOCH, key, cookie, 0, vec![Bytes::from(vec![7; bytes])], None)
            });
            let needles = needles.into_iter().collect::<Result<_, _>>().map_err(local_error)?;
            let results = self.runtime.block_on(store.append(VOLUME, needles));
            results.into_iter().collect::<Result<(), _>>().map_err(local_error)?;
        }
        drop(reader);
        evict_from_page_cache(&self.work_dir.join(VOLUMES_DIR))?;
        let cold = self.get(&files, &store, &reads)?;
        let warm = self.get(&files, &store, &reads)?;
        store.close();
        Ok(Gets { cold, warm })
    }

    /// Reopens the engine to empty its cache. All lookups run first, so that their read calls can be counted
    /// separately from the needle reads.
    fn get(&self, files: &[u64], store: &Store, reads: &Reads) -> Result<Get, CommandError> {
        let (_machine, reader) = self.open()?;
        let per_get = |before: Option<u64>, after: Option<u64>| {
            Some(after?.saturating_sub(before?) as f64 / files.len() as f64)
        };
        let (bytes, calls, needle_reads) = (counters::disk_bytes(), counters::read_calls(), reads.count());
        let started = self.clock.monotonic();
        let needles =
            files.iter().map(|file| self.locate_needle(&reader, *file)).collect::<Result<Vec<_>, _>>()?;
        let metadata_reads = per_get(calls, counters::read_calls());
        for (key, cookie, _) in needles {
            self.runtime.block_on(store.read(VOLUME, key, cookie)).map_err(local_error)?;
        }
        Ok(Get {
            metadata_reads,
            needle_reads: (reads.count() - needle_reads) as f64 / files.len() as f64,
            mean_us: (self.clock.monotonic() - started).as_secs_f64() * 1e6 / files.len() as f64,
            disk_bytes: per_get(bytes, counters::disk_bytes()),
        })
    }

    /// Looks up the key, cookie and size of a file's needle in the metadata.
    fn locate_needle(&self, reader: &Reader, file: u64) -> Result<(NeedleKey, Cookie, usize), CommandError> {
        let request = ChunkRange { count: 1, hints: HintUse::Accept, ..ChunkRange::default() };
        let resolve =
            reader.query(Effort::Small, move |rows| query::resolve(rows, &TOKEN, &file_path(file), request));
        let (_, chunks) = self.runtime.block_on(resolve).map_err(local_error)?;
        match chunks.first().map(|first| (first.chunk, first.copy.location)) {
            Some((chunk, Location::Volume { cookie, .. })) => {
                Ok((chunk.hash.needle_key(), cookie, chunk.size as usize))
            }
            _ => Err(CommandError::local(format!("{} has no needle", file_path(file)))),
        }
    }
}
