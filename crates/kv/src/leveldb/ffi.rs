//! Safe wrapper for LevelDB's C API (`leveldb/c.h`). Every object is freed once, and none outlives what it
//! points into.

#![expect(unsafe_code, reason = "LevelDB can only be called through its C API")]

use std::ffi::{CStr, CString, c_char, c_int, c_uchar, c_void};
use std::io;
use std::marker::PhantomData;
use std::path::Path;
use std::ptr;
use std::sync::Once;

// Only links the library. The crate's Rust API is not used because its iterator stops at a row with an empty
// value.
use leveldb as _;
use parking_lot::RwLock;

use super::{LevelDbError, LevelOptions};

/// Declares opaque LevelDB types, which are only used through pointers.
macro_rules! opaque {
    ($($name:ident)*) => { $(#[repr(C)] struct $name([u8; 0]);)* };
}
opaque!(CDb COptions CCache CFilter CRead CWrite CBatch CIterator CSnapshot);

unsafe extern "C" {
    fn leveldb_open(options: *const COptions, name: *const c_char, error: *mut *mut c_char) -> *mut CDb;
    fn leveldb_close(db: *mut CDb);
    fn leveldb_write(db: *mut CDb, options: *const CWrite, batch: *mut CBatch, error: *mut *mut c_char);
    fn leveldb_get(
        db: *mut CDb,
        options: *const CRead,
        key: *const c_char,
        key_len: usize,
        value_len: *mut usize,
        error: *mut *mut c_char,
    ) -> *mut c_char;
    fn leveldb_compact_range(
        db: *mut CDb,
        from: *const c_char,
        from_len: usize,
        to: *const c_char,
        to_len: usize,
    );
    fn leveldb_property_value(db: *mut CDb, name: *const c_char) -> *mut c_char;
    fn leveldb_free(pointer: *mut c_void);

    fn leveldb_create_snapshot(db: *mut CDb) -> *const CSnapshot;
    fn leveldb_release_snapshot(db: *mut CDb, snapshot: *const CSnapshot);

    fn leveldb_create_iterator(db: *mut CDb, options: *const CRead) -> *mut CIterator;
    fn leveldb_iter_destroy(rows: *mut CIterator);
    fn leveldb_iter_valid(rows: *const CIterator) -> c_uchar;
    fn leveldb_iter_seek_to_last(rows: *mut CIterator);
    fn leveldb_iter_seek(rows: *mut CIterator, key: *const c_char, len: usize);
    fn leveldb_iter_next(rows: *mut CIterator);
    fn leveldb_iter_prev(rows: *mut CIterator);
    fn leveldb_iter_key(rows: *const CIterator, len: *mut usize) -> *const c_char;
    fn leveldb_iter_value(rows: *const CIterator, len: *mut usize) -> *const c_char;
    fn leveldb_iter_get_error(rows: *const CIterator, error: *mut *mut c_char);

    fn leveldb_writebatch_create() -> *mut CBatch;
    fn leveldb_writebatch_destroy(batch: *mut CBatch);
    fn leveldb_writebatch_put(
        batch: *mut CBatch,
        key: *const c_char,
        key_len: usize,
        value: *const c_char,
        value_len: usize,
    );
    fn leveldb_writebatch_delete(batch: *mut CBatch, key: *const c_char, key_len: usize);

    fn leveldb_options_create() -> *mut COptions;
    fn leveldb_options_destroy(options: *mut COptions);
    fn leveldb_options_set_create_if_missing(options: *mut COptions, enabled: c_uchar);
    fn leveldb_options_set_paranoid_checks(options: *mut COptions, enabled: c_uchar);
    fn leveldb_options_set_write_buffer_size(options: *mut COptions, bytes: usize);
    fn leveldb_options_set_max_open_files(options: *mut COptions, count: c_int);
    fn leveldb_options_set_block_size(options: *mut COptions, bytes: usize);
    fn leveldb_options_set_max_file_size(options: *mut COptions, bytes: usize);
    fn leveldb_options_set_compression(options: *mut COptions, kind: c_int);
    fn leveldb_options_set_cache(options: *mut COptions, cache: *mut CCache);
    fn leveldb_options_set_filter_policy(options: *mut COptions, filter: *mut CFilter);

    fn leveldb_cache_create_lru(bytes: usize) -> *mut CCache;
    fn leveldb_cache_destroy(cache: *mut CCache);
    fn leveldb_filterpolicy_create_bloom(bits_per_key: c_int) -> *mut CFilter;
    fn leveldb_filterpolicy_destroy(filter: *mut CFilter);
    fn leveldb_readoptions_create() -> *mut CRead;
    fn leveldb_readoptions_destroy(options: *mut CRead);
    fn leveldb_readoptions_set_verify_checksums(options: *mut CRead, enabled: c_uchar);
    fn leveldb_readoptions_set_fill_cache(options: *mut CRead, enabled: c_uchar);
    fn leveldb_readoptions_set_snapshot(options: *mut CRead, snapshot: *const CSnapshot);
    fn leveldb_writeoptions_create() -> *mut CWrite;
    fn leveldb_writeoptions_destroy(options: *mut CWrite);

    /// `static void EnvPosixTestHelper::SetReadOnlyMMapLimit(int)`, by its mangled name in the C++ ABI of
    /// Unix systems.
    #[link_name = "_ZN7leveldb18EnvPosixTestHelper20SetReadOnlyMMapLimitEi"]
    fn set_mmap_limit(files: c_int);

    /// The C library's address of this thread's `errno`.
    #[cfg_attr(target_os = "linux", link_name = "__errno_location")]
    #[cfg_attr(not(target_os = "linux"), link_name = "__error")]
    fn errno_location() -> *mut c_int;
}

/// Owning pointer that calls `free` on drop.
struct Owned<T> {
    raw: *mut T,
    free: unsafe extern "C" fn(*mut T),
}

impl<T> Drop for Owned<T> {
    fn drop(&mut self) {
        // SAFETY: `raw` came from the constructor that matches `free`, and nothing else frees it.
        unsafe { (self.free)(self.raw) }
    }
}

fn c_bytes(data: &[u8]) -> *const c_char {
    data.as_ptr().cast()
}

/// Copies and frees a string allocated by LevelDB.
fn take_string(text: *mut c_char) -> Option<String> {
    if text.is_null() {
        return None;
    }
    // SAFETY: strings returned by LevelDB are NUL-terminated, allocated by `strdup`, and owned by the caller.
    unsafe {
        let copy = CStr::from_ptr(text).to_string_lossy().into_owned();
        leveldb_free(text.cast());
        Some(copy)
    }
}

fn check_error(error: *mut c_char) -> Result<(), LevelDbError> {
    take_string(error).map_or(Ok(()), |text| Err(LevelDbError::new(text)))
}

/// An open database. It can be used from any thread.
pub struct Db {
    // Fields are in drop order: the database uses the others until it is closed.
    db: Owned<CDb>,
    write: Owned<CWrite>,
    _cache: Owned<CCache>,
    _filter: Owned<CFilter>,
    /// Held shared by writes and exclusively by flushes. LevelDB treats a flush as an empty write and may
    /// merge it with an earlier write, in which case the memtable is not flushed.
    flush_lock: RwLock<()>,
}

// SAFETY: `leveldb::DB`, its cache and its filter are documented as thread-safe without external locking. The
// write options are never modified.
unsafe impl Send for Db {}
// SAFETY: as above.
unsafe impl Sync for Db {}

impl Db {
    pub(super) fn open(dir: &Path, limits: &LevelOptions) -> Result<Self, LevelDbError> {
        static MMAP: Once = Once::new();
        // SAFETY: a static function with an integer argument, called once and before any other LevelDB call.
        // With memory-mapped files a bad sector would kill the process; with read calls it is an error.
        MMAP.call_once(|| unsafe { set_mmap_limit(0) });
        let name = CString::new(dir.as_os_str().as_encoded_bytes()).map_err(|_| {
            LevelDbError::new(format!("IO error: path {} contains a NUL byte", dir.display()))
        })?;
        // SAFETY: the constructors have no preconditions and never return null, because LevelDB aborts when
        // out of memory. The cache and filter are freed after the database. `name` is NUL-terminated, and it
        // and the options outlive the call.
        unsafe {
            let cache =
                Owned { raw: leveldb_cache_create_lru(limits.cache_bytes), free: leveldb_cache_destroy };
            let filter =
                Owned { raw: leveldb_filterpolicy_create_bloom(10), free: leveldb_filterpolicy_destroy };
            let options = Owned { raw: leveldb_options_create(), free: leveldb_options_destroy };
            leveldb_options_set_create_if_missing(options.raw, 1);
            leveldb_options_set_paranoid_checks(options.raw, 1);
            leveldb_options_set_write_buffer_size(options.raw, limits.memtable_bytes);
            leveldb_options_set_max_open_files(options.raw, limits.open_files_max);
            leveldb_options_set_block_size(options.raw, 4 << 10);
            leveldb_options_set_max_file_size(options.raw, limits.table_bytes);
            leveldb_options_set_compression(options.raw, 0);
            leveldb_options_set_cache(options.raw, cache.raw);
            leveldb_options_set_filter_policy(options.raw, filter.raw);
            let mut error = ptr::null_mut();
            let db = leveldb_open(options.raw, name.as_ptr(), &mut error);
            check_error(error)?;
            let write = Owned { raw: leveldb_writeoptions_create(), free: leveldb_writeoptions_destroy };
            let db = Owned { raw: db, free: leveldb_close };
            Ok(Self { db, write, _cache: cache, _filter: filter, flush_lock: RwLock::default() })
        }
    }

    fn read_options(&self, snapshot: Option<&Snapshot<'_>>, fill_cache: bool) -> Owned<CRead> {
        // SAFETY: a constructor and setters with plain values. The snapshot lives as long as it is borrowed,
        // and every use of these options ends within that borrow.
        unsafe {
            let options = Owned { raw: leveldb_readoptions_create(), free: leveldb_readoptions_destroy };
            leveldb_readoptions_set_verify_checksums(options.raw, 1);
            leveldb_readoptions_set_fill_cache(options.raw, fill_cache.into());
            if let Some(snapshot) = snapshot {
                leveldb_readoptions_set_snapshot(options.raw, snapshot.raw);
            }
            options
        }
    }

    /// Returns the value of `key`, either the current one or the one in `snapshot`.
    pub fn get_at(
        &self,
        key: &[u8],
        snapshot: Option<&Snapshot<'_>>,
    ) -> Result<Option<Vec<u8>>, LevelDbError> {
        let options = self.read_options(snapshot, true);
        let (mut len, mut error) = (0, ptr::null_mut());
        // SAFETY: the database is open, and the key is only read during the call. The result is null or `len`
        // bytes that the caller must free. `malloc(0)` also returns a non-null pointer. `errno` belongs to
        // this thread.
        let found = unsafe {
            *errno_location() = 0;
            let value = leveldb_get(self.db.raw, options.raw, c_bytes(key), key.len(), &mut len, &mut error);
            let found = (!value.is_null()).then(|| {
                let copy = std::slice::from_raw_parts(value.cast::<u8>(), len).to_vec();
                leveldb_free(value.cast());
                copy
            });
            check_error(error).map(|()| found)
        }?;
        // LevelDB reports a missing table file as an absent key. Only `errno` differs, and a cursor fails.
        if found.is_none() && io::Error::last_os_error().kind() == io::ErrorKind::NotFound {
            let mut rows = self.cursor(snapshot, false);
            rows.seek(key);
            rows.status()?;
        }
        Ok(found)
    }

    /// Writes `changes` atomically; `None` deletes the key. A crash may lose this write together with all
    /// later ones.
    ///
    /// # Errors
    /// After corruption or an I/O error, the write may or may not have been applied.
    pub fn write_batch<'c>(
        &self,
        changes: impl Iterator<Item = (&'c [u8], Option<&'c [u8]>)>,
    ) -> Result<(), LevelDbError> {
        // SAFETY: the batch copies each key and value during the call; the database is open and copies the
        // batch.
        unsafe {
            let batch = Owned { raw: leveldb_writebatch_create(), free: leveldb_writebatch_destroy };
            for (key, value) in changes {
                match value {
                    Some(value) => leveldb_writebatch_put(
                        batch.raw,
                        c_bytes(key),
                        key.len(),
                        c_bytes(value),
                        value.len(),
                    ),
                    None => leveldb_writebatch_delete(batch.raw, c_bytes(key), key.len()),
                }
            }
            let mut error = ptr::null_mut();
            let _writing = self.flush_lock.read();
            leveldb_write(self.db.raw, self.write.raw, batch.raw, &mut error);
            check_error(error)
        }
    }

    /// Makes all writes durable by flushing the memtable to a table file and syncing it and the metadata that
    /// refers to it. Waits for running compactions.
    pub fn flush(&self) -> Result<(), LevelDbError> {
        // Compacting the range of the unused empty key does no real work, but flushes the memtable first.
        let empty_key = c_bytes(b"");
        let flush_guard = self.flush_lock.write();
        // SAFETY: the database is open; the range is read during the call.
        unsafe { leveldb_compact_range(self.db.raw, empty_key, 0, empty_key, 0) };
        drop(flush_guard);
        // The compaction call returns no status. After a failure LevelDB rejects every write, even an empty
        // one.
        self.write_batch(std::iter::empty())
    }

    /// Rewrites all tables without deleted and overwritten rows.
    pub fn compact(&self) -> Result<(), LevelDbError> {
        // LevelDB rewrites a table of the deepest level only if a higher one overlaps it, and a flush can put a
        // deleted row there. Deleting two keys that no caller uses adds a table that overlaps all others.
        self.flush()?;
        self.write_batch([(&[][..], None), (&[0xff; 64][..], None)].into_iter())?;
        self.flush()?;
        // SAFETY: the database is open; null bounds mean all keys.
        unsafe { leveldb_compact_range(self.db.raw, ptr::null(), 0, ptr::null(), 0) };
        self.write_batch(std::iter::empty())
    }

    /// Returns a numeric database property, or 0 if there is none of that name.
    pub(super) fn numeric_property(&self, name: &CStr) -> u64 {
        // SAFETY: the database is open, and the name is NUL-terminated.
        let text = take_string(unsafe { leveldb_property_value(self.db.raw, name.as_ptr()) });
        text.and_then(|text| text.trim().parse().ok()).unwrap_or_default()
    }

    /// Takes a snapshot of the current state.
    pub fn snapshot(&self) -> Snapshot<'_> {
        // SAFETY: the database is open, and the borrow keeps it open until the snapshot is released.
        Snapshot { raw: unsafe { leveldb_create_snapshot(self.db.raw) }, db: self }
    }

    /// Creates a cursor over the current rows or those of `snapshot`. The cursor is initially
    /// unpositioned.
    pub fn cursor(&self, snapshot: Option<&Snapshot<'_>>, fill_cache: bool) -> Cursor<'_> {
        let options = self.read_options(snapshot, fill_cache);
        // SAFETY: the database is open, and the borrow keeps it open until the cursor is freed. An iterator
        // records its sequence number and pins its files on creation, so it may outlive the snapshot.
        let raw = unsafe { leveldb_create_iterator(self.db.raw, options.raw) };
        Cursor { rows: Owned { raw, free: leveldb_iter_destroy }, _db: PhantomData }
    }
}

/// A consistent point-in-time view of the database.
pub struct Snapshot<'d> {
    raw: *const CSnapshot,
    db: &'d Db,
}

