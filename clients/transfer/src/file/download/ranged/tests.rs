//! Downloads from a scripted server.

use hay_blocks::{cut, encode_blocks};
use hay_common::clock::SystemClock;
use hay_common::hashing::content_hash;
use hay_common::manifest;
use hay_common::model::Chunk;
use hay_http_client::mock::{Step, response, start_mock};
use serde_json::json;

use super::*;

const CHUNKS: [&[u8]; 3] = [b"hello, ", b"wide ", b"world"];

fn chunks(parts: &[&[u8]]) -> Vec<Chunk> {
    parts.iter().map(|bytes| Chunk { hash: content_hash(bytes), size: bytes.len() as u32 }).collect()
}

fn chunk_list_response(parts: &[&[u8]]) -> Step {
    let mut offset = 0;
    let entries = chunks(parts).into_iter().map(|chunk| {
        offset += chunk.size;
        json!({ "hash": chunk.hash.to_string(), "offset": offset - chunk.size, "size": chunk.size })
    });
    let etag = format!("\"{}\"", manifest::content_hash(&chunks(parts)));
    let page = json!({ "etag": etag, "size": 0, "chunks": entries.collect::<Vec<_>>(), "next": null });
    Step::Respond(response("200 OK", "", page.to_string().as_bytes()))
}

/// A response with the bytes from offset `from` onwards, cut short by `missing_bytes`.
fn range_response(parts: &[&[u8]], from: usize, missing_bytes: usize) -> Step {
    let complete = parts.concat();
    let etag = manifest::content_hash(&chunks(parts));
    let range = format!(
        "etag: \"{etag}\"\r\ncontent-range: bytes {from}-{}/{}\r\n",
        complete.len() - 1,
        complete.len()
    );
    let mut bytes = response("206 Partial Content", &range, &complete[from..]);
    bytes.truncate(bytes.len() - missing_bytes);
    Step::Respond(bytes)
}

/// Downloads from a scripted server into `dir`. Returns the result and the requested ranges.
async fn fetch_from_script(
    dir: &std::path::Path,
    script: Vec<Step>,
) -> (Result<Fetched, DownloadError>, Vec<String>) {
    let (client, log) = start_mock(script).await;
    let (path, root) = (RemotePath::parse("/x").unwrap(), LocalRoot::open(dir).unwrap());
    let fetched = fetch(
        &Link::new(&client, &SystemClock::shared()),
        &path,
        root,
        "x".to_owned(),
        None,
        FileAttributes::default(),
        &Progress::hidden(),
    )
    .await;
    let log = log.lock();
    (fetched, log.iter().filter_map(|request| request.header("range")).map(str::to_owned).collect())
}

#[tokio::test]
async fn valid_chunks_are_kept_and_wrong_ones_refetched() {
    let dir = tempfile::tempdir().unwrap();
    let (part, complete) = (dir.path().join(".x.hay-part"), dir.path().join("x"));
    std::fs::write(&part, b"hello, wild").unwrap();
    let script =
        vec![chunk_list_response(&CHUNKS), range_response(&CHUNKS, 7, 4), range_response(&CHUNKS, 13, 0)];
    let (fetched, ranges) = fetch_from_script(dir.path(), script).await;
    assert_eq!(fetched.unwrap().size, 17);
    assert_eq!(ranges, ["bytes=7-16", "bytes=13-16"], "the download also resumes after a lost connection");
    assert_eq!(std::fs::read(&complete).unwrap(), CHUNKS.concat());
    assert!(!part.exists());
}

#[tokio::test]
async fn chunks_that_change_in_the_base_after_hashing_are_downloaded() {
    let dir = tempfile::tempdir().unwrap();
    let [old, new] = ["old", "new"].map(|name| dir.path().join(name));
    std::fs::write(&old, CHUNKS.concat()).unwrap();
    let script = vec![chunk_list_response(&CHUNKS), range_response(&CHUNKS, 7, 0)];
    let (client, log) = start_mock(script).await;
    let progress = Progress::hidden();
    let list = ChunkList::fetch(&client, &RemotePath::parse("/x").unwrap()).await.unwrap();
    let base = list.find_in(&client, File::open(&old).unwrap(), &progress).await.unwrap();
    assert!(base.is_identical);
    // The second chunk changes, and the third is cut short.
    std::fs::write(&old, "hello, wild wo").unwrap();
    let file = File::create(&new).unwrap();
    let link = Link::new(&client, &SystemClock::shared());
    let version = FileVersion { link, list, file, resumed_bytes: 0, base: Some(Arc::new(base)), progress };
    Arc::new(version).assemble().await.unwrap();
    assert_eq!(std::fs::read(&new).unwrap(), CHUNKS.concat());
    assert_eq!(log.lock()[1].header("range"), Some("bytes=7-16"));
}

#[tokio::test]
async fn identical_file_is_not_downloaded() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("x"), CHUNKS.concat()).unwrap();
    let (fetched, ranges) = fetch_from_script(dir.path(), vec![chunk_list_response(&CHUNKS)]).await;
    assert_eq!((fetched.unwrap().size, ranges.len()), (17, 0));
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1);
}

