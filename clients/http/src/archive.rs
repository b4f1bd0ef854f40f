//! Downloads directories as tar or zip archives.

use bytes::Bytes;
use hay_api as api;
use hay_api::{ArchiveFormat, ArchiveRequest};
use http::header::{CONNECTION, TE};
use http_body_util::BodyExt;
use reqwest::Url;

use super::archive_end::ArchiveEnd;
use super::client::Client;
use super::error::ApiError;
use super::fetch::STALL_MAX;
use super::routes::route;
use crate::remote::RemotePath;

/// HTTP trailer with the number of files that the server left out of the archive.
const SKIPPED_TRAILER: &str = "x-haystore-left-out";

/// An archive download in progress.
pub struct Archive {
    client: Client,
    /// The request URL, for attributing errors to a server.
    url: Url,
    body: reqwest::Body,
    left_out: Option<u64>,
    received_bytes: u64,
    end: ArchiveEnd,
}

impl Client {
    /// Starts downloading a directory tree as an archive.
    pub async fn archive(&self, directory: &RemotePath, format: ArchiveFormat) -> Result<Archive, ApiError> {
        let request = ArchiveRequest { path: directory.as_str().to_owned(), format };
        let route = route(&api::ARCHIVE_DIRECTORY).json(&request);
        let response = self
            .with_retries(|| {
                // The server sends trailers only if these headers are present (RFC 9110, section 6.5.1).
                self.send_streaming(self.request(&route).header(TE, "trailers").header(CONNECTION, "TE"))
            })
            .await?;
        let url = response.url().clone();
        let body = http::Response::<reqwest::Body>::from(response).into_body();
        let end = ArchiveEnd::new(format);
        Ok(Archive { client: self.clone(), url, body, left_out: None, received_bytes: 0, end })
    }
}

impl Archive {
    /// Returns the next bytes, or `None` at the end of the archive.
    ///
    /// # Errors
    /// Fails if the stream breaks, stalls or ends before the archive does. The archive is then incomplete.
    pub async fn next(&mut self) -> Result<Option<Bytes>, ApiError> {
        loop {
            let next = tokio::time::timeout(STALL_MAX, self.body.frame()).await;
            let stalled = |_| self.client.connection_error(&self.url, "the stream stalled".into());
            let Some(frame) = next.map_err(stalled)? else { return self.check_end().map(|()| None) };
            match frame.map_err(|error| self.client.transport_error(&self.url, &error))?.into_data() {
                Ok(bytes) => {
                    self.received_bytes += bytes.len() as u64;
                    self.end.push(&bytes);
                    return Ok(Some(bytes));
                }
                Err(other) => {
                    let trailers = other.trailers_ref();
                    let count = trailers
                        .and_then(|trailers| trailers.get(SKIPPED_TRAILER)?.to_str().ok()?.parse().ok());
                    self.left_out = count.or(self.left_out);
                }
            }
        }
    }

    fn check_end(&self) -> Result<(), ApiError> {
        if self.end.is_reached(self.received_bytes) {
            return Ok(());
        }
        let bytes = self.received_bytes;
        let cause = format!("the archive is incomplete, ending after {bytes} bytes; run the command again");
        Err(self.client.connection_error(&self.url, cause))
    }

    /// Number of files that the server left out of the archive, once the server's trailer has arrived.
    pub fn left_out(&self) -> Option<u64> {
        self.left_out
    }
}
