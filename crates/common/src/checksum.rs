//! CRC32C of data of any length. For long inputs it is faster than the CPU's CRC instruction alone (see
//! docs/design/large-files.md).

#[cfg(target_arch = "x86_64")]
mod folded;

/// The CRC32C of `data`.
pub fn crc32c(data: &[u8]) -> u32 {
    crc32c_append(0, data)
}

/// Extends `crc`, the CRC32C of the preceding bytes, with `data`.
pub fn crc32c_append(crc: u32, data: &[u8]) -> u32 {
    #[cfg(target_arch = "x86_64")]
    let (crc, data) = folded::append(crc, data);
    crc32c::crc32c_append(crc, data)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn matches_standard_test_vectors() {
        // Test vectors from RFC 3720, B.4, and the standard check value.
        let ascending: Vec<u8> = (0..32).collect();
        for (data, sum) in
            [(&[0; 32][..], 0x8a91_36aa), (&[0xff; 32], 0x62a8_ab43), (&ascending, 0x46dd_794e)]
        {
            assert_eq!(crc32c(data), sum);
        }
        assert_eq!(crc32c(b"123456789"), 0xe306_9283);
        // Compare an input that is long enough to be folded against a bit-by-bit reference implementation.
        let long: Vec<u8> = (0..200_000_u32).map(|i| (i * 7 + i / 251) as u8).collect();
        let reference_crc = long.iter().fold(!0_u32, |crc, byte| {
            (0..8)
                .fold(crc ^ u32::from(*byte), |crc, _| (crc >> 1) ^ (0x82f6_3b78 & (crc & 1).wrapping_neg()))
        });
        assert_eq!(crc32c(&long), !reference_crc);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(300))]

        #[test]
        fn matches_reference_at_any_length_and_alignment(
            seed in any::<u64>(),
            crc in any::<u32>(),
            start in 0_usize..64,
            // Any length, or one close to a block boundary.
            len in prop_oneof![0_usize..300_000, (1_usize..5, 0_usize..200).prop_map(|(n, more)| n * (64 << 10) + more - 100)],
        ) {
            let mut data = vec![0; start + len];
            crate::random::Random::fill(crate::random::SeededRandom::shared(seed).as_ref(), &mut data);
            let data = &data[start..];
            prop_assert_eq!(crc32c_append(crc, data), crc32c::crc32c_append(crc, data));
        }
    }
}
