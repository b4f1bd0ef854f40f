//! LevelDB's interface for C (`leveldb/c.h`), made safe: every object is freed once, and none outlives what it points into.

#![expect(unsafe_code, reason = "LevelDB is C++, and its interface for C is the only door")]

use std::ffi::{CStr, CString, c_char, c_int, c_uchar, c_void};
use std::marker::PhantomData;
use std::path::Path;
use std::ptr;
use std::sync::Once;

// Links the library. Its own interface for Rust is not used: it takes a row with an empty value for the end.
use leveldb as _;
use parking_lot::RwLock;

use super::{LevelDbError, LevelOptions};

/// Objects of LevelDB, known by their address alone.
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
    fn leveldb_options_set_create_if_missing(options: *mut COptions, yes: c_uchar);
    fn leveldb_options_set_paranoid_checks(options: *mut COptions, yes: c_uchar);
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
    fn leveldb_readoptions_set_verify_checksums(options: *mut CRead, yes: c_uchar);
    fn leveldb_readoptions_set_fill_cache(options: *mut CRead, yes: c_uchar);
    fn leveldb_readoptions_set_snapshot(options: *mut CRead, snapshot: *const CSnapshot);
    fn leveldb_writeoptions_create() -> *mut CWrite;
    fn leveldb_writeoptions_destroy(options: *mut CWrite);

    /// `static void EnvPosixTestHelper::SetReadOnlyMMapLimit(int)`, by its name in the C++ ABI of all Unix systems.
    #[link_name = "_ZN7leveldb18EnvPosixTestHelper20SetReadOnlyMMapLimitEi"]
    fn set_mmap_limit(files: c_int);
}

/// An object that is freed by `free`, once.
struct Owned<T> {
    raw: *mut T,
    free: unsafe extern "C" fn(*mut T),
}

impl<T> Drop for Owned<T> {
    fn drop(&mut self) {
        // SAFETY: `raw` came from the constructor that `free` belongs to, and nobody else frees it.
        unsafe { (self.free)(self.raw) }
    }
}

fn bytes_of(data: &[u8]) -> *const c_char {
    data.as_ptr().cast()
}

/// Takes over a text of LevelDB's.
fn taken(text: *mut c_char) -> Option<String> {
    if text.is_null() {
        return None;
    }
    // SAFETY: what LevelDB gives out as text ends with a zero, was made by `strdup`, and is the caller's to free.
    unsafe {
        let copy = CStr::from_ptr(text).to_string_lossy().into_owned();
        leveldb_free(text.cast());
        Some(copy)
    }
}

fn result(error: *mut c_char) -> Result<(), LevelDbError> {
    taken(error).map_or(Ok(()), |text| Err(LevelDbError::of(text)))
}

/// An open database. Its calls may come from any thread.
pub struct Db {
    // In the order in which they are freed: the database uses the others until it is closed.
    db: Owned<CDb>,
    write: Owned<CWrite>,
    _cache: Owned<CCache>,
    _filter: Owned<CFilter>,
    /// Those who write share it, and whoever flushes has it alone. To LevelDB a flush is a write without rows: it may be done together with one
    /// that came before, and then everything stays in memory.
    flushing: RwLock<()>,
}

// SAFETY: `leveldb::DB` is documented as safe for use by several threads without a lock of theirs, and so are its cache and
// filter; the write options are never changed.
unsafe impl Send for Db {}
// SAFETY: as above.
unsafe impl Sync for Db {}