impl Drop for Snapshot<'_> {
    fn drop(&mut self) {
        // SAFETY: the snapshot belongs to this database, which is still open, and is released only once.
        unsafe { leveldb_release_snapshot(self.db.db.raw, self.raw) }
    }
}

/// An iterator over a point-in-time view of the database.
pub struct Cursor<'d> {
    rows: Owned<CIterator>,
    _db: PhantomData<&'d Db>,
}

impl Cursor<'_> {
    fn is_at_row(&self) -> bool {
        // SAFETY: the cursor is alive.
        unsafe { leveldb_iter_valid(self.rows.raw) != 0 }
    }

    /// Returns the current row, which stays valid until the cursor moves.
    pub fn row(&self) -> Option<(&[u8], &[u8])> {
        if !self.is_at_row() {
            return None;
        }
        let part = |getter: unsafe extern "C" fn(*const CIterator, *mut usize) -> *const c_char| {
            let mut len = 0;
            // SAFETY: the cursor is at a row. Its key and value stay valid until the cursor moves, which
            // requires an exclusive borrow. Neither pointer is null, even for an empty slice.
            unsafe {
                let start = getter(self.rows.raw, &mut len);
                std::slice::from_raw_parts(start.cast::<u8>(), len)
            }
        };
        Some((part(leveldb_iter_key), part(leveldb_iter_value)))
    }

    /// Moves to the first row at or after `key`.
    pub fn seek(&mut self, key: &[u8]) {
        // SAFETY: the key is only read during the call.
        unsafe { leveldb_iter_seek(self.rows.raw, c_bytes(key), key.len()) }
    }

    /// Moves to the last row before `key`.
    pub fn seek_before(&mut self, key: &[u8]) {
        self.seek(key);
        match self.is_at_row() {
            true => self.previous(),
            // SAFETY: the cursor is alive.
            false => unsafe { leveldb_iter_seek_to_last(self.rows.raw) },
        }
    }

    /// Moves to the next row.
    pub fn next(&mut self) {
        if self.is_at_row() {
            // SAFETY: the cursor is at a row, as the call requires.
            unsafe { leveldb_iter_next(self.rows.raw) }
        }
    }

    /// Moves to the previous row.
    pub fn previous(&mut self) {
        if self.is_at_row() {
            // SAFETY: the cursor is at a row, as the call requires.
            unsafe { leveldb_iter_prev(self.rows.raw) }
        }
    }

    /// Returns an error if the cursor has passed rows that it could not read. The cursor skips such rows
    /// silently, so callers must check this after iterating.
    pub fn status(&self) -> Result<(), LevelDbError> {
        let mut error = ptr::null_mut();
        // SAFETY: the cursor is alive.
        unsafe { leveldb_iter_get_error(self.rows.raw, &mut error) };
        check_error(error)
    }
}
