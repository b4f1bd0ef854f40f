//! The objects of the off-site copy, read from a directory. The first byte chooses the kind of object. The rest
//! is encrypted here as in docs/formats/other.md, so that mutations pass authentication.

use std::path::PathBuf;

use hay_common::clock::ManualClock;
use hay_common::ids::{ClusterId, ContentHash};
use hay_common::offsite::{ObjectId, Placement};
use hay_common::random::SeededRandom;
use hay_metadata::offsite::PlacedContent;
use hay_offsite::{Access, BucketConfig, OffsiteKey, Repository, Stream};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce};
use ring::hkdf::{HKDF_SHA256, Prk};

const SECRET: [u8; 32] = [1; 32];
const ID: ObjectId = ObjectId { point: 1, nonce: [2; 12] };
const HEADER: &[u8] = b"hayOffs\x01sixteen-byte-pad";
const POINT: &str = "points/0000000001";

pub fn seeds() -> Vec<Vec<u8>> {
    let records = b"\x03\0\0\0key\0\0\0\0";
    vec![
        [vec![b'r'], records.to_vec()].concat(),
        [vec![b'z'], compress(records)].concat(),
        [vec![b'p'], vec![1; 160]].concat(),
        [b"d\xff\x10\xf0".to_vec(), Vec::from_iter(0..=250_u8).repeat(2)].concat(),
    ]
}

pub fn check(input: &[u8]) -> bool {
    let (dir, cluster) = (tempfile::tempdir().unwrap(), ClusterId::from_random(1));
    let url = format!("file://{}", dir.path().display());
    let config = BucketConfig { url, ..BucketConfig::default() };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    runtime.block_on(async {
        let key = OffsiteKey::new(cluster, |_| SECRET);
        let repository = Repository::connect(
            config,
            Access::ReadWrite,
            None,
            key,
            ManualClock::at(0),
            SeededRandom::shared(0),
        )
        .unwrap();
        let site = Site { repository, root: dir.path().join(cluster.to_string()) };
        match input {
            [b'r', plain @ ..] => {
                site.reread_part(&compress(plain)).await.inspect(|found| assert_eq!(found, plain)).is_some()
            }
            [b'z', frame @ ..] => site.reread_part(frame).await.is_some(),
            [b'p', plain @ ..] => site.check_point(plain).await,
            [b'd', times, from, to, data @ ..] => {
                site.check_data(&data.repeat(usize::from(*times)), *from, *to).await
            }
            _ => {
                site.write(POINT, input);
                assert!(site.repository.point(1).await.is_err(), "a point was made without the key");
                false
            }
        }
    })
}

struct Site {
    repository: Repository,
    root: PathBuf,
}

impl Site {
    fn write(&self, name: &str, object: &[u8]) {
        let path = self.root.join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, object).unwrap();
    }

    /// Stores a part, and joins the records that are read from it.
    async fn reread_part(&self, frame: &[u8]) -> Option<Vec<u8>> {
        let (name, mut joined) = (format!("metadata/{ID}.0"), Vec::<u8>::new());
        self.write(&name, &seal(&name, HEADER, 0, &[], frame));
        let read = self.repository.read_stream(Stream { id: ID, parts: 1, bytes: 0 }, |records| {
            for record in records {
                joined.extend((record.len() as u32).to_le_bytes());
                joined.extend_from_slice(&record);
            }
            Ok(())
        });
        read.await.ok()?;
        Some(joined)
    }

    async fn check_point(&self, plain: &[u8]) -> bool {
        let store = |plain: &[u8]| self.write(POINT, &seal(POINT, HEADER, 0, &[], &compress(plain)));
        store(plain);
        let Ok(point) = self.repository.point(1).await else { return false };
        store(&postcard::to_vec(&point).unwrap());
        assert_eq!(self.repository.catalog(0).await.unwrap().find(None).await, Ok(point));
        true
    }

    /// Reads a range, whose bounds are in 255ths of the data. Then damages the object.
    async fn check_data(&self, data: &[u8], from: u8, to: u8) -> bool {
        let [from, to] = [from, to].map(|share| data.len() * usize::from(share) / 255);
        if from >= to {
            return false;
        }
        let (name, hash, mut object) = (format!("data/{ID}"), ContentHash([3; 32]), Vec::<u8>::new());
        for frame in data.chunks(64 << 10) {
            object.extend(seal(&name, &[], object.len(), &hash.0, frame));
        }
        let placement = Placement { object: ID, offset: 0 };
        let content = PlacedContent { hash, placement, stored_bytes: data.len() as u32 };
        self.write(&name, &object);
        assert_eq!(self.repository.read(&content, from as u32..to as u32).await.unwrap(), data[from..to]);
        object[to] ^= 1;
        for damaged in [&object[..], &object[..to]] {
            self.write(&name, damaged);
            assert!(self.repository.read(&content, 0..u32::MAX).await.is_err());
        }
        true
    }
}

fn compress(plain: &[u8]) -> Vec<u8> {
    zstd::bulk::compress(plain, 1).unwrap()
}

/// Returns the header, the ciphertext and the tag.
fn seal(name: &str, header: &[u8], offset: usize, associated: &[u8], plain: &[u8]) -> Vec<u8> {
    let (secret, info) = (Prk::new_less_safe(HKDF_SHA256, &SECRET), [name.as_bytes(), &[0], header]);
    let key = LessSafeKey::new(secret.expand(&info, &AES_256_GCM).unwrap().into());
    let nonce = Nonce::try_assume_unique_for_key(&(offset as u128).to_le_bytes()[..12]).unwrap();
    let mut body = plain.to_vec();
    key.seal_in_place_append_tag(nonce, Aad::from(associated), &mut body).unwrap();
    [header, body.as_slice()].concat()
}
