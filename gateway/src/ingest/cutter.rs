//! Where files are cut whose chunks end as their content says: FastCDC, by a table that follows from a secret (docs/design/large-files.md).
//!
//! A hash rolls over the last 64 bytes, and a chunk ends where it is small. It has to be smaller in front of [`CUT_BYTES_USUAL`] than behind, so that most chunks
//! have about as many bytes. Nothing counts but the bytes and where the chunk began: however they arrive, they are cut alike.
//!
//! What is cut so once must be cut so for ever: with other boundaries nothing would be the same as what is stored already.

use std::sync::Arc;

use hay_common::encryption::{Encryption, SealWith};
use hay_common::error::Failure;
use hay_common::limits::{CHUNK_BYTES_MAX, CUT_BYTES_MIN};
use ring::hmac;

use crate::app::App;
use crate::limits::{CUT_BYTES_USUAL, CUT_FILE_BYTES_MAX};

/// Bytes that the hash still knows of: each is shifted out by the 64 behind it.
const WINDOW: usize = 64;

/// Up to which length of a chunk it ends only where the hash is below which number: never, at one byte in 2^23, and at one in 2^19.
const ZONES: [(usize, u64); 3] =
    [(CUT_BYTES_MIN - 1, 0), (CUT_BYTES_USUAL - 1, 1 << (64 - 23)), (CHUNK_BYTES_MAX, 1 << (64 - 19))];

/// What each byte adds to the hash. Who does not have it can't tell where a content that he knows is cut.
pub(crate) struct Boundaries([u64; 256]);

impl Boundaries {
    /// Those that follow from a secret.
    pub(crate) fn new(secret: &[u8; 32]) -> Self {
        let key = hmac::Key::new(hmac::HMAC_SHA256, secret);
        let mut table = [0; 256];
        for (number, four) in (0u8..).zip(table.chunks_mut(4)) {
            let tag = hmac::sign(&key, &[&b"haystore boundaries 1: "[..], &[number]].concat());
            for (entry, bytes) in four.iter_mut().zip(tag.as_ref().chunks(8)) {
                *entry = bytes.first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes));
            }
        }
        Self(table)
    }

    fn of(&self, byte: u8) -> u64 {
        self.0.get(usize::from(byte)).copied().unwrap_or_default()
    }
}

/// Cuts one file.
pub(crate) struct Cutter {
    boundaries: Arc<Boundaries>,
    hash: u64,
    /// Bytes of the file in front of the chunk in work.
    before: u64,
}

impl Cutter {
    pub(crate) fn new(boundaries: Arc<Boundaries>) -> Self {
        Self { boundaries, hash: 0, before: 0 }
    }

    /// How many of the next bytes belong to a chunk that has `have` already, and whether it ends with them.
    pub(crate) fn take(&mut self, have: usize, bytes: &[u8]) -> (usize, bool) {
        let (taken, is_end) = match self.before < CUT_FILE_BYTES_MAX {
            true => self.find(have, bytes),
            // A file has only so many chunks.
            false => {
                let room = CHUNK_BYTES_MAX.saturating_sub(have);
                (room.min(bytes.len()), room <= bytes.len())
            }
        };
        if is_end {
            self.before += (have + taken) as u64;
        }
        (taken, is_end)
    }

    fn find(&mut self, have: usize, bytes: &[u8]) -> (usize, bool) {
        // Where no chunk ends yet only the last bytes matter.
        let mut taken = (CUT_BYTES_MIN - WINDOW).saturating_sub(have).min(bytes.len());
        let (boundaries, mut hash) = (&self.boundaries, self.hash);
        for (end, below) in ZONES {
            let left = bytes.get(taken..).unwrap_or_default();
            let zone = left.get(..end.saturating_sub(have + taken)).unwrap_or(left);
            let found = zone.iter().position(|byte| {
                hash = (hash << 1).wrapping_add(boundaries.of(*byte));
                hash < below
            });
            taken += found.map_or(zone.len(), |at| at + 1);
            if found.is_some() {
                self.hash = hash;
                return (taken, true);
            }
        }
        self.hash = hash;
        (taken, have + taken == CHUNK_BYTES_MAX)
    }
}

/// What cuts a file at a place where contents are sealed so. Where a tenant shares no copies with others, nobody else's files are cut as its own are.
///
/// # Errors
/// `key_unavailable` where they are to be sealed, and the gateway has no master key.
pub(crate) async fn cutter(app: &App, seal: Option<&SealWith>) -> Result<Cutter, Failure> {
    let boundaries = match seal.filter(|seal| seal.encryption == Encryption::Tenant) {
        Some(seal) => Arc::new(Boundaries::new(&app.secrets.open(&seal.key).await?.of_boundaries())),
        None => Arc::clone(&app.boundaries),
    };
    Ok(Cutter::new(boundaries))
}

#[cfg(test)]
pub(crate) mod tests {
    use hay_common::random::SeededRandom;

