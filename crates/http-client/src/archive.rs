//! Folders as tar or zip files.

use bytes::Bytes;
use http::Method;
use http::header::{CONNECTION, CONTENT_TYPE, TE};
use http_body_util::BodyExt;
use reqwest::Url;
use serde_json::json;

use super::client::Client;
use super::error::ApiError;
use super::fetch::STALL_MAX;
use super::routes;
use crate::remote::RemotePath;

/// Said behind the archive: how many files it lacks.
const LEFT_OUT: &str = "x-haystore-left-out";

/// An archive that is coming.
pub struct Archive {
    client: Client,
    /// Where it comes from.
    asked: Url,
    body: reqwest::Body,
    left_out: Option<u64>,
}

impl Client {
    /// Asks for a directory, with all that is below it, as a `tar` or `zip` file.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn archive(&self, directory: &RemotePath, format: &str) -> Result<Archive, ApiError> {
        let wanted = json!({ "path": directory.as_str(), "format": format }).to_string();
        let response = self
            .with_retries(|| {
                let request = self.request(Method::POST, routes::ARCHIVE);
                // Without these what is said behind the body is not sent (RFC 9110, section 6.5.1).
                let request = request.header(TE, "trailers").header(CONNECTION, "TE");
                self.send_soon(request.header(CONTENT_TYPE, "application/json").body(wanted.clone()))
            })
            .await?;
        let asked = response.url().clone();
        let body = http::Response::<reqwest::Body>::from(response).into_body();
        Ok(Archive { client: self.clone(), asked, body, left_out: None })
    }
}

impl Archive {
    /// Its next bytes; `None` when all have come.
    ///
    /// # Errors
    /// When the connection breaks, or the server breaks it off: what came is no archive then.
    pub async fn next(&mut self) -> Result<Option<Bytes>, ApiError> {
        loop {
            let next = tokio::time::timeout(STALL_MAX, self.body.frame()).await;
            let stalled = |_| self.client.broken(&self.asked, "the stream stalled".into());
            let Some(frame) = next.map_err(stalled)? else { return Ok(None) };
            match frame.map_err(|error| self.client.lost(&self.asked, &error))?.into_data() {
                Ok(bytes) => return Ok(Some(bytes)),
                Err(other) => {
                    let trailers = other.trailers_ref();
                    let told =
                        trailers.and_then(|trailers| trailers.get(LEFT_OUT)?.to_str().ok()?.parse().ok());
                    self.left_out = told.or(self.left_out);
                }
            }
        }
    }

    /// How many files it lacks, where the server has said so.
    pub fn left_out(&self) -> Option<u64> {
        self.left_out
    }
}
