//! Configures the system allocator to return freed memory to the kernel.
//!
//! By default, glibc creates up to eight arenas per core, and raises its mmap threshold when the first large
//! block is freed. A server that moves 8 MiB chunks on many threads then retains several times the memory it
//! uses (docs/design/gateway-and-rpc.md). Both settings are therefore fixed at startup.

/// `M_MMAP_THRESHOLD` and `M_ARENA_MAX` from glibc's malloc.h.
const M_MMAP_THRESHOLD: i32 = -3;
const M_ARENA_MAX: i32 = -8;
/// Freed blocks of at least this size return to the kernel. Buffers of partial chunks grow past it, and
/// hundreds of stalled uploads leave holes of different sizes: a 2 MiB threshold wasted 90 MiB.
const MMAP_THRESHOLD_BYTES: i32 = 512 << 10;
/// Few arenas suffice, because at most one thread per core allocates at a time.
const ARENAS: i32 = 2;

/// Applies the allocator settings. Must be called at the start of `main`, before any thread is spawned.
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

/// Returns free pages within the heap to the kernel; glibc would otherwise keep them for reuse. Call this
/// only after freeing a lot of memory, because it scans all free blocks and may block other allocations.
#[cfg(all(target_os = "linux", target_env = "gnu"))]
#[expect(unsafe_code, reason = "malloc_trim has no safe wrapper")]
pub fn trim() {
    unsafe extern "C" {
        /// `int malloc_trim(size_t pad)` from malloc.h. Returns 1 if memory was released.
        fn malloc_trim(pad: usize) -> i32;
    }
    // SAFETY: the signature matches malloc.h (one integer by value), and the function is thread-safe.
    let _ = unsafe { malloc_trim(0) };
}

/// Does nothing: other C libraries have no such settings.
#[cfg(not(all(target_os = "linux", target_env = "gnu")))]
pub fn tune() {}

/// See [`tune`].
#[cfg(not(all(target_os = "linux", target_env = "gnu")))]
pub fn trim() {}
