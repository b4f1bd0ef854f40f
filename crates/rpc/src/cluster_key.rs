//! The cluster's Ed25519 key and its file.
//!
//! The file is text with one `name value` pair per line, and has mode 0600:
//!
//! ```text
//! haystore-cluster-key 1
//! cluster 6f9b1c2e-…
//! seed 64 hex characters
//! check 16 hex characters: the first 8 bytes of SHA-256 over the lines above
//! ```
//!
//! A rotated key has version 2. Its `seed` follows any `retired` lines. During a rotation, it also either follows
//! a `previous` line or precedes a `next` line.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

use hay_common::disk::{Disk, OpenMode, atomic_publish, read_exact_at};
use hay_common::ids::ClusterId;
use hay_common::random::Random;
use ring::digest::{SHA256, digest};
use ring::signature::{ED25519, Ed25519KeyPair, KeyPair, UnparsedPublicKey};

use super::rotation::{Seed, Seeds};
use crate::limits::RETIRED_SEEDS_MAX;

/// Larger than any valid key file.
const FILE_BYTES_MAX: u64 = 1024 + 160 * RETIRED_SEEDS_MAX as u64;
const FIRST_LINE: &str = "haystore-cluster-key 1";
const ROTATED_FIRST_LINE: &str = "haystore-cluster-key 2";

/// Bytes of an Ed25519 signature.
pub(crate) const SIGNATURE_BYTES: usize = 64;

/// The public half of a cluster's key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct PublicKey {
    pub current: [u8; 32],
    /// Also accepted, during a rotation.
    alternate: Option<[u8; 32]>,
}

impl PublicKey {
    /// Verifies `signature` over the concatenation of `parts`.
    pub(crate) fn verify_signature(&self, parts: [&[u8]; 2], signature: &[u8]) -> bool {
        let verifies =
            |key: [u8; 32]| UnparsedPublicKey::new(&ED25519, key).verify(&parts.concat(), signature).is_ok();
        verifies(self.current) || self.alternate.is_some_and(verifies)
    }
}

/// The key that signs credentials and write leases. Its `Debug` output omits the secret.
pub struct ClusterKey {
    cluster: ClusterId,
    seeds: Seeds,
    pair: Ed25519KeyPair,
    public: PublicKey,
}

impl fmt::Debug for ClusterKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterKey").field("cluster", &self.cluster).finish_non_exhaustive()
    }
}

/// An error in loading or creating the cluster key.
#[derive(Debug, thiserror::Error)]
pub enum KeyFileError {
    #[error("cannot read or write the cluster key {path}")]
    Io {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// The file is corrupt.
    #[error("the cluster key {path} is damaged ({reason}); restore it from a backup")]
    Damaged {
        path: PathBuf,
        /// Describes the problem without revealing the file's content.
        reason: &'static str,
    },
    /// The file was written by a newer version.
    #[error("the cluster key {path} was written by a newer version of hay")]
    Newer { path: PathBuf },
    /// The seed is not a valid Ed25519 key.
    #[error("the cluster key's seed is not a valid Ed25519 key")]
    BadSeed,
}

impl ClusterKey {
    /// Creates a key from its 32-byte secret seed.
    pub fn from_seed(cluster: ClusterId, seed: &[u8; 32]) -> Result<Self, KeyFileError> {
        Self::from_seeds(cluster, Seeds::new(Seed(*seed)))
    }

    pub fn from_seeds(cluster: ClusterId, seeds: Seeds) -> Result<Self, KeyFileError> {
        let pair_of =
            |seed: Seed| Ed25519KeyPair::from_seed_unchecked(&seed.0).map_err(|_| KeyFileError::BadSeed);
        // ring's Ed25519 keys have 32 bytes.
        let public_of =
            |pair: &Ed25519KeyPair| <[u8; 32]>::try_from(pair.public_key().as_ref()).unwrap_or_default();
        let (pair, alternate) = (pair_of(seeds.current)?, seeds.alternate().map(pair_of).transpose()?);
        let public = PublicKey { current: public_of(&pair), alternate: alternate.as_ref().map(public_of) };
        Ok(Self { cluster, seeds, pair, public })
    }

