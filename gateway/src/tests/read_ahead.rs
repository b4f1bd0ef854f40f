//! Tests of the reads that a download starts before their turn, on a simulated clock.

use std::ops::Range;

use hay_common::encryption::KeyMaterial;
use hay_common::error::Failure;
use hay_common::limits::MIB;

use super::compressed::{source, text};
use super::encrypted::{config_with_master_key, require_encryption};
use super::slow_downloads::{SLOW_BYTES_PER_S, consume, respond};
use super::*;
use crate::limits::DOWNLOAD_EARLY_PARTS_MAX;
use crate::transfer::download::producer::PartStream;

const CHUNK_BYTES: usize = 5 * MIB;
const FILE_BYTES: usize = 2 * CHUNK_BYTES;
/// Long enough for all tasks to become idle, but not for a client to count as stalled.
const MOMENT: Duration = Duration::from_millis(5);

#[derive(Debug, Clone, Copy, PartialEq)]
enum Form {
    Plain,
    Compressed,
    Encrypted,
    Both,
}

const FORMS: [Form; 4] = [Form::Plain, Form::Compressed, Form::Encrypted, Form::Both];

/// A file of two chunks, whose cookies are their numbers.
struct StoredFile {
    services: FakeServices,
    app: Arc<App>,
    chunks: Vec<LocatedChunk>,
}

static CONTENT: std::sync::LazyLock<Bytes> =
    std::sync::LazyLock::new(|| text(100_003).repeat(FILE_BYTES.div_ceil(100_003)).into());

impl StoredFile {
    async fn new(form: Form) -> Self {
        let services = FakeServices::default();
        let required = require_encryption(&services, 6).await;
        let app = app_with(&services, config_with_master_key());
        let mut chunks = large_chunks(&services)[..2].to_vec();
        for (located, start) in chunks.iter_mut().zip([0, CHUNK_BYTES]) {
            let mut stored = small_body(&CONTENT.slice(start..start + CHUNK_BYTES));
            if matches!(form, Form::Compressed | Form::Both) {
                app.writes.chunk_codec.compress(&mut stored).await;
            }
            if matches!(form, Form::Encrypted | Form::Both) {
                stored.required_encryption = Some(Box::new(required.clone()));
                app.writes.chunk_codec.encrypt(&app.secrets, &located.chunk.hash, &mut stored).await.unwrap();
                let key_material = KeyMaterial { key: required.key.clone(), content_key: Vec::new() };
                located.key_material = Some(Box::new(key_material));
            }
            located.offset = start as u64;
            located.chunk.size = CHUNK_BYTES as u32;
            located.copy.codec = stored.codec;
            located.copy.stored_bytes = stored.data.len() as u32;
            services.0.lock().needles.insert((1, located.number), stored.data.clone());
        }
        Self { services, app, chunks }
    }

    fn download(&self, range: Range<usize>) -> Download {
        let plan = Plan::new(range.start as u64, range.end as u64, self.chunks.clone());
        Download { reads: Arc::clone(&self.app.reads), caller: caller(), source: source(), plan }
    }

    /// Starts a download, and lets it read as far as it will for a client that has taken nothing yet.
    async fn start(&self, range: Range<usize>) -> PartStream {
        let stream = self.download(range).start().await.unwrap();
        tokio::time::sleep(MOMENT).await;
        stream
    }

    /// The stored ranges of a chunk that have been requested, in order of their offsets.
    fn reads_of(&self, chunk: u32) -> Vec<Range<u32>> {
        let fake_state = self.services.0.lock();
        let reads = fake_state.reads.iter().filter(|item| item.cookie == chunk);
        let mut ranges: Vec<_> = reads.map(|item| item.offset..item.offset + item.length).collect();
        ranges.sort_by_key(|range| range.start);
        ranges
    }
}

/// Checks a body that begins at `offset`. Returns the offset at which it ends, and its error.
async fn receive(mut stream: PartStream, mut offset: usize) -> (usize, Option<ErrorCode>) {
    while let Some(piece) = stream.next().await {
        match piece.map_err(|error| error.0) {
            Ok(piece) => {
                assert!(CONTENT[offset..].starts_with(&piece), "at {offset}");
                offset += piece.len();
            }
            Err(Failure { code, .. }) => return (offset, Some(code)),
        }
    }
    (offset, None)
}

