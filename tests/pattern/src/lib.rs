//! Generates the gigabytes that the end-to-end tests store. Unlike those tests, this crate is optimised.

/// SplitMix64, which can compute any word without its predecessors.
fn word(seed: u64, index: u64) -> [u8; 8] {
    let mut z = seed.wrapping_add(index.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15));
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    (z ^ (z >> 31)).to_le_bytes()
}

/// Generates `len` bytes of the pattern, starting at `offset`.
pub fn pattern_bytes(seed: u64, offset: u64, len: usize) -> Vec<u8> {
    // Mix the seed first, so that nearby seeds do not give shifted copies of each other.
    let seed = u64::from_le_bytes(word(seed, u64::MAX / 3));
    let skip = (offset % 8) as usize;
    let mut words = vec![[0; 8]; (skip + len).div_ceil(8)];
    for (n, slot) in words.iter_mut().enumerate() {
        *slot = word(seed, offset / 8 + n as u64);
    }
    let mut out = words.into_flattened();
    out.drain(..skip);
    out.truncate(len);
    out
}
