//! Connections that break at any byte of a request, or before its response. Each protocol must resume until
//! the file is complete, never expose a partial file, and leave nothing behind from interrupted requests.

mod client;
pub(super) mod leaks;

use std::collections::BTreeSet;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;

use crate::harness::{Pattern, RawResponse, Server, StartOptions, cluster_permit, seed, test_size};
use client::Client;

/// Number of concurrent clients.
const CLIENTS: u64 = 16;
/// The minimum chunk size of an upload.
const CHUNK: usize = 1 << 18;

/// Uploads a file through requests that may be interrupted.
type Upload = fn(&mut Client<'_>, &str, &[u8]);

/// Uploads files with `upload` while breaking `HAY_ROUNDS` connections. `chunk_size` is the files' stored chunk
/// size, and `max_bytes` the maximum file size.
async fn run_with_disconnects(upload: Upload, chunk_size: usize, max_bytes: usize) {
    let _permit = cluster_permit().await;
    let server = Server::start_with(StartOptions {
        args: ["--gc-grace", "0s", "--stage-max", "4KiB"].map(str::to_owned).to_vec(),
        ..StartOptions::default()
    });
    let (seed, disconnects) = (seed(), test_size("HAY_ROUNDS", 300, 10_000).div_ceil(CLIENTS));
    let run_client = |worker: u64| {
        let mut client = Client::new(&server, StdRng::seed_from_u64(seed ^ worker), disconnects);
        let mut files = Vec::new();
        while client.disconnects > 0 {
            // Mostly small files, and some of several chunks.
            let size = match client.rng.random_ratio(1, 40) {
                true => client.rng.random_range(max_bytes / 2..max_bytes),
                false => client.rng.random_range(1..150_000),
            };
            let file = Pattern::new(client.rng.random(), size as u64).bytes();
            let path = format!("interrupted/{worker}/{}", files.len());
            client.set_file(&path, &file);
            upload(&mut client, &path, &file);
            assert!(client.check_file(), "{path} is missing after completion");
            files.push((path, file.len()));
        }
        files
    };
    let files: Vec<(String, usize)> = std::thread::scope(|scope| {
        let workers: Vec<_> = (0..CLIENTS).map(|worker| scope.spawn(move || run_client(worker))).collect();
        workers.into_iter().flat_map(|worker| worker.join().expect("a client failed")).collect()
    });
    println!("{} connections were broken, {} files are intact", disconnects * CLIENTS, files.len());
    leaks::assert_no_leaks(&server, &files, chunk_size).await;
}

/// Uploads by PUT, resending the entire body after each interruption.
fn upload_by_put(client: &mut Client<'_>, path: &str, file: &[u8]) {
    let key: u64 = client.rng.random();
    let head = format!("PUT /api/nfs/files/{path} HTTP/1.1\r\nIf-None-Match: *\r\nIdempotency-Key: {key:x}");
    loop {
        let sent = client.send(&head, file);
        client.may_exist |= sent.is_complete;
        match sent.response {
            Some(response) if sent.is_complete => {
                assert_eq!(response.status, 201, "{path}: {}", response.text());
                return;
            }
            response => assert_interrupted(response.as_ref()),
        }
        client.check_file();
    }
}

/// Asserts that an interrupted request got no response or a 400.
fn assert_interrupted(response: Option<&RawResponse>) {
    if let Some(response) = response {
        assert_eq!(response.status, 400, "{}", response.text());
    }
}

/// Uploads by numbered chunks, resending those that the server is missing.
fn upload_by_chunks(client: &mut Client<'_>, path: &str, file: &[u8]) {
    let key: u64 = client.rng.random();
    let begin = format!("POST /api/nfs/upload/init HTTP/1.1\r\nIf-None-Match: *\r\nIdempotency-Key: {key:x}");
    let request = json!({ "path": path, "total_size": file.len(), "chunk_size": CHUNK }).to_string();
    let started = client.retry(&begin, request.as_bytes(), 201).json();
    let upload_url = format!("/api/nfs/upload/{}", started["upload_id"].as_str().unwrap());
    let chunks: Vec<&[u8]> = file.chunks(CHUNK).collect();
    let (mut fully_sent, mut acknowledged) = (BTreeSet::new(), BTreeSet::new());
    loop {
        let progress = client.retry(&format!("GET {upload_url} HTTP/1.1"), b"", 200).json();
        let ranges: Vec<(usize, usize)> = serde_json::from_value(progress["received"].clone()).unwrap();
        let received: BTreeSet<usize> = ranges.into_iter().flat_map(|(first, last)| first..=last).collect();
        assert!(
            received.is_superset(&acknowledged),
            "{path}: {acknowledged:?} were acknowledged, {progress}"
        );
        assert!(
            fully_sent.is_superset(&received),
            "{path}: only {fully_sent:?} were sent completely, {progress}"
        );
        let missing: Vec<usize> = (0..chunks.len()).filter(|number| !received.contains(number)).collect();
        if missing.is_empty() {
            break;
        }
        let number = missing[client.rng.random_range(0..missing.len())];
        let sent = client.send(&format!("PUT {upload_url}/chunk/{number} HTTP/1.1"), chunks[number]);
        match sent.response {
            Some(response) if sent.is_complete => {
                assert_eq!(response.status, 204, "{path}: {}", response.text());
                acknowledged.insert(number);
            }
            response => assert_interrupted(response.as_ref()),
        }
        if sent.is_complete {
            fully_sent.insert(number);
        }
        assert!(!client.check_file(), "{path} is visible before completion");
    }
    client.may_exist = true;
    client.retry(&format!("POST {upload_url}/complete HTTP/1.1"), b"", 201);
}

/// The request syntax of a sequential upload protocol.
struct Protocol {
    /// Builds the request head that starts an upload, given its path and size.
    begin: fn(&str, usize) -> String,
    /// A header for all later requests.
    common_header: &'static str,
    /// Headers for requests that append data.
    append_headers: &'static str,
    /// Whether an initial request that carries all bytes completes the upload.
    completes_on_create: bool,
}

const TUS: Protocol = Protocol {
    begin: |path, size| {
        let path = STANDARD.encode(path);
        format!(
            "POST /api/tus HTTP/1.1\r\nTus-Resumable: 1.0.0\r\nUpload-Length: {size}\r\nUpload-Metadata: path {path}\r\n\
             Content-Type: application/offset+octet-stream"
        )
    },
    common_header: "Tus-Resumable: 1.0.0",
    append_headers: "Content-Type: application/offset+octet-stream",
    completes_on_create: true,
};
const IETF: Protocol = Protocol {
    begin: |path, size| {
        format!("POST /api/nfs/files/{path} HTTP/1.1\r\nUpload-Complete: ?0\r\nUpload-Length: {size}")
    },
    common_header: "Accept: */*",
    append_headers: "Content-Type: application/partial-upload\r\nUpload-Complete: ?1",
    completes_on_create: false,
};

fn offset(response: &RawResponse) -> Option<usize> {
    response.header("upload-offset")?.parse().ok()
}

/// Uploads sequentially, resuming at the offset that the server reports.
fn upload_sequentially(client: &mut Client<'_>, path: &str, file: &[u8], protocol: &Protocol) {
    let (url, mut bytes_sent) = begin(client, path, file, protocol);
    let mut confirmed = 0;
    loop {
        let progress = client.retry(&format!("HEAD {url} HTTP/1.1\r\n{}", protocol.common_header), b"", 200);
        let server_offset = offset(&progress).unwrap_or_else(|| panic!("{path}: no offset: {progress:?}"));
        assert!(
            (confirmed..=bytes_sent).contains(&server_offset),
            "{path}: offset {server_offset} is not between the last offset {confirmed} and the {bytes_sent} bytes sent"
        );
        confirmed = server_offset;
        if confirmed == file.len() && progress.header("upload-complete") != Some("?0") {
            return;
        }
        let rest = &file[confirmed..];
        let head =
            format!("PATCH {url} HTTP/1.1\r\n{}\r\n{}", protocol.common_header, protocol.append_headers);
        let sent = client.send(&format!("{head}\r\nUpload-Offset: {confirmed}"), rest);
        bytes_sent = bytes_sent.max(confirmed + sent.bytes);
        client.may_exist |= sent.is_complete;
        match sent.response {
            // The server was still storing the data of an interrupted request.
            Some(response) if response.status == 409 => {
                assert!(
                    offset(&response).is_none_or(|server_offset| server_offset > confirmed),
                    "{path}: {response:?}"
                );
            }
            Some(response) if sent.is_complete => {
                assert!((200..300).contains(&response.status), "{path}: {}", response.text());
            }
            response => {
                assert_interrupted(response.as_ref());
                let stored_offset = response.as_ref().and_then(offset);
                assert!(
                    stored_offset.is_none_or(|stored_offset| stored_offset == confirmed + sent.bytes),
                    "{path}: received bytes were lost"
                );
            }
        }
        client.check_file();
    }
}

/// Starts an upload, usually with some initial bytes. Returns its URL and the number of bytes sent. If the
/// response is lost, abandons that upload and starts another.
fn begin(client: &mut Client<'_>, path: &str, file: &[u8], protocol: &Protocol) -> (String, usize) {
    loop {
        let initial_bytes = &file[..client.rng.random_range(0..=file.len())];
        let sent = client.send(&(protocol.begin)(path, file.len()), initial_bytes);
        client.may_exist |=
            protocol.completes_on_create && sent.is_complete && initial_bytes.len() == file.len();
        match sent.response {
            Some(response) if response.status == 201 => {
                return (response.header("location").unwrap().to_owned(), sent.bytes);
            }
            Some(response) if sent.is_complete => panic!("{path}: {}", response.text()),
            response => assert_interrupted(response.as_ref()),
        }
        client.check_file();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn uploads_by_put_retry_after_any_disconnect() {
    run_with_disconnects(upload_by_put, 8 << 20, 18 << 20).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn uploads_in_chunks_resume_after_any_disconnect() {
    run_with_disconnects(upload_by_chunks, CHUNK, 6 * CHUNK).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn uploads_by_tus_resume_after_any_disconnect() {
    run_with_disconnects(
        |client, path, file| upload_sequentially(client, path, file, &TUS),
        8 << 20,
        18 << 20,
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn uploads_by_ietf_resume_after_any_disconnect() {
    run_with_disconnects(
        |client, path, file| upload_sequentially(client, path, file, &IETF),
        8 << 20,
        18 << 20,
    )
    .await;
}
