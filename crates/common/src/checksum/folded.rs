//! CRC32C that uses two of the CPU's execution units in parallel. Half of each block is folded: 128 bytes are
//! advanced by carry-less multiplication and XORed into the next 128 (V. Gopal et al., "Fast CRC Computation
//! for Generic Polynomials Using PCLMULQDQ Instruction", Intel 2009). The other half goes through the CRC32C
//! instruction, in four streams to hide its three-cycle latency.
//!
//! ```text
//! | folded, N / 2 | stream a, N / 8 | b, N / 8 | c, N / 8 | d, N / 8 |
//! ```
//!
//! Polynomials are bit-reflected, as in the CPU: the highest bit is the constant term. A `state` in this
//! module is the CRC register state, which is the complement of the final CRC32C.

use std::arch::x86_64::{
    __m256i, _mm_clmulepi64_si128, _mm_crc32_u64, _mm_cvtsi64_si128, _mm_cvtsi128_si64, _mm_extract_epi64,
    _mm_set_epi64x, _mm_xor_si128, _mm256_castsi256_si128, _mm256_clmulepi64_epi128,
    _mm256_extracti128_si256, _mm256_set_epi64x, _mm256_setzero_si256, _mm256_xor_si256,
};

/// Bytes processed at a time. Shorter inputs use the CRC instruction alone, because combining the partial
/// results takes about 50 cycles.
const BLOCK_BYTES: usize = 16 << 10;
const STREAM_BYTES: usize = BLOCK_BYTES / 8;

const POLYNOMIAL: u32 = 0x82f6_3b78;

/// `a` × `b` modulo the polynomial.
const fn product(a: u32, mut b: u32) -> u32 {
    let (mut state, mut bit) = (0, 1 << 31);
    while bit > 0 {
        if a & bit != 0 {
            state ^= b;
        }
        b = (b >> 1) ^ if b & 1 == 1 { POLYNOMIAL } else { 0 };
        bit >>= 1;
    }
    state
}

/// x^`n` modulo the polynomial.
const fn power(mut n: usize) -> u32 {
    let (mut power, mut factor) = (1 << 31, 1 << 30);
    while n > 0 {
        if n & 1 == 1 {
            power = product(power, factor);
        }
        factor = product(factor, factor);
        n >>= 1;
    }
    power
}

/// Folding constants that advance a 16-byte lane by `bytes`: one for its first 8 bytes and one for its
/// second.
const fn fold_constants(bytes: usize) -> [i64; 2] {
    [power(8 * bytes + 31) as i64, power(8 * bytes - 33) as i64]
}

/// The factor that advances a CRC state past `bytes` following bytes. The CRC instruction does the final
/// reduction.
const fn shift_factor(bytes: usize) -> i64 {
    power(8 * bytes - 33) as i64
}

type Word = [u8; 8];

/// Splits `part` into groups of `N` words.
fn word_groups<const N: usize>(part: &[u8]) -> &[[Word; N]] {
    part.as_chunks::<8>().0.as_chunks::<N>().0
}

#[target_feature(enable = "avx2")]
fn vector(words: &[Word; 4]) -> __m256i {
    let [a, b, c, d] = words.map(i64::from_le_bytes);
    _mm256_set_epi64x(d, c, b, a)
}

/// Advances `from` by the given folding constants and XORs it with `to`.
#[target_feature(enable = "avx2,vpclmulqdq")]
fn fold(from: __m256i, [first, second]: [i64; 2], to: __m256i) -> __m256i {
    let factors = _mm256_set_epi64x(second, first, second, first);
    let first = _mm256_clmulepi64_epi128::<0x00>(from, factors);
    let second = _mm256_clmulepi64_epi128::<0x11>(from, factors);
    _mm256_xor_si256(_mm256_xor_si256(first, to), second)
}