impl Db {
    pub(super) fn open(dir: &Path, wanted: &LevelOptions) -> Result<Self, LevelDbError> {
        static MMAP: Once = Once::new();
        // SAFETY: a static function with one number, called before anything else of LevelDB and once. Through mapped files a
        // bad sector would end the process; read by calls it is an error.
        MMAP.call_once(|| unsafe { set_mmap_limit(0) });
        let name = CString::new(dir.as_os_str().as_encoded_bytes())
            .map_err(|_| LevelDbError::of(format!("IO error: {} is no path", dir.display())))?;
        // SAFETY: constructors without arguments that need care; none gives null, as LevelDB ends the process without memory.
        // Cache and filter are freed after the database. `name` ends with a zero and outlives the call, as do the options.
        unsafe {
            let cache =
                Owned { raw: leveldb_cache_create_lru(wanted.cache_bytes), free: leveldb_cache_destroy };
            let filter =
                Owned { raw: leveldb_filterpolicy_create_bloom(10), free: leveldb_filterpolicy_destroy };
            let options = Owned { raw: leveldb_options_create(), free: leveldb_options_destroy };
            leveldb_options_set_create_if_missing(options.raw, 1);
            leveldb_options_set_paranoid_checks(options.raw, 1);
            leveldb_options_set_write_buffer_size(options.raw, wanted.memtable_bytes);
            leveldb_options_set_max_open_files(options.raw, wanted.open_files_max);
            leveldb_options_set_block_size(options.raw, 4 << 10);
            leveldb_options_set_max_file_size(options.raw, wanted.table_bytes);
            leveldb_options_set_compression(options.raw, 0);
            leveldb_options_set_cache(options.raw, cache.raw);
            leveldb_options_set_filter_policy(options.raw, filter.raw);
            let mut error = ptr::null_mut();
            let db = leveldb_open(options.raw, name.as_ptr(), &mut error);
            result(error)?;
            let write = Owned { raw: leveldb_writeoptions_create(), free: leveldb_writeoptions_destroy };
            let db = Owned { raw: db, free: leveldb_close };
            Ok(Self { db, write, _cache: cache, _filter: filter, flushing: RwLock::default() })
        }
    }

    fn read(&self, at: Option<&Snapshot<'_>>, fill_cache: bool) -> Owned<CRead> {
        // SAFETY: a constructor, and numbers that it is told; a snapshot is alive for as long as it is borrowed, and every use
        // of these options ends before that.
        unsafe {
            let options = Owned { raw: leveldb_readoptions_create(), free: leveldb_readoptions_destroy };
            leveldb_readoptions_set_verify_checksums(options.raw, 1);
            leveldb_readoptions_set_fill_cache(options.raw, fill_cache.into());
            if let Some(snapshot) = at {
                leveldb_readoptions_set_snapshot(options.raw, snapshot.raw);
            }
            options
        }
    }

    /// The value of a key: now, or as it was when a snapshot was taken.
    ///
    /// # Errors
    /// Damage, I/O.
    pub fn value(&self, key: &[u8], at: Option<&Snapshot<'_>>) -> Result<Option<Vec<u8>>, LevelDbError> {
        let options = self.read(at, true);
        let (mut len, mut error) = (0, ptr::null_mut());
        // SAFETY: the database is open, the key is read during the call only. What comes back is null, or `len` bytes that are
        // the caller's to free; `malloc(0)` gives an address too.
        unsafe {
            let value = leveldb_get(self.db.raw, options.raw, bytes_of(key), key.len(), &mut len, &mut error);
            let found = (!value.is_null()).then(|| {
                let copy = std::slice::from_raw_parts(value.cast::<u8>(), len).to_vec();
                leveldb_free(value.cast());
                copy
            });
            result(error).map(|()| found)
        }
    }

    /// Writes all of `changes` at once; `None` deletes. A crash may take that back, with all that came after it.
    ///
    /// # Errors
    /// Damage, I/O. Whether it is done is not known then.
    pub fn change<'c>(
        &self,
        changes: impl Iterator<Item = (&'c [u8], Option<&'c [u8]>)>,
    ) -> Result<(), LevelDbError> {
        // SAFETY: the batch copies each key and value during the call; the database is open and copies the batch.
        unsafe {
            let batch = Owned { raw: leveldb_writebatch_create(), free: leveldb_writebatch_destroy };
            for (key, value) in changes {
                match value {
                    Some(value) => leveldb_writebatch_put(
                        batch.raw,
                        bytes_of(key),
                        key.len(),
                        bytes_of(value),
                        value.len(),
                    ),
                    None => leveldb_writebatch_delete(batch.raw, bytes_of(key), key.len()),
                }
            }
            let mut error = ptr::null_mut();
            let _writing = self.flushing.read();
            leveldb_write(self.db.raw, self.write.raw, batch.raw, &mut error);
            result(error)
        }
    }

    /// Makes all that was written durable: what is in memory goes into a table, synced with all that leads to it. Waits for merges
    /// that are under way.
    ///
    /// # Errors
    /// Damage, I/O.
    pub fn flush(&self) -> Result<(), LevelDbError> {
        // What is merged is the range of the empty key, which nobody has; but first of all memory goes to a table.
        let none = bytes_of(b"");
        let alone = self.flushing.write();
        // SAFETY: the database is open; the range is read during the call.
        unsafe { leveldb_compact_range(self.db.raw, none, 0, none, 0) };
        drop(alone);
        // That tells nobody how it went. But after a failure no write is taken any more, not even an empty one.
        self.change(std::iter::empty())
    }

    /// A number that the database tells about itself; 0 where it has none of that name.
    pub(super) fn number(&self, name: &CStr) -> u64 {
        // SAFETY: the database is open, and the name ends with a zero.
        let text = taken(unsafe { leveldb_property_value(self.db.raw, name.as_ptr()) });
        text.and_then(|text| text.trim().parse().ok()).unwrap_or_default()
    }

    /// Notes the moment.
    pub fn snapshot(&self) -> Snapshot<'_> {
        // SAFETY: the database is open, and the borrow keeps it so until the snapshot is released.
        Snapshot { raw: unsafe { leveldb_create_snapshot(self.db.raw) }, db: self }
    }

    /// A place among the rows as they are now, or were when a snapshot was taken. It stands nowhere at first.
    pub fn cursor(&self, at: Option<&Snapshot<'_>>, fill_cache: bool) -> Cursor<'_> {
        let options = self.read(at, fill_cache);
        // SAFETY: the database is open, and the borrow keeps it so until the cursor is freed. A cursor notes at once which moment
        // it shows and holds on to the files of it: it needs the snapshot no longer.
        let raw = unsafe { leveldb_create_iterator(self.db.raw, options.raw) };
        Cursor { rows: Owned { raw, free: leveldb_iter_destroy }, _db: PhantomData }
    }
}

