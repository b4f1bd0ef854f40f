//! Tests of how archives read their files ahead, on a simulated clock.

use std::collections::BTreeMap;
use std::io::Read;

use hay_api::ArchiveFormat;
use hay_cluster_client::filer::{ListQuery, Page, ResolveItem, Resolved};
use hay_common::limits::{KIB, MIB};
use hay_rpc::v1;

use super::*;
use crate::admission::RequestKind;
use crate::admission::testing::{admission_of, in_request};
use crate::limits::{ARCHIVE_BATCH_BYTES_MAX, ARCHIVE_OWN_BYTES_MAX};
use crate::operations::archive::archive_directory;
use crate::transfer::download::producer::PartStream;

const FILES: u32 = 300;
const FILE_BYTES: usize = 20 * KIB;

/// The files of the fake filer.
#[derive(Default)]
pub(super) struct Directory {
    files: BTreeMap<String, Resolved>,
    /// Versions that have replaced the listed ones.
    replacements: BTreeMap<String, Resolved>,
    resolve_calls: usize,
}

impl Directory {
    pub(super) fn list(&self, query: &ListQuery) -> Page {
        let mut rest = self.files.values().map(|file| &file.entry).filter(|entry| entry.path > query.after);
        let entries = rest.by_ref().take(query.limit).cloned().collect();
        Page { entries, more: rest.next().is_some() }
    }

    pub(super) fn resolve(&mut self, request: v1::ResolveBatchRequest) -> v1::ResolveBatchReply {
        self.resolve_calls += 1;
        let resolve = |item: v1::ResolveItem| {
            let path = ResolveItem::try_from(item).unwrap().path;
            Ok((self.replacements.get(&path).unwrap_or(&self.files[&path]).clone(), None)).into()
        };
        v1::ResolveBatchReply { items: request.items.into_iter().map(resolve).collect() }
    }
}

fn name(number: u32) -> String {
    format!("{number:04}")
}

/// Stores a needle with this cookie, and describes a file that consists of it.
fn store(services: &FakeServices, path: &str, text: &str, cookie: u32) -> Resolved {
    services.0.lock().needles.insert((1, cookie), Bytes::copy_from_slice(text.as_bytes()));
    let mut file = hints::file(text, cookie);
    file.entry.path = path.to_owned();
    file
}

/// Returns services that hold a directory, and the contents of its files by name.
fn directory() -> (FakeServices, BTreeMap<String, String>) {
    let (services, mut directory) = (FakeServices::default(), Directory::default());
    let mut texts = BTreeMap::new();
    for number in 0..FILES {
        let text = name(number).repeat(FILE_BYTES / 4);
        directory.files.insert(name(number), store(&services, &name(number), &text, number));
        texts.insert(name(number), text);
    }
    services.0.lock().directory = Some(directory);
    (services, texts)
}

/// Starts an archive. Its client counts as fast, unless the request is of the kind whose speed is measured.
async fn start(app: &Arc<App>, kind: RequestKind) -> PartStream {
    let archive = archive_directory(app, caller(), String::new(), ArchiveFormat::Tar, drop);
    in_request(admission_of(1, kind), Box::pin(archive)).await.unwrap()
}

async fn unpack(mut stream: PartStream) -> BTreeMap<String, String> {
    let mut bytes = Vec::new();
    while let Some(piece) = stream.next().await {
        bytes.extend_from_slice(&piece.unwrap());
    }
    let mut texts = BTreeMap::new();
    for entry in tar::Archive::new(bytes.as_slice()).entries().unwrap() {
        let (mut entry, mut text) = (entry.unwrap(), String::new());
        entry.read_to_string(&mut text).unwrap();
        assert!(texts.insert(entry.path().unwrap().display().to_string(), text).is_none());
    }
    texts
}

#[tokio::test(start_paused = true)]
async fn archive_resolves_files_in_batches_and_reads_each_once() {
    let (services, texts) = directory();
    let app = app(&services);
    assert!(unpack(start(&app, RequestKind::Other).await).await == texts);
    let state = services.0.lock();
    let batches = (FILES as usize).div_ceil(ARCHIVE_BATCH_BYTES_MAX / FILE_BYTES);
    assert_eq!(state.directory.as_ref().unwrap().resolve_calls, batches);
    assert_eq!(state.reads.len(), FILES as usize);
}

#[tokio::test(start_paused = true)]
async fn stalled_archive_releases_shared_memory_and_continues() {
    for (kind, is_fast) in [(RequestKind::Other, true), (RequestKind::Read, false)] {
        let (services, texts) = directory();
        let app = app(&services);
        let stream = start(&app, kind).await;
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(app.buffers.peak() > MIB as u64, is_fast);
        assert!(app.buffers.held() <= ARCHIVE_OWN_BYTES_MAX as u64, "{} bytes are held", app.buffers.held());
        assert!(unpack(stream).await == texts);
        assert_buffers_released(&app, "after the archive").await;
    }
}

#[tokio::test(start_paused = true)]
async fn archive_reads_singly_what_a_batch_cannot() {
    let (services, mut texts) = directory();
    let (grown, lost) = (name(100), 200);
    texts.insert(grown.clone(), "new".repeat(FILE_BYTES));
    texts.remove(&name(lost));
    let replacement = store(&services, &grown, &texts[&grown], FILES);
    {
        let mut state = services.0.lock();
        state.directory.as_mut().unwrap().replacements.insert(grown, replacement);
        state.needles.remove(&(1, lost));
        state.read_failures.push_back(ErrorCode::Unavailable);
    }
    let mut unpacked = unpack(start(&app(&services), RequestKind::Other).await).await;
    let (report_name, report) = unpacked.pop_last().unwrap();
    assert!(report_name.starts_with("haystore-left-out-"), "{report_name}");
    assert!(report.starts_with("1 files") && report.contains("\n0200: corrupt: "), "{report}");
    assert!(unpacked == texts);
    assert!(services.0.lock().calls.contains(&"report"), "the damage is reported to the filer");
}
