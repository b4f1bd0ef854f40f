//! Encrypts spilled data with a key that exists only in this process, so uploads cannot be recovered from the disk. The
//! authentication tags stay in memory and also detect corruption.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, Tag, UnboundKey};
use ring::rand::{SecureRandom, SystemRandom};

const TAG_BYTES: usize = 16;

/// The cipher for spill files.
pub(super) struct SpillCipher {
    key: LessSafeKey,
    /// Counter that gives each piece a unique nonce.
    pieces: AtomicU64,
}

/// The length, nonce and tag of one encrypted piece.
pub(super) struct Piece {
    pub(super) bytes: usize,
    number: u64,
    tag: [u8; TAG_BYTES],
}

fn encryption_failed() -> io::Error {
    io::Error::other("cannot encrypt spilled data")
}

fn nonce(number: u64) -> Nonce {
    let mut nonce = [0; NONCE_LEN];
    nonce.iter_mut().zip(number.to_be_bytes()).for_each(|(to, byte)| *to = byte);
    Nonce::assume_unique_for_key(nonce)
}

impl SpillCipher {
    /// Generates a random key that never leaves the process.
    pub(super) fn new() -> io::Result<Self> {
        let mut key = [0; 32];
        SystemRandom::new()
            .fill(&mut key)
            .map_err(|_| io::Error::other("cannot get random bytes from the operating system"))?;
        let key = UnboundKey::new(&AES_256_GCM, &key).map_err(|_| encryption_failed())?;
        Ok(Self { key: LessSafeKey::new(key), pieces: AtomicU64::new(0) })
    }

    /// Encrypts bytes in place.
    pub(super) fn encrypt(&self, bytes: &mut [u8]) -> io::Result<Piece> {
        let number = self.pieces.fetch_add(1, Ordering::Relaxed);
        let encrypted = self.key.seal_in_place_separate_tag(nonce(number), Aad::empty(), bytes);
        let tag = encrypted.map_err(|_| encryption_failed())?;
        let tag = tag.as_ref().first_chunk().copied().unwrap_or_default();
        Ok(Piece { bytes: bytes.len(), number, tag })
    }

    /// Decrypts bytes in place, and returns whether they are intact.
    pub(super) fn decrypt(&self, piece: &Piece, bytes: &mut [u8]) -> bool {
        let tag = Tag::from(piece.tag);
        self.key.open_in_place_separate_tag(nonce(piece.number), Aad::empty(), tag, bytes, 0..).is_ok()
    }
}
