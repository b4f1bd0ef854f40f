//! Stores a file, lists its directory, reads the file back and prints the tenant's usage.
//!
//! ```sh
//! hay server --dir ./data & hay wait
//! cargo run -p hay-http-client --example quickstart -- data/credentials.toml
//! ```

use std::error::Error;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use hay_common::random::SystemRandom;
use hay_http_client::config::{self, Sources};
use hay_http_client::remote::RemotePath;
use hay_http_client::{ApiError, Client, DOWNLOAD_QUEUE_PIECES, DownloadEvent};
use tokio::sync::mpsc;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let sources =
        Sources { credentials: std::env::args_os().nth(1).map(PathBuf::from), ..Sources::default() };
    let client = Client::new(config::resolve(&sources, Path::new("."))?, SystemRandom::shared()?)?;
    let mut out = io::stdout();

    let directory = RemotePath::parse("/greetings/")?;
    let file = directory.join("hello.txt")?;
    client.put(&file, "hello".into()).await?;

    let mut after = None;
    loop {
        let page = client.list(&directory, false, after.as_deref()).await?;
        for entry in page.entries {
            writeln!(out, "{}  {} bytes  {}", entry.name, entry.size, entry.modified)?;
        }
        after = page.next;
        if after.is_none() {
            break;
        }
    }

    writeln!(out, "{}", String::from_utf8_lossy(&read(&client, &file).await?))?;

    let usage = client.usage().await?.usage;
    writeln!(out, "tenant {} stores {} bytes in {} files", usage.name, usage.logical_bytes, usage.files)?;
    Ok(())
}

/// Downloads a file into memory. Downloads stream through a channel, so a large file can go to disk instead.
async fn read(client: &Client, path: &RemotePath) -> Result<Vec<u8>, ApiError> {
    let (sender, mut receiver) = mpsc::channel(DOWNLOAD_QUEUE_PIECES);
    let download = async move { client.fetch(path, &sender).await };
    let collect = async {
        let mut bytes = Vec::new();
        while let Some(event) = receiver.recv().await {
            if let DownloadEvent::Bytes(piece) = event {
                bytes.extend_from_slice(&piece);
            }
        }
        bytes
    };
    let (result, bytes) = tokio::join!(download, collect);
    result.map(|_| bytes)
}