/// Reduces 32 folded bytes to a CRC state.
#[target_feature(enable = "avx2,vpclmulqdq,pclmulqdq,sse4.2")]
fn folded(bytes: __m256i) -> u64 {
    let (from, to) = (_mm256_castsi256_si128(bytes), _mm256_extracti128_si256::<1>(bytes));
    let [first, second] = const { fold_constants(16) };
    let factors = _mm_set_epi64x(second, first);
    let first = _mm_clmulepi64_si128::<0x00>(from, factors);
    let second = _mm_clmulepi64_si128::<0x11>(from, factors);
    let last = _mm_xor_si128(_mm_xor_si128(first, to), second);
    let state = _mm_crc32_u64(0, _mm_cvtsi128_si64(last) as u64);
    _mm_crc32_u64(state, _mm_extract_epi64::<1>(last) as u64)
}

#[target_feature(enable = "sse4.2")]
fn update(state: u64, words: &[Word; 4]) -> u64 {
    words.iter().fold(state, |state, word| _mm_crc32_u64(state, u64::from_le_bytes(*word)))
}

#[target_feature(enable = "pclmulqdq")]
fn shift(state: u64, factor: i64) -> u64 {
    let product = _mm_clmulepi64_si128::<0>(_mm_cvtsi64_si128(state as i64), _mm_cvtsi64_si128(factor));
    _mm_cvtsi128_si64(product) as u64
}

/// Extends the CRC state `initial_state` with one block.
#[target_feature(enable = "avx2,vpclmulqdq,pclmulqdq,sse4.2")]
fn block(initial_state: u64, block: &[u8; BLOCK_BYTES]) -> u64 {
    let (vectors, streams) = block.split_at(4 * STREAM_BYTES);
    let (ab, cd) = streams.split_at(2 * STREAM_BYTES);
    let ((a, b), (c, d)) = (ab.split_at(STREAM_BYTES), cd.split_at(STREAM_BYTES));
    let mut vector_states = [_mm256_setzero_si256(); 4];
    let mut states = [0; 4];
    let vectors = word_groups::<4>(vectors).as_chunks::<4>().0.iter();
    let streams = word_groups(a).iter().zip(word_groups(b)).zip(word_groups(c)).zip(word_groups(d));
    for (next, (((a, b), c), d)) in vectors.zip(streams) {
        for (state, next) in vector_states.iter_mut().zip(next) {
            *state = fold(*state, const { fold_constants(128) }, vector(next));
        }
        for (state, next) in states.iter_mut().zip([a, b, c, d]) {
            *state = update(*state, next);
        }
    }
    let [first, second, third, fourth] = vector_states;
    let last = fold(first, const { fold_constants(96) }, fourth);
    let last = fold(second, const { fold_constants(64) }, fold(third, const { fold_constants(32) }, last));
    let [a, b, c, d] = states;
    let combined = shift(initial_state, const { shift_factor(BLOCK_BYTES) })
        ^ shift(folded(last), const { shift_factor(4 * STREAM_BYTES) })
        ^ shift(a, const { shift_factor(3 * STREAM_BYTES) })
        ^ shift(b, const { shift_factor(2 * STREAM_BYTES) })
        ^ shift(c, const { shift_factor(STREAM_BYTES) });
    _mm_crc32_u64(0, combined) ^ d
}

#[target_feature(enable = "avx2,vpclmulqdq,pclmulqdq,sse4.2")]
fn blocks(crc: u32, blocks: &[[u8; BLOCK_BYTES]]) -> u32 {
    // The CRC state fits in 32 bits.
    !(blocks.iter().fold(u64::from(!crc), |state, next| block(state, next)) as u32)
}

/// Processes all full blocks of `data` if the CPU supports it. Returns the updated CRC and the remaining
/// bytes.
#[expect(unsafe_code, reason = "calls functions that need CPU features detected at run time")]
pub(super) fn append(crc: u32, data: &[u8]) -> (u32, &[u8]) {
    let (full_blocks, rest) = data.as_chunks();
    let is_supported = || {
        is_x86_feature_detected!("vpclmulqdq")
            && is_x86_feature_detected!("avx2")
            && is_x86_feature_detected!("pclmulqdq")
            && is_x86_feature_detected!("sse4.2")
    };
    if full_blocks.is_empty() || !is_supported() {
        return (crc, data);
    }
    // SAFETY: the CPU features were detected above. `blocks` has no other precondition and uses no raw
    // pointers.
    (unsafe { blocks(crc, full_blocks) }, rest)
}