    /// Loads the key from `path`. If the file does not exist, generates a key for a new cluster and writes it
    /// durably. Performs blocking I/O.
    pub fn load_or_create(disk: &dyn Disk, path: &Path, random: &dyn Random) -> Result<Self, KeyFileError> {
        if let Some(key) = Self::load(disk, path)? {
            return Ok(key);
        }
        let mut seed = [0; 32];
        random.fill(&mut seed);
        let key = Self::from_seed(ClusterId::from_random(random.u128()), &seed)?;
        key.store(disk, path)?;
        Ok(key)
    }

    /// Replaces the file at `path` atomically. Performs blocking I/O.
    pub fn store(&self, disk: &dyn Disk, path: &Path) -> Result<(), KeyFileError> {
        atomic_publish(disk, path, self.file_text().as_bytes())
            .map_err(|source| KeyFileError::Io { path: path.to_owned(), source })
    }

    /// Loads the key from `path`, or returns `None` if the file does not exist. Performs blocking I/O.
    pub fn load(disk: &dyn Disk, path: &Path) -> Result<Option<Self>, KeyFileError> {
        let io = |source| KeyFileError::Io { path: path.to_owned(), source };
        let damaged = |reason| KeyFileError::Damaged { path: path.to_owned(), reason };
        let Some(len) = disk.file_len(path).map_err(io)? else { return Ok(None) };
        if len > FILE_BYTES_MAX {
            return Err(damaged("the file is too large"));
        }
        let mut bytes = vec![0; len as usize];
        let file = disk.open(path, OpenMode::Read).map_err(io)?;
        read_exact_at(file.as_ref(), &mut bytes, 0).map_err(io)?;
        let text = hay_common::text_file::decode(&bytes).map_err(|_| damaged("the file is not UTF-8"))?;
        match parse(&text) {
            Ok((cluster, seeds)) => Self::from_seeds(cluster, seeds).map(Some),
            Err(ParseError::Newer) => Err(KeyFileError::Newer { path: path.to_owned() }),
            Err(ParseError::Damaged(reason)) => Err(damaged(reason)),
        }
    }

    /// The cluster that the key belongs to.
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// The public key that verifies this key's signatures.
    pub fn public(&self) -> PublicKey {
        self.public
    }

    /// Signs the concatenation of `parts`. The first part is a domain separator, so a signature of one kind
    /// is never valid as another.
    pub(crate) fn sign(&self, parts: [&[u8]; 2]) -> [u8; SIGNATURE_BYTES] {
        let mut out = [0; SIGNATURE_BYTES];
        let signature = self.pair.sign(&parts.concat());
        out.copy_from_slice(signature.as_ref().first_chunk().unwrap_or(&[0; SIGNATURE_BYTES]));
        out
    }

    /// The seeds from which all other secrets derive.
    pub fn seeds(&self) -> &Seeds {
        &self.seeds
    }