/// The rows of one moment.
pub struct Snapshot<'d> {
    raw: *const CSnapshot,
    db: &'d Db,
}

impl Drop for Snapshot<'_> {
    fn drop(&mut self) {
        // SAFETY: made by this database, which is still open, and released once.
        unsafe { leveldb_release_snapshot(self.db.db.raw, self.raw) }
    }
}

/// A place among the rows of one moment.
pub struct Cursor<'d> {
    rows: Owned<CIterator>,
    _db: PhantomData<&'d Db>,
}

impl Cursor<'_> {
    fn is_at_row(&self) -> bool {
        // SAFETY: the cursor is alive.
        unsafe { leveldb_iter_valid(self.rows.raw) != 0 }
    }

    /// The row it stands at. It is the cursor's until that moves.
    pub fn row(&self) -> Option<(&[u8], &[u8])> {
        if !self.is_at_row() {
            return None;
        }
        let part = |of: unsafe extern "C" fn(*const CIterator, *mut usize) -> *const c_char| {
            let mut len = 0;
            // SAFETY: the cursor stands at a row, whose key and value stay where they are until it moves, for which it has to be
            // borrowed alone. No part of a row is null, empty ones included.
            unsafe {
                let start = of(self.rows.raw, &mut len);
                std::slice::from_raw_parts(start.cast::<u8>(), len)
            }
        };
        Some((part(leveldb_iter_key), part(leveldb_iter_value)))
    }

    /// To the first row from `key` on.
    pub fn seek(&mut self, key: &[u8]) {
        // SAFETY: the key is read during the call.
        unsafe { leveldb_iter_seek(self.rows.raw, bytes_of(key), key.len()) }
    }

    /// To the last row before `key`.
    pub fn seek_before(&mut self, key: &[u8]) {
        self.seek(key);
        match self.is_at_row() {
            true => self.previous(),
            // SAFETY: the cursor is alive.
            false => unsafe { leveldb_iter_seek_to_last(self.rows.raw) },
        }
    }

    /// To the next row.
    pub fn next(&mut self) {
        if self.is_at_row() {
            // SAFETY: it stands at a row, as this asks for.
            unsafe { leveldb_iter_next(self.rows.raw) }
        }
    }

    /// To the row before.
    pub fn previous(&mut self) {
        if self.is_at_row() {
            // SAFETY: it stands at a row, as this asks for.
            unsafe { leveldb_iter_prev(self.rows.raw) }
        }
    }

    /// Whether all rows on the way could be read. Where one can't the cursor goes on behind it: whoever uses what it gave has to
    /// ask this afterwards.
    ///
    /// # Errors
    /// Damage, I/O.
    pub fn status(&self) -> Result<(), LevelDbError> {
        let mut error = ptr::null_mut();
        // SAFETY: the cursor is alive.
        unsafe { leveldb_iter_get_error(self.rows.raw, &mut error) };
        result(error)
    }
}
