//! Reed-Solomon parity over GF(2^16).
//!
//! The library has two codes, and its default chooses between them, so this names the high-rate code. Its output is
//! stable across versions only for lengths that are multiples of 64.

use bytes::Bytes;
use hay_common::tiers::Scheme;
use reed_solomon_simd::engine::{DefaultEngine, Engine, tables, utils};
use reed_solomon_simd::rate::{EncoderWork, HighRateDecoder, HighRateEncoder, RateDecoder, RateEncoder};

pub type ParityError = reed_solomon_simd::Error;

/// A group holds the low bytes of 32 field elements, then their high bytes.
const GROUP_BYTES: usize = 64;

/// Computes the parity of equally long parts of the data shards. `work` keeps the library's buffer.
pub(super) fn encode(
    scheme: Scheme,
    data: &[impl AsRef<[u8]>],
    work: &mut Option<EncoderWork>,
) -> Result<Vec<Vec<u8>>, ParityError> {
    let bytes = data.first().map_or(0, |part| part.as_ref().len());
    let mut encoder =
        HighRateEncoder::new(scheme.data(), scheme.parity(), bytes, DefaultEngine::new(), work.take())?;
    data.iter().try_for_each(|part| encoder.add_original_shard(part))?;
    let parity = encoder.encode()?.recovery_iter().map(<[u8]>::to_vec).collect();
    *work = Some(encoder.into_parts().1);
    Ok(parity)
}

/// The coefficients that compute one shard from K others.
///
/// Each call of the library's decoder evaluates a polynomial over the whole field, which costs more than a small
/// read. The code is linear, so decoding unit vectors once gives coefficients for all later reads.
#[derive(Debug, Clone)]
pub struct Recipe(Vec<u16>);

impl Recipe {
    /// The alignment of the ranges that can be reconstructed.
    pub const ALIGN_BYTES: u64 = GROUP_BYTES as u64;

    /// Derives the recipe for shard `target` from the shards numbered `sources`.
    pub fn new(scheme: Scheme, sources: &[usize], target: usize) -> Result<Self, ParityError> {
        // The field's 1 is the integer 1.
        let unit = |at: usize| -> Vec<u8> { (0..GROUP_BYTES).map(|byte| u8::from(byte == at)).collect() };
        let mut decoder =
            HighRateDecoder::new(scheme.data(), scheme.parity(), GROUP_BYTES, DefaultEngine::new(), None)?;
        for (at, number) in sources.iter().enumerate() {
            match number.checked_sub(scheme.data()) {
                None => decoder.add_original_shard(*number, unit(at))?,
                Some(parity) => decoder.add_recovery_shard(parity, unit(at))?,
            }
        }
        let decoded = decoder.decode()?;
        let data_shard = |number| match sources.iter().position(|source| *source == number) {
            Some(at) => unit(at),
            None => decoded.restored_original(number).unwrap_or_default().to_vec(),
        };
        let mut shards: Vec<Vec<u8>> = (0..scheme.data()).map(data_shard).collect();
        shards.extend(encode(scheme, &shards, &mut None)?);
        let unknown =
            ParityError::InvalidRecoveryShardIndex { recovery_count: scheme.parity(), index: target };
        let (low, high) = shards.get(target).ok_or(unknown)?.split_at(GROUP_BYTES / 2);
        let elements = low.iter().zip(high).map(|(low, high)| u16::from_le_bytes([*low, *high]));
        Ok(Self(elements.take(sources.len()).collect()))
    }

    /// Computes an aligned range of the target from the same range of each source, in the order given to `new`.
    pub fn apply(&self, parts: &[Bytes]) -> Vec<u8> {
        let (engine, logarithms) = (DefaultEngine::new(), &tables::get_exp_log().log);
        let groups = parts.iter().map(|part| part.len() / GROUP_BYTES).min().unwrap_or(0);
        let mut sum = vec![[0; GROUP_BYTES]; groups];
        // Short runs keep the product in the CPU's first cache.
        const RUN_GROUPS: usize = 128;
        let mut product = Vec::with_capacity(RUN_GROUPS);
        for (part, coefficient) in parts.iter().zip(&self.0).filter(|(_, coefficient)| **coefficient != 0) {
            let logarithm = logarithms.get(usize::from(*coefficient)).copied().unwrap_or(0);
            for (sum, run) in sum.chunks_mut(RUN_GROUPS).zip(part.as_chunks().0.chunks(RUN_GROUPS)) {
                run.clone_into(&mut product);
                product.truncate(sum.len());
                engine.mul(&mut product, logarithm);
                utils::xor(sum, &product);
            }
        }
        sum.into_flattened()
    }
}