#[tokio::test]
async fn directory_of_identical_file_is_synced() {
    let dir = tempfile::tempdir().unwrap();
    let parent = dir.path().join("a");
    std::fs::create_dir(&parent).unwrap();
    std::fs::write(parent.join("x"), CHUNKS.concat()).unwrap();
    let (client, _) = start_mock(vec![chunk_list_response(&CHUNKS)]).await;
    let (path, root) = (RemotePath::parse("/x").unwrap(), LocalRoot::open(dir.path()).unwrap());
    fetch(
        &Link::new(&client, &SystemClock::shared()),
        &path,
        root.clone(),
        "a/x".to_owned(),
        None,
        FileAttributes::default(),
        &Progress::hidden(),
    )
    .await
    .unwrap();
    // Replace the directory with a file: the resulting error proves that it is synced.
    std::fs::remove_dir_all(&parent).unwrap();
    std::fs::write(&parent, "").unwrap();
    assert!(root.sync_directories().is_err());
}

#[tokio::test]
async fn replaced_file_downloads_new_version() {
    let dir = tempfile::tempdir().unwrap();
    let new: [&[u8]; 2] = [b"hello, ", b"you"];
    let changed =
        response("412 Precondition Failed", "", br#"{"error":{"code":"precondition_failed","message":"m"}}"#);
    let script = vec![
        chunk_list_response(&CHUNKS),
        range_response(&CHUNKS, 0, 2),
        Step::Respond(changed),
        chunk_list_response(&new),
        range_response(&new, 7, 0),
    ];
    let (fetched, ranges) = fetch_from_script(dir.path(), script).await;
    assert_eq!(fetched.unwrap().size, 10);
    assert_eq!(ranges, ["bytes=0-16", "bytes=15-16", "bytes=7-9"], "unchanged chunks are reused");
    assert_eq!(std::fs::read(dir.path().join("x")).unwrap(), b"hello, you");
}

#[tokio::test]
async fn corrupt_data_or_chunk_list_is_not_published() {
    let dir = tempfile::tempdir().unwrap();
    let wrong: [&[u8]; 3] = [b"hello, ", b"wild ", b"world"];
    let mut bytes = range_response(&CHUNKS, 0, 0);
    if let Step::Respond(bytes) = &mut bytes {
        *bytes.last_mut().unwrap() ^= 1;
    }
    let (damaged, _) = fetch_from_script(dir.path(), vec![chunk_list_response(&CHUNKS), bytes]).await;
    assert!(matches!(damaged, Err(DownloadError::HashMismatch { .. })), "{damaged:?}");
    // A chunk list with this file's ETag but another file's chunks.
    let Step::Respond(list) = chunk_list_response(&wrong) else { panic!("expected a response") };
    let tag = |parts: &[&[u8]]| manifest::content_hash(&chunks(parts)).to_string();
    let list = String::from_utf8(list).unwrap().replace(&tag(&wrong), &tag(&CHUNKS));
    std::fs::write(dir.path().join(".x.hay-part"), wrong.concat()).unwrap();
    let (damaged, _) = fetch_from_script(dir.path(), vec![Step::Respond(list.into_bytes())]).await;
    assert!(matches!(damaged, Err(DownloadError::HashMismatch { .. })), "{damaged:?}");
    assert!(!dir.path().join("x").exists());
}

/// A stored chunk, and the same with one byte changed.
fn versions() -> (Vec<u8>, Vec<u8>) {
    let stored: Vec<u8> = (0..10_000_u32).flat_map(|number| content_hash(&number.to_le_bytes()).0).collect();
    let mut local = stored.clone();
    local[100_000] ^= 1;
    (stored, local)
}

/// The chunk list of a file that can be a base, and a refusal of its anchor.
fn reusable_list_responses(stored: &[u8]) -> Vec<Step> {
    let chunk = json!({ "hash": content_hash(stored).to_string(), "offset": 0, "size": stored.len() });
    let etag = content_hash(stored).to_string();
    let page = json!({ "etag": etag, "size": 0, "chunks": [chunk], "next": null, "reusable": true });
    vec![Step::Respond(response("200 OK", "", page.to_string().as_bytes())), error_response("forbidden")]
}

fn error_response(code: &str) -> Step {
    let status = if code == "not_found" { "404 Not Found" } else { "403 Forbidden" };
    let body = json!({ "error": { "code": code, "message": "m" } });
    Step::Respond(response(status, "", body.to_string().as_bytes()))
}

#[tokio::test]
async fn whole_chunk_is_fetched_if_its_blocks_do_not_make_it() {
    let (stored, local) = versions();
    let list_of = |data| Step::Respond(response("200 OK", "", &encode_blocks(&cut(data))));
    let cases = [
        ("a declined list", vec![error_response("not_found")]),
        ("a refused list", vec![error_response("forbidden")]),
        ("declined ranges", vec![list_of(&stored), error_response("not_found")]),
        ("blocks that give other bytes", vec![list_of(&local)]),
    ];
    for (case, responses) in cases {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("x"), &local).unwrap();
        let mut script = reusable_list_responses(&stored);
        script.extend(responses);
        script.push(range_response(&[&stored], 0, 0));
        let (fetched, ranges) = fetch_from_script(dir.path(), script).await;
        assert!(fetched.is_ok(), "{case}: {fetched:?}");
        assert_eq!(ranges.last().unwrap(), "bytes=0-319999", "{case}");
        assert!(std::fs::read(dir.path().join("x")).unwrap() == stored, "{case}");
    }
}
