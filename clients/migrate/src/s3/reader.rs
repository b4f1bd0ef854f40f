//! The requests that read a store.

use std::ops::Range;

use bytes::Bytes;
use hay_common::hashing::Md5;
use hay_metadata::s3::Tags;
use hay_s3::documents::tags;
use hay_s3::headers::put_text;
use hay_s3::key_file::KeyPair;
use hay_s3::limits::OBJECT_TAGS_MAX;
use http::{HeaderMap, Method};
use http_body_util::BodyExt;
use hyper::body::Incoming;

use super::request::Resource;
use super::transport::{Body, Endpoint, Environment, Transport, empty_body};
use crate::attributes::{content_length, header};
use crate::error::{Error, Result, message_of};
use crate::version::unquoted;

/// A client that sends only GET and HEAD.
pub(crate) struct Reader {
    transport: Transport,
}

impl Reader {
    pub fn new(role: &str, endpoint: Endpoint, key: KeyPair, environment: Environment) -> Result<Self> {
        Ok(Self { transport: Transport::new(role, endpoint, key, environment)? })
    }

    pub async fn document(&self, resource: &Resource) -> Result<Bytes> {
        Ok(self.transport.call(Method::GET, resource, HeaderMap::new(), Bytes::new()).await?.into_body())
    }

    /// Returns `None` if the setting is not set, or the store does not have such settings.
    pub async fn setting(&self, resource: &Resource, name: &str) -> Result<Option<Bytes>> {
        match self.document(&resource.subresource(name)).await {
            Ok(document) => Ok(Some(document).filter(|document| !document.is_empty())),
            Err(error) if error.code() == "NoSuchBucket" => Err(error),
            Err(error) if matches!(error.status(), Some(404 | 405 | 501)) => Ok(None),
            // MinIO sends this code with the status 400.
            Err(error) if error.code() == "NoSuchObjectLockConfiguration" => Ok(None),
            Err(error) => Err(error),
        }
    }

    pub async fn head(&self, object: &Resource) -> Result<HeaderMap> {
        let mut headers = HeaderMap::new();
        put_text(&mut headers, "x-amz-checksum-mode", "ENABLED");
        Ok(self.transport.call(Method::HEAD, object, headers, Bytes::new()).await?.into_parts().0.headers)
    }

    /// Like [`Reader::head`], with one GET request whose body is dropped. Its error has a message.
    pub async fn head_by_get(&self, object: &Resource) -> Result<HeaderMap> {
        Ok(self
            .transport
            .send(Method::GET, object, HeaderMap::new(), empty_body())
            .await?
            .into_parts()
            .0
            .headers)
    }

    pub async fn tags(&self, object: &Resource) -> Result<Tags> {
        let Some(document) = self.setting(object, "tagging").await? else { return Ok(Tags::new()) };
        tags::parse(&document, OBJECT_TAGS_MAX).map_err(|failure| Error::NotCopyable(message_of(&failure)))
    }

    /// Streams a range of an object, which must still have this ETag. The request is not retried.
    pub async fn stream(&self, object: &Resource, etag: &str, range: &Range<u64>) -> Result<Body> {
        if range.is_empty() {
            return Ok(empty_body());
        }
        Ok(self.open(object, etag, range).await?.boxed())
    }

    /// Like [`Reader::stream`], but returns the MD5 of the bytes.
    pub async fn md5(&self, object: &Resource, etag: &str, range: &Range<u64>) -> Result<[u8; 16]> {
        let mut hasher = Md5::new();
        if !range.is_empty() {
            let mut body = self.open(object, etag, range).await?;
            while let Some(piece) = self.transport.next_piece(&mut body).await? {
                hasher.update(&piece);
            }
        }
        Ok(hasher.finalize())
    }

    async fn open(&self, object: &Resource, etag: &str, range: &Range<u64>) -> Result<Incoming> {
        let mut headers = HeaderMap::new();
        put_text(&mut headers, "range", &format!("bytes={}-{}", range.start, range.end - 1));
        let response = match self.transport.send(Method::GET, object, headers, empty_body()).await {
            Err(error) if matches!(error.status(), Some(404 | 405 | 416)) => {
                return Err(Error::SourceChanged);
            }
            Err(error) if error.code() == "InvalidObjectState" => {
                return Err(Error::NotCopyable("it is archived; restore it in the source".to_owned()));
            }
            result => result?,
        };
        // Not every store honours `If-Match`.
        if header(response.headers(), "etag").map(unquoted).as_deref() != Some(etag) {
            return Err(Error::SourceChanged);
        }
        if content_length(response.headers()) != Some(range.end - range.start) {
            return Err(Error::InvalidResponse("the source did not send the requested range".to_owned()));
        }
        Ok(response.into_body())
    }
}
