//! The system's allocator, told not to keep what was given back.
//!
//! glibc makes up to eight arenas for each core and raises, at the first large block that is freed, the size from which
//! blocks go back to the kernel. A server that moves 8 MiB chunks on many threads then holds several times the
//! memory that it uses (docs/design/gateway-and-rpc.md). Both are fixed at the start.

/// `M_MMAP_THRESHOLD` and `M_ARENA_MAX` of glibc's malloc.h.
const M_MMAP_THRESHOLD: i32 = -3;
const M_ARENA_MAX: i32 = -8;
/// Blocks from this size on go back to the kernel when they are freed. Half-received chunks grow through sizes above it, and
/// where hundreds stall each leaves a hole of another size: with 2 MiB here such holes came to 90 MiB.
const RETURNED_FROM_BYTES: i32 = 512 << 10;
/// Few threads allocate at the same moment: no more than there are cores.
const ARENAS: i32 = 2;

/// To be called first in `main`, before there is a second thread.
#[cfg(all(target_os = "linux", target_env = "gnu"))]
#[expect(unsafe_code, reason = "glibc's own settings have no other door")]
pub fn tune() {
    unsafe extern "C" {
        /// `int mallopt(int param, int value)` of malloc.h: 1 for success. Documented as unsafe beside other threads.
        fn mallopt(parameter: i32, value: i32) -> i32;
    }
    for (parameter, value) in [(M_MMAP_THRESHOLD, RETURNED_FROM_BYTES), (M_ARENA_MAX, ARENAS)] {
        // SAFETY: the signature is that of malloc.h, two integers by value; `main` calls this before it starts a thread.
        // A refused setting (0) leaves the default, which costs memory and nothing else.
        let _ = unsafe { mallopt(parameter, value) };
    }
}

/// Gives back what was freed in the middle of what is used, which glibc keeps for reuse otherwise. For where much was: it looks
/// through all that is free, and whoever allocates meanwhile may wait for it.
#[cfg(all(target_os = "linux", target_env = "gnu"))]
#[expect(unsafe_code, reason = "glibc's allocator has no other door")]
pub fn trim() {
    unsafe extern "C" {
        /// `int malloc_trim(size_t pad)` of malloc.h: 1 where something was given back.
        fn malloc_trim(pad: usize) -> i32;
    }
    // SAFETY: the signature is that of malloc.h, an integer by value; documented as safe beside other threads.
    let _ = unsafe { malloc_trim(0) };
}

/// Other libraries of C have no such settings.
#[cfg(not(all(target_os = "linux", target_env = "gnu")))]
pub fn tune() {}

/// See [`tune`].
#[cfg(not(all(target_os = "linux", target_env = "gnu")))]
pub fn trim() {}