    fn file_text(&self) -> String {
        let Seeds { retired, previous, current, next } = &self.seeds;
        let first_line = if self.seeds.last_step().is_some() { ROTATED_FIRST_LINE } else { FIRST_LINE };
        let mut body = format!("{first_line}\ncluster {}\n", self.cluster);
        let mut write = |name: &str, seeds: &[Seed]| {
            body.extend(seeds.iter().map(|seed| format!("{name} {}\n", hex::encode(seed.0))));
        };
        write("retired", retired);
        write("previous", previous.as_slice());
        write("seed", &[*current]);
        write("next", next.as_slice());
        let check = checksum(&body);
        format!("{body}check {check}\n")
    }
}

fn checksum(body: &str) -> String {
    let digest = digest(&SHA256, body.as_bytes());
    hex::encode(digest.as_ref().first_chunk::<8>().unwrap_or(&[0; 8]))
}

enum ParseError {
    Newer,
    Damaged(&'static str),
}

fn parse(text: &str) -> Result<(ClusterId, Seeds), ParseError> {
    use ParseError::Damaged;
    let mut lines = text.lines().peekable();
    match lines.next() {
        Some(FIRST_LINE | ROTATED_FIRST_LINE) => {}
        Some(other) if other.starts_with("haystore-cluster-key ") => return Err(ParseError::Newer),
        Some(_) | None => return Err(Damaged("unrecognised first line")),
    }
    let mut field = |name: &str| {
        lines
            .next_if(|line| line.starts_with(name))
            .and_then(|line| line.strip_prefix(name))
            .map(str::trim_start)
    };
    let cluster = field("cluster ").ok_or(Damaged("missing cluster line"))?;
    let retired: Vec<&str> = std::iter::from_fn(|| field("retired ")).collect();
    let previous = field("previous ");
    let seed = field("seed ").ok_or(Damaged("missing seed line"))?;
    let next = if previous.is_none() { field("next ") } else { None };
    let check = field("check ").ok_or(Damaged("missing check line"))?;
    let body_bytes = text.find("check ").and_then(|end| text.get(..end)).unwrap_or_default();
    if checksum(body_bytes) != check {
        return Err(Damaged("checksum mismatch"));
    }
    let cluster = cluster.parse().map_err(|_| Damaged("invalid cluster id"))?;
    let seeds = Seeds {
        retired: retired.into_iter().map(parse_seed).collect::<Result<_, _>>()?,
        previous: previous.map(parse_seed).transpose()?,
        current: parse_seed(seed)?,
        next: next.map(parse_seed).transpose()?,
    };
    Ok((cluster, seeds))
}

fn parse_seed(seed: &str) -> Result<Seed, ParseError> {
    let mut bytes = [0; 32];
    hex::decode_to_slice(seed, &mut bytes)
        .map_err(|_| ParseError::Damaged("the seed is not 64 hex characters"))?;
    Ok(Seed(bytes))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    use hay_common::disk::RealDisk;
    use hay_common::random::SeededRandom;

    use super::*;

    #[test]
    fn key_file_is_private_and_reloads() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("cluster.key");
        let disk = RealDisk::shared();
        assert!(ClusterKey::load(disk.as_ref(), &path).unwrap().is_none());
        let random = SeededRandom::shared(1);
        let created = ClusterKey::load_or_create(disk.as_ref(), &path, random.as_ref()).unwrap();
        let read = ClusterKey::load_or_create(disk.as_ref(), &path, random.as_ref()).unwrap();
        assert_eq!((created.cluster(), created.public()), (read.cluster(), read.public()));
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        let shown = format!("{created:?}");
        assert!(!shown.contains(&hex::encode(created.seeds.current.0)) && !shown.contains("seed"), "{shown}");
    }

    #[test]
    fn corrupt_key_file_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("cluster.key");
        let disk = RealDisk::shared();
        ClusterKey::load_or_create(disk.as_ref(), &path, SeededRandom::shared(2).as_ref()).unwrap();
        let intact = fs::read(&path).unwrap();
        for at in 0..intact.len() - 1 {
            let mut changed = intact.clone();
            changed[at] ^= 1;
            fs::write(&path, &changed).unwrap();
            assert!(ClusterKey::load(disk.as_ref(), &path).is_err(), "byte {at} changed");
            fs::write(&path, &intact[..at]).unwrap();
            assert!(ClusterKey::load(disk.as_ref(), &path).is_err(), "truncated at {at}");
        }
        let newer = String::from_utf8(intact).unwrap().replace("key 1", "key 3");
        fs::write(&path, newer).unwrap();
        assert!(matches!(ClusterKey::load(disk.as_ref(), &path), Err(KeyFileError::Newer { .. })));
    }
}