    use super::*;

    pub(crate) fn cutter(secret: u8) -> Cutter {
        Cutter::new(Arc::new(Boundaries::new(&[secret; 32])))
    }

    /// Bytes that any program can make again: the upper half of a linear congruential generator.
    fn noise(mut state: u64, len: usize) -> Vec<u8> {
        let mut next = || {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (state >> 32) as u32
        };
        (0..len.div_ceil(4)).flat_map(|_| next().to_le_bytes()).take(len).collect()
    }

    /// The lengths of the chunks when the bytes come in parts, and of what is left.
    fn lengths(mut cutter: Cutter, parts: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Vec<usize> {
        let mut lengths = vec![0];
        for part in parts {
            let mut rest = part.as_ref();
            while !rest.is_empty() {
                let have = lengths.last_mut().unwrap();
                let (taken, is_end) = cutter.take(*have, rest);
                *have += taken;
                rest = &rest[taken..];
                assert!(is_end || rest.is_empty(), "it takes all up to an end");
                if is_end {
                    lengths.push(0);
                }
            }
        }
        lengths
    }

    /// Where the chunks end.
    fn ends(lengths: &[usize]) -> Vec<usize> {
        lengths
            .iter()
            .scan(0, |end, length| {
                *end += length;
                Some(*end)
            })
            .collect()
    }

    /// Whoever changes this has every tenant store its files anew. Another program came to the same by the text above.
    #[test]
    fn golden_boundaries() {
        let bytes = noise(1, 24 << 20);
        assert_eq!(lengths(cutter(1), [&bytes]), GOLDEN);
    }

    const GOLDEN: [usize; 11] = [
        2_578_973, 2_714_023, 2_341_385, 2_338_028, 1_259_613, 2_143_664, 1_054_321, 2_765_983, 3_393_707,
        1_683_122, 2_893_005,
    ];

    #[test]
    fn they_depend_on_the_secret_and_not_on_how_bytes_arrive() {
        let bytes = noise(2, 40 << 20);
        let expected = lengths(cutter(1), [&bytes]);
        assert!(expected.len() > 8, "{expected:?}");
        assert_eq!(expected.iter().sum::<usize>(), bytes.len());
        for part in [1 << 20, 65_536, 7_919] {
            assert_eq!(lengths(cutter(1), bytes.chunks(part)), expected, "in parts of {part}");
        }
        let others = ends(&lengths(cutter(2), [&bytes]));
        let same = ends(&expected).iter().filter(|end| others.contains(end)).count();
        assert_eq!(same, 1, "only the end of the file is the same");
    }

    #[test]
    fn chunks_are_no_shorter_and_no_longer_than_they_may_be() {
        let mut all = Vec::new();
        for (secret, bytes) in [(1, noise(3, 60 << 20)), (1, vec![0; 9 << 20]), (2, vec![0xff; 9 << 20])] {
            let lengths = lengths(cutter(secret), [&bytes]);
            let (_, full) = lengths.split_last().unwrap();
            assert!(
                full.iter().all(|length| (CUT_BYTES_MIN..=CHUNK_BYTES_MAX).contains(length)),
                "{lengths:?}"
            );
            all.push(lengths);
        }
        let mean = (60 << 20) / all[0].len();
        assert!((CUT_BYTES_USUAL..CUT_BYTES_USUAL * 3 / 2).contains(&mean), "{mean} bytes are usual");
    }

    #[test]
    fn behind_a_change_files_are_cut_as_before() {
        let random = SeededRandom::shared(5);
        let bytes = noise(4, 16 << 20);
        let before = ends(&lengths(cutter(1), [&bytes]));
        let mut more = 0;
        for nth in 0..20 {
            let at = if nth == 0 { 0 } else { random.u32() as usize % bytes.len() };
            let (front, behind) = bytes.split_at(at);
            let after = ends(&lengths(cutter(1), [front, b"x", behind]));
            let as_before = |end: &usize| match *end > at {
                true => before.contains(&(end - 1)),
                false => before.contains(end),
            };
            let new = after.iter().filter(|end| !as_before(end)).count();
            // The chunk with the byte ends where it did, or cuts the next ones otherwise, too.
            assert!(new <= 3, "a byte at {at}: {new} other boundaries");
            more += new;
        }
        assert!(more <= 10, "{more} boundaries have moved by 20 bytes");
    }

    #[test]
    fn a_file_without_end_has_no_more_chunks_than_it_may() {
        let mut cutter = Cutter { before: CUT_FILE_BYTES_MAX, ..cutter(1) };
        let bytes = noise(6, CHUNK_BYTES_MAX + 5);
        assert_eq!(cutter.take(0, &bytes), (CHUNK_BYTES_MAX, true));
        assert_eq!(cutter.take(10, &bytes[..5]), (5, false));
        assert_eq!(cutter.take(CHUNK_BYTES_MAX - 5, &bytes[..5]), (5, true));
    }
}
