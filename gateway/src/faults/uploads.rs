//! Tests of sequential uploads with arbitrarily truncated bodies and disappearing copies.

use hay_client::filer::{Attributes, Upload, UploadSeen};
use hay_common::ids::{PrincipalId, UploadId};
use hay_common::limits::CHUNK_BYTES_MAX;
use hay_proto::v1;

use super::*;
use crate::ingest::digest::Digest as Announced;
use crate::resumable::Ongoing;
use crate::resumable::append::{Appended, append, append_whole};

fn end(listed: &[v1::LocatedChunk]) -> u64 {
    listed.last().map_or(0, |last| last.offset + u64::from(last.chunk.as_ref().unwrap().size))
}

/// Simulates the filer adding pieces to an upload that is shorter than one chunk.
pub(super) fn take(listed: &mut Vec<v1::LocatedChunk>, take: v1::TakeChunks) {
    assert_eq!(take.behind, Some(end(listed)), "it goes on behind what there is");
    if take.offset == 0 {
        listed.clear();
    }
    assert_eq!(take.offset, end(listed));
    for v1::ChunkRef { chunk, new_copy } in take.chunks {
        let (number, offset) = (listed.len() as u32, end(listed));
        listed.push(v1::LocatedChunk { number, offset, chunk, copy: new_copy, ..Default::default() });
    }
}

/// An upload, and all bytes sent to it.
struct Growing {
    inner: Inner,
    app: Arc<App>,
    sent: Vec<u8>,
}

impl Growing {
    fn new() -> Self {
        let inner = Inner::default();
        let app = app_with(&inner, GatewayConfig { compress: false, ..GatewayConfig::default() });
        Self { inner, app, sent: Vec::new() }
    }

    fn upload(&self) -> (Ongoing, Upload) {
        let id = UploadId::from_random(9);
        let world = self.inner.0.lock();
        let seen = UploadSeen { chunks: world.listed.len() as u32, bytes: end(&world.listed), replaced: 0 };
        let upload = Upload {
            id,
            path: "a/file".into(),
            attributes: Attributes::default(),
            size: None,
            piece_bytes: None,
            digest: None,
            note: String::new(),
            begun_ms: 0,
            expires_ms: u64::MAX,
            seen,
            begun_by: PrincipalId::from_random(7),
        };
        (Ongoing { id, caller: caller(), begun_by: None }, upload)
    }

    /// Sends `bytes` in a body whose declared length, `announced`, may be larger.
    async fn send(&mut self, bytes: &[u8], announced: usize, digest: Option<Announced>) -> Appended {
        let clock = ManualClock::at(0);
        let steps = bytes.chunks(5_000).map(|part| (Duration::ZERO, data(part))).collect();
        let reader = BodyReader::new(scripted(steps, clock.clone()), Some(announced as u64), rules(), clock);
        let chunker = Chunker::new(reader, self.app.uploads.clone(), CHUNK_BYTES_MAX);
        let (at, upload) = self.upload();
        let appended = match digest {
            None => append(&self.app, &at, &upload, chunker).await,
            Some(digest) => append_whole(&self.app, &at, &upload, digest, chunker).await,
        };
        let appended =
            appended.unwrap_or_else(|failure| Appended { end: self.sent.len() as u64, fault: Some(failure) });
        self.sent.extend(&bytes[..appended.end as usize - self.sent.len()]);
        assert!(self.stored() == self.sent, "{} bytes have come", self.sent.len());
        nothing_is_held(&self.app, "after a body").await;
        appended
    }

    /// Returns the upload's data by reading the needles that the filer lists.
    fn stored(&self) -> Vec<u8> {
        let world = self.inner.0.lock();
        let needle = |located: &v1::LocatedChunk| {
            let copy: Copy = located.copy.clone().unwrap().try_into().unwrap();
            let Location::Volume { volume, cookie } = copy.location else { panic!("it is in a volume") };
            world.needles.get(&(volume.0, cookie.0)).unwrap().to_vec()
        };
        world.listed.iter().flat_map(needle).collect()
    }
}

#[tokio::test]
async fn an_upload_keeps_all_that_came_of_bodies_that_are_cut_anywhere() {
    for seed in 0..6 {
        let (random, mut growing) = (SeededRandom::shared(seed), Growing::new());
        // Send enough pieces to force a merge.
        for step in 0..150 {
            let of = format!("seed {seed}, body {step}");
            let announced = 1 + random.u32() as usize % 20_000;
            let is_cut = random.u32().is_multiple_of(2);
            let mut bytes = vec![0; if is_cut { random.u32() as usize % announced } else { announced }];
            random.fill(&mut bytes);
            if random.u32().is_multiple_of(16) {
                growing.inner.0.lock().commit_failures.push_back(ErrorCode::CopyGone);
            }
            let had = growing.sent.len();
            let appended = growing.send(&bytes, announced, None).await;
            assert_eq!(appended.end as usize, had + bytes.len(), "{of}: {:?}", appended.fault);
            assert_eq!(appended.fault.map(|f| f.code), is_cut.then_some(ErrorCode::IncompleteBody), "{of}");
        }
        growing.inner.0.lock().commit_failures.clear();
        assert!(growing.inner.0.lock().listed.len() < 64);
    }
}

#[tokio::test]
async fn a_body_with_a_checksum_is_taken_whole_or_not_at_all() {
    let mut growing = Growing::new();
    let (first, second) = (vec![1; 70_000], vec![2; 70_000]);
    let right = |bytes: &[u8]| Some(Announced::Sha256(sha(bytes).0));
    growing.send(&first, first.len(), right(&first)).await;
    for (sent, digest, code) in [
        (&second[..], right(&first), ErrorCode::DigestMismatch),
        (&second[..9_000], right(&second), ErrorCode::IncompleteBody),
    ] {
        let appended = growing.send(sent, second.len(), digest).await;
        assert_eq!((appended.end, appended.fault.map(|f| f.code)), (70_000, Some(code)));
    }
    let appended = growing.send(&second, second.len(), right(&second)).await;
    assert_eq!((appended.end, appended.fault), (140_000, None));
}

#[tokio::test]
async fn an_upload_that_can_not_go_on_says_how_far_it_is() {
    let mut growing = Growing::new();
    growing.send(&[1; 10_000], 10_000, None).await;
    for code in [ErrorCode::QuotaExceeded, ErrorCode::UploadConflict] {
        growing.inner.0.lock().commit_failures.push_back(code);
        let appended = growing.send(&[2; 10_000], 10_000, None).await;
        assert_eq!((appended.end, appended.fault.map(|f| f.code)), (10_000, Some(code)));
    }
    growing.inner.0.lock().append_failures.extend([ErrorCode::StorageFull; 20]);
    let appended = growing.send(&[2; 10_000], 10_000, None).await;
    assert_eq!((appended.end, appended.fault.map(|f| f.code)), (10_000, Some(ErrorCode::StorageFull)));
}
