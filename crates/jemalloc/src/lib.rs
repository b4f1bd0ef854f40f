//! Makes jemalloc the allocator of the program that links this crate.
//!
//! jemalloc reuses large buffers instead of returning each to the kernel. It takes minutes to compile, so no library
//! may use this crate: the quick build leaves it out.
//!
//! glibc's allocator either retains far more than it uses or faults every large buffer in again. jemalloc also starts
//! large buffers at random page offsets. Otherwise, data copied to just after a gRPC or TLS header would lie 5 to 9
//! bytes further into its page than its source does. At that distance, glibc 2.36 on AMD Zen 3 copies 2 GB/s
//! instead of 33.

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

/// Returns jemalloc's free pages to the kernel.
#[expect(unsafe_code, reason = "mallctl has no safe wrapper")]
pub fn purge() {
    // Arena 4096 stands for all arenas.
    let command = c"arena.4096.purge";
    // SAFETY: the name ends in a zero byte, and this command neither reads nor writes a value.
    let _ = unsafe { tikv_jemalloc_sys::mallctl(command.as_ptr(), null_mut(), null_mut(), null_mut(), 0) };
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    /// jemalloc's option `cache_oblivious` provides this. Without it, copying a buffer behind a short header in
    /// another buffer is slow on some processors.
    #[test]
    fn large_buffers_start_at_different_offsets_in_their_pages() {
        let buffers: Vec<Vec<u8>> = (0..32).map(|_| Vec::with_capacity(256 << 10)).collect();
        let offsets: HashSet<usize> = buffers.iter().map(|buffer| buffer.as_ptr().addr() % 4096).collect();
        assert!(offsets.len() > 1, "{offsets:?}");
    }
}
