//! Connections that break at any byte of a request, or before its response. Each protocol must resume until
//! the file is complete, never expose a partial file, and leave nothing behind from interrupted requests.

mod client;
pub(super) mod left;

use std::collections::BTreeSet;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;

use crate::harness::{Pattern, RawAnswer, Server, Start, amount, cluster_turn, seed};
use client::Client;

/// Number of concurrent clients.
const CLIENTS: u64 = 16;
/// The minimum chunk size of an upload.
const CHUNK: usize = 1 << 18;

/// Uploads a file through requests that may be interrupted.
type Upload = fn(&mut Client<'_>, &str, &[u8]);

/// Uploads files with `upload` while breaking `HAY_ROUNDS` connections. `chunk` is the files' stored chunk
/// size, and `most` the maximum file size.
async fn whatever_is_cut(upload: Upload, chunk: usize, most: usize) {
    let _turn = cluster_turn().await;
    let server = Server::start_with(Start {
        args: ["--gc-grace", "0s", "--stage-max", "4KiB"].map(str::to_owned).to_vec(),
        ..Start::default()
    });
    let (seed, cuts) = (seed(), amount("HAY_ROUNDS", 300, 10_000).div_ceil(CLIENTS));
    let cut_by = |lane: u64| {
        let mut client = Client::new(&server, StdRng::seed_from_u64(seed ^ lane), cuts);
        let mut files = Vec::new();
        while client.cuts > 0 {
            // Mostly small files, and some of several chunks.
            let size = match client.rng.random_ratio(1, 40) {
                true => client.rng.random_range(most / 2..most),
                false => client.rng.random_range(1..150_000),
            };
            let file = Pattern::new(client.rng.random(), size as u64).bytes();
            let path = format!("cut/{lane}/{}", files.len());
            client.expect(&path, &file);
            upload(&mut client, &path, &file);
            assert!(client.look(), "{path} is complete, and not there");
            files.push((path, file.len()));
        }
        files
    };
    let files: Vec<(String, usize)> = std::thread::scope(|scope| {
        let lanes: Vec<_> = (0..CLIENTS).map(|lane| scope.spawn(move || cut_by(lane))).collect();
        lanes.into_iter().flat_map(|lane| lane.join().expect("see above")).collect()
    });
    println!("{} connections were cut, {} files are whole", cuts * CLIENTS, files.len());
    left::nothing_but(&server, &files, chunk).await;
}

/// Uploads by PUT, resending the entire body after each interruption.
fn by_put(client: &mut Client<'_>, path: &str, file: &[u8]) {
    let key: u64 = client.rng.random();
    let head = format!("PUT /api/nfs/files/{path} HTTP/1.1\r\nIf-None-Match: *\r\nIdempotency-Key: {key:x}");
    loop {
        let sent = client.send(&head, file);
        client.may_be_there |= sent.is_whole;
        match sent.answer {
            Some(answer) if sent.is_whole => {
                assert_eq!(answer.status, 201, "{path}: {}", answer.text());
                return;
            }
            answer => sent_in_part(answer.as_ref()),
        }
        client.look();
    }
}

/// Asserts that an interrupted request got no response or a 400.
fn sent_in_part(answer: Option<&RawAnswer>) {
    if let Some(answer) = answer {
        assert_eq!(answer.status, 400, "{}", answer.text());
    }
}

/// Uploads by numbered chunks, resending those that the server is missing.
fn by_chunks(client: &mut Client<'_>, path: &str, file: &[u8]) {
    let key: u64 = client.rng.random();
    let begin = format!("POST /api/nfs/upload/init HTTP/1.1\r\nIf-None-Match: *\r\nIdempotency-Key: {key:x}");
    let wanted = json!({ "path": path, "total_size": file.len(), "chunk_size": CHUNK }).to_string();
    let begun = client.ask(&begin, wanted.as_bytes(), 201).json();
    let at = format!("/api/nfs/upload/{}", begun["upload_id"].as_str().unwrap());
    let chunks: Vec<&[u8]> = file.chunks(CHUNK).collect();
    let (mut sent_whole, mut taken) = (BTreeSet::new(), BTreeSet::new());
    loop {
        let told = client.ask(&format!("GET {at} HTTP/1.1"), b"", 200).json();
        let ranges: Vec<(usize, usize)> = serde_json::from_value(told["received"].clone()).unwrap();
        let received: BTreeSet<usize> = ranges.into_iter().flat_map(|(first, last)| first..=last).collect();
        assert!(received.is_superset(&taken), "{path}: {taken:?} were taken, {told}");
        assert!(sent_whole.is_superset(&received), "{path}: only {sent_whole:?} were sent whole, {told}");
        let missing: Vec<usize> = (0..chunks.len()).filter(|number| !received.contains(number)).collect();
        if missing.is_empty() {
            break;
        }
        let number = missing[client.rng.random_range(0..missing.len())];
        let sent = client.send(&format!("PUT {at}/chunk/{number} HTTP/1.1"), chunks[number]);
        match sent.answer {
            Some(answer) if sent.is_whole => {
                assert_eq!(answer.status, 204, "{path}: {}", answer.text());
                taken.insert(number);
            }
            answer => sent_in_part(answer.as_ref()),
        }
        if sent.is_whole {
            sent_whole.insert(number);
        }
        assert!(!client.look(), "{path} is there before it was completed");
    }
    client.may_be_there = true;
    client.ask(&format!("POST {at}/complete HTTP/1.1"), b"", 201);
}

/// The request syntax of a sequential upload protocol.
struct Spoken {
    /// Builds the request head that starts an upload, given its path and size.
    begin: fn(&str, usize) -> String,
    /// A header for all later requests.
    always: &'static str,
    /// Headers for requests that append data.
    goes_on: &'static str,
    /// Whether an initial request that carries all bytes completes the upload.
    ends_by_itself: bool,
}

const TUS: Spoken = Spoken {
    begin: |path, size| {
        let path = STANDARD.encode(path);
        format!(
            "POST /api/tus HTTP/1.1\r\nTus-Resumable: 1.0.0\r\nUpload-Length: {size}\r\nUpload-Metadata: path {path}\r\n\
             Content-Type: application/offset+octet-stream"
        )
    },
    always: "Tus-Resumable: 1.0.0",
    goes_on: "Content-Type: application/offset+octet-stream",
    ends_by_itself: true,
};
const PARTIAL: Spoken = Spoken {
    begin: |path, size| {
        format!("POST /api/nfs/files/{path} HTTP/1.1\r\nUpload-Complete: ?0\r\nUpload-Length: {size}")
    },
    always: "Accept: */*",
    goes_on: "Content-Type: application/partial-upload\r\nUpload-Complete: ?1",
    ends_by_itself: false,
};

fn offset(answer: &RawAnswer) -> Option<usize> {
    answer.header("upload-offset")?.parse().ok()
}

/// Uploads sequentially, resuming at the offset that the server reports.
fn in_order(client: &mut Client<'_>, (path, file): (&str, &[u8]), spoken: &Spoken) {
    let (url, mut most) = begin(client, (path, file), spoken);
    let mut had = 0;
    loop {
        let told = client.ask(&format!("HEAD {url} HTTP/1.1\r\n{}", spoken.always), b"", 200);
        let at = offset(&told).unwrap_or_else(|| panic!("{path}: no offset: {told:?}"));
        assert!((had..=most).contains(&at), "{path}: {at} bytes, after {had}, of {most} that were sent");
        had = at;
        if had == file.len() && told.header("upload-complete") != Some("?0") {
            return;
        }
        let rest = &file[had..];
        let head = format!("PATCH {url} HTTP/1.1\r\n{}\r\n{}", spoken.always, spoken.goes_on);
        let sent = client.send(&format!("{head}\r\nUpload-Offset: {had}"), rest);
        most = most.max(had + sent.bytes);
        client.may_be_there |= sent.is_whole;
        match sent.answer {
            // The server was still storing the data of an interrupted request.
            Some(answer) if answer.status == 409 => {
                assert!(offset(&answer).is_none_or(|at| at > had), "{path}: {answer:?}");
            }
            Some(answer) if sent.is_whole => {
                assert!((200..300).contains(&answer.status), "{path}: {}", answer.text());
            }
            answer => {
                sent_in_part(answer.as_ref());
                let kept = answer.as_ref().and_then(offset);
                assert!(kept.is_none_or(|kept| kept == had + sent.bytes), "{path}: all that came is kept");
            }
        }
        client.look();
    }
}

/// Starts an upload, usually with some initial bytes. Returns its URL and the number of bytes sent. If the
/// response is lost, abandons that upload and starts another.
fn begin(client: &mut Client<'_>, (path, file): (&str, &[u8]), spoken: &Spoken) -> (String, usize) {
    loop {
        let first = &file[..client.rng.random_range(0..=file.len())];
        let sent = client.send(&(spoken.begin)(path, file.len()), first);
        client.may_be_there |= spoken.ends_by_itself && sent.is_whole && first.len() == file.len();
        match sent.answer {
            Some(answer) if answer.status == 201 => {
                return (answer.header("location").unwrap().to_owned(), sent.bytes);
            }
            Some(answer) if sent.is_whole => panic!("{path}: {}", answer.text()),
            answer => sent_in_part(answer.as_ref()),
        }
        client.look();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn uploads_by_put_are_repeated_wherever_they_are_cut() {
    whatever_is_cut(by_put, 8 << 20, 18 << 20).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn uploads_in_chunks_go_on_wherever_they_are_cut() {
    whatever_is_cut(by_chunks, CHUNK, 6 * CHUNK).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn uploads_by_tus_go_on_wherever_they_are_cut() {
    whatever_is_cut(|client, path, file| in_order(client, (path, file), &TUS), 8 << 20, 18 << 20).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn uploads_as_the_ietf_has_them_go_on_wherever_they_are_cut() {
    whatever_is_cut(|client, path, file| in_order(client, (path, file), &PARTIAL), 8 << 20, 18 << 20).await;
}