#[tokio::test(start_paused = true)]
async fn early_reads_are_charged_and_are_discarded_when_the_client_stalls() {
    for form in FORMS {
        let file = StoredFile::new(form).await;
        let mut stream = file.start(0..FILE_BYTES).await;
        assert_eq!(
            file.reads_of(1).is_empty(),
            form == Form::Encrypted,
            "{form:?}: a stream or a frame table"
        );
        let held_while_fast = file.app.buffers.held();
        tokio::time::sleep(TEST_TIMEOUT).await;
        let held = file.app.buffers.held();
        assert!(held_while_fast >= held + 2 * MIB as u64, "{form:?}: {held_while_fast} and {held}");
        assert_eq!(Arc::strong_count(&file.services.0.lock().open_reads), 1, "{form:?}: no stream is open");
        let queued = std::iter::from_fn(|| stream.next().now_or_never().flatten());
        let queued_bytes: usize = queued.map(|piece| piece.unwrap().len()).sum();
        assert_eq!(held, queued_bytes as u64, "{form:?}");
        assert_eq!(receive(stream, queued_bytes).await, (FILE_BYTES, None), "{form:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn early_parts_take_only_spare_memory() {
    let mut reads = Vec::new();
    for is_spare in [false, true] {
        let file = StoredFile::new(Form::Encrypted).await;
        let spare = std::iter::from_fn(|| file.app.reads.downloads.try_spare(MIB));
        let _taken: Vec<_> = spare.take_while(|_| !is_spare).collect();
        let stream = file.start(0..FILE_BYTES).await;
        reads.push(file.reads_of(0).len());
        assert_eq!(receive(stream, 0).await, (FILE_BYTES, None));
    }
    assert_eq!(reads[1], reads[0] + DOWNLOAD_EARLY_PARTS_MAX);
}

#[tokio::test(start_paused = true)]
async fn nothing_is_read_twice_or_beyond_the_range() {
    for form in [Form::Plain, Form::Compressed, Form::Encrypted] {
        for end in [CHUNK_BYTES, CHUNK_BYTES + 10] {
            let file = StoredFile::new(form).await;
            assert_eq!(receive(file.start(777..end).await, 777).await, (end, None), "{form:?}");
            let reads = [file.reads_of(0), file.reads_of(1)];
            let mut pairs = reads.iter().flat_map(|ranges| ranges.windows(2));
            assert!(pairs.all(|pair| pair[0].end == pair[1].start), "{form:?}: {reads:?}");
            assert_eq!(reads[1].is_empty(), end == CHUNK_BYTES, "{form:?}");
            assert!(reads[1].iter().all(|range| range.end as usize <= DOWNLOAD_PIECE_BYTES), "{reads:?}");
            assert_buffers_released(&file.app, "after a download").await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn slow_client_causes_no_early_reads() {
    let file = StoredFile::new(Form::Encrypted).await;
    let body = respond(file.download(0..MIB), MIB, 1).await;
    let mut pieces = 0;
    consume(body, SLOW_BYTES_PER_S, |_| {
        pieces += 1;
        assert_eq!(file.reads_of(0).len(), pieces);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn missing_chunk_fails_the_download_only_at_its_first_byte() {
    for form in FORMS {
        let file = StoredFile::new(form).await;
        file.services.0.lock().needles.remove(&(1, 1));
        let stream = file.start(0..FILE_BYTES).await;
        assert!(!file.services.0.lock().calls.contains(&"report"), "{form:?}");
        assert_eq!(receive(stream, 0).await, (CHUNK_BYTES, Some(ErrorCode::Corrupt)), "{form:?}");
        assert_buffers_released(&file.app, "after a failed download").await;
    }
}

#[tokio::test(start_paused = true)]
async fn undecodable_early_part_is_read_again_in_its_turn() {
    const DAMAGED_AT: u32 = 3 << 20;
    let file = StoredFile::new(Form::Encrypted).await;
    let intact = file.services.0.lock().needles[&(1, 0)].clone();
    let mut damaged = intact.to_vec();
    damaged[DAMAGED_AT as usize] ^= 1;
    file.services.0.lock().needles.insert((1, 0), damaged.into());
    let stream = file.start(0..FILE_BYTES).await;
    let attempts = || file.reads_of(0).iter().filter(|range| range.contains(&DAMAGED_AT)).count();
    assert_eq!(attempts(), 1);
    file.services.0.lock().needles.insert((1, 0), intact);
    assert_eq!(receive(stream, 0).await, (FILE_BYTES, None));
    assert_eq!(attempts(), 2);
}
