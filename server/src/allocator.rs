//! The memory allocators.
//!
//! The binary chooses the allocator of the Rust code. RocksDB and the other C libraries keep the system's allocator.

use std::sync::OnceLock;

/// Unset if the Rust code uses the system's allocator too.
static PURGE: OnceLock<fn()> = OnceLock::new();

/// `M_MMAP_THRESHOLD` and `M_ARENA_MAX` from glibc's malloc.h.
const M_MMAP_THRESHOLD: i32 = -3;
const M_ARENA_MAX: i32 = -8;
/// glibc returns freed blocks of at least this size to the kernel. By default it raises the threshold when the first
/// large block is freed, and creates up to eight arenas per core, which retains several times the memory in use.
const MMAP_THRESHOLD_BYTES: i32 = 512 << 10;
/// Few arenas suffice, because at most one thread per core allocates at a time.
const ARENAS: i32 = 2;

/// Applies the settings of glibc's allocator. Must be called at the start of `main`, before any thread is spawned.
#[cfg(all(target_os = "linux", target_env = "gnu"))]
#[expect(unsafe_code, reason = "mallopt has no safe wrapper")]
pub fn tune() {
    unsafe extern "C" {
        /// `int mallopt(int param, int value)` from malloc.h. Returns 1 on success. Not thread-safe.
        fn mallopt(parameter: i32, value: i32) -> i32;
    }
    for (parameter, value) in [(M_MMAP_THRESHOLD, MMAP_THRESHOLD_BYTES), (M_ARENA_MAX, ARENAS)] {
        // SAFETY: the signature matches malloc.h (two integers by value), and `main` calls this before
        // spawning any thread. If a setting is rejected (0), the default stays, which only costs memory.
        let _ = unsafe { mallopt(parameter, value) };
    }
}

/// Does nothing: other C libraries have no such settings.
#[cfg(not(all(target_os = "linux", target_env = "gnu")))]
pub fn tune() {}

/// Registers the function that returns the free pages of the binary's own allocator. [`trim`] calls it.
pub fn register_purge(purge: fn()) {
    PURGE.get_or_init(|| purge);
}

/// Returns free pages to the kernel now. Call this only after freeing a lot of memory, because it may block other
/// allocations.
#[expect(unsafe_code, reason = "malloc_trim has no safe wrapper")]
pub fn trim() {
    if let Some(purge) = PURGE.get() {
        purge();
    }
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    {
        unsafe extern "C" {
            /// `int malloc_trim(size_t pad)` from malloc.h. Returns 1 if memory was released.
            fn malloc_trim(pad: usize) -> i32;
        }
        // SAFETY: the signature matches malloc.h (one integer by value), and the function is thread-safe.
        let _ = unsafe { malloc_trim(0) };
    }
}
