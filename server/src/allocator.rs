//! The memory allocators (docs/design/gateway-and-rpc.md).
//!
//! Rust code uses jemalloc, which reuses large buffers instead of returning each to the kernel. RocksDB and the other
//! C libraries keep the system's allocator.

use std::ptr::null_mut;

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// A background thread returns memory that has been free for a second. Each arena keeps its own free memory, so there
/// are few. The variable `_RJEM_MALLOC_CONF` overrides these settings.
#[expect(unsafe_code, reason = "jemalloc reads its settings from this symbol")]
#[unsafe(export_name = "_rjem_malloc_conf")]
#[used]
static SETTINGS: &[u8; 78] =
    b"narenas:2,dirty_decay_ms:1000,background_thread:true,max_background_threads:1\0";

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

/// Returns free pages to the kernel now. Call this only after freeing a lot of memory, because it may block other
/// allocations.
#[expect(unsafe_code, reason = "these functions have no safe wrappers")]
pub fn trim() {
    // Arena 4096 stands for all arenas.
    let command = c"arena.4096.purge";
    // SAFETY: the name ends in a zero byte, and this command neither reads nor writes a value.
    let _ = unsafe { tikv_jemalloc_sys::mallctl(command.as_ptr(), null_mut(), null_mut(), null_mut(), 0) };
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

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    /// jemalloc's option `cache_oblivious` provides this. Without it, copying a buffer behind a short header in
    /// another buffer is slow on some processors (docs/design/gateway-and-rpc.md).
    #[test]
    fn large_buffers_start_at_different_offsets_in_their_pages() {
        let buffers: Vec<Vec<u8>> = (0..32).map(|_| Vec::with_capacity(256 << 10)).collect();
        let offsets: HashSet<usize> = buffers.iter().map(|buffer| buffer.as_ptr().addr() % 4096).collect();
        assert!(offsets.len() > 1, "{offsets:?}");
    }
}
