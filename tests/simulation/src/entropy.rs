//! Removes implicit nondeterminism from the simulation: the seeds of the standard library's hash maps, which
//! tokio's `select!` also uses, and the clock that HTTP/2 reads for reset streams. The standard library gets
//! both through C library symbols. This module overrides them, and changes their behaviour only on the
//! simulation's thread.
#![expect(unsafe_code, reason = "overrides C library functions, which take raw buffers")]

use std::cell::Cell;
use std::io::Read;
use std::time::Duration;

use rustix::time::{ClockId, Timespec, clock_gettime as real_clock};

thread_local! {
    /// The random generator's state; `None` outside the simulation.
    static STATE: Cell<Option<u64>> = const { Cell::new(None) };
    /// The simulated time; `None` outside the simulation.
    static NOW: Cell<Option<Duration>> = const { Cell::new(None) };
}

/// Makes this thread's randomness derive from `seed`. Must be called before the thread creates its first hash
/// map.
pub fn seed(seed: u64) {
    STATE.set(Some(seed));
    tick(Duration::ZERO);
}

/// Sets this thread's clock.
pub fn tick(since_start: Duration) {
    // Start days after boot, because some code subtracts durations from an instant.
    NOW.set(Some(Duration::from_secs(1_000_000) + since_start));
}

/// SplitMix64 (Steele, Lea, Flood: Fast Splittable Pseudorandom Number Generators, 2014).
fn next(state: u64) -> (u64, u64) {
    let state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let mut z = state;
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    (state, z ^ (z >> 31))
}

/// Fills `bytes` from the generator `state`, and returns the next state.
pub fn fill(mut state: u64, bytes: &mut [u8]) -> u64 {
    for word in bytes.chunks_mut(8) {
        let (next_state, number) = next(state);
        state = next_state;
        word.copy_from_slice(&number.to_le_bytes()[..word.len()]);
    }
    state
}

/// Replaces `getrandom(2)`.
///
/// # Safety
/// As for the C function, `buffer` must be valid for writes of `length` bytes.
#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut u8, length: usize, _flags: u32) -> isize {
    if length == 0 {
        return 0;
    }
    // SAFETY: the caller guarantees that `buffer` is valid for `length` bytes. As `length` is not zero, the
    // pointer is not null.
    let buffer = unsafe { std::slice::from_raw_parts_mut(buffer, length) };
    match STATE.get() {
        Some(state) => STATE.set(Some(fill(state, buffer))),
        None => {
            let read = std::fs::File::open("/dev/urandom").and_then(|mut file| file.read_exact(buffer));
            if read.is_err() {
                return -1;
            }
        }
    }
    length as isize
}

/// Replaces `clock_gettime(2)`.
///
/// # Safety
/// As for the C function, `into` must point to a writable `Timespec`.
#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: i32, into: *mut Timespec) -> i32 {
    let time = match NOW.get() {
        Some(now) => Timespec { tv_sec: now.as_secs() as i64, tv_nsec: i64::from(now.subsec_nanos()) },
        None => match ClockId::try_from(clock) {
            Ok(known) => real_clock(known),
            Err(_) => return -1,
        },
    };
    // SAFETY: the caller guarantees that `into` points to a writable `Timespec`.
    unsafe { into.write(time) };
    0
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;
    use std::time::SystemTime;

    use super::*;

    fn map_order(state: u64) -> Vec<u32> {
        let ordered = std::thread::spawn(move || {
            seed(state);
            (0..50).map(|n| (n, ())).collect::<HashMap<u32, ()>>().into_keys().collect()
        });
        ordered.join().unwrap()
    }

    #[test]
    fn hash_maps_are_seeded_only_on_simulation_thread() {
        assert_eq!(map_order(1), map_order(1));
        assert_ne!(map_order(1), map_order(2));
        assert!(STATE.get().is_none(), "this thread must not be a simulation thread");
    }

    #[test]
    #[expect(clippy::disallowed_methods, reason = "the test checks the system clock itself")]
    fn clock_is_frozen_only_on_simulation_thread() {
        let is_frozen = std::thread::spawn(|| {
            seed(1);
            let before = std::time::Instant::now();
            std::thread::sleep(Duration::from_millis(2));
            let frozen = before.elapsed();
            tick(Duration::from_secs(5));
            (frozen, before.elapsed())
        });
        assert_eq!(is_frozen.join().unwrap(), (Duration::ZERO, Duration::from_secs(5)));
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap();
        assert!(now > Duration::from_secs(1_700_000_000), "the real system time: {now:?}");
    }
}
