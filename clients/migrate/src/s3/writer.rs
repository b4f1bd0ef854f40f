//! The requests that change the target.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use hay_http_client::config::{Token, is_exposed};
use hay_metadata::s3::ETag;
use hay_s3::headers::put_text;
use hay_s3::key_file::KeyPair;
use hay_s3::xml::{Element, XmlWriter};
use http::{HeaderMap, Method};

use super::listing::BucketList;
use super::reader::Reader;
use super::request::Resource;
use super::transport::{Body, Endpoint, Environment, Transport};
use crate::attributes::{Attributes, header};
use crate::error::{Error, Result};
use crate::version::{NULL_ID, Version, unquoted};

const ORIGINAL_TIME: &str = "x-hay-original-time";
const ADMINISTRATOR_TOKEN: &str = "x-hay-administrator-token";

/// A client of the target. A request that adds a version is sent once, since a repetition would add another.
pub(crate) struct Writer {
    pub reader: Reader,
    transport: Transport,
    administrator: Token,
}

/// A version to add to the target.
pub(crate) struct NewVersion<'v> {
    pub object: Resource,
    pub original: &'v Version,
    /// The ETag of the target's current object, if it has one. The write fails if another client changes that.
    pub current_etag: Option<&'v str>,
}

impl Writer {
    /// Checks that the endpoint knows `key` as a key of `tenant`, so that no other store receives a write or the
    /// administrator's token.
    pub async fn connect(
        endpoint: Endpoint,
        tenant: &str,
        key: KeyPair,
        administrator: Token,
        environment: Environment,
    ) -> Result<Self> {
        let reader_key = KeyPair { id: key.id.clone(), secret: key.secret.clone() };
        let reader = Reader::new("target", endpoint.clone(), reader_key, environment.clone())?;
        let advice = "--to must name this server's S3 port";
        let buckets = BucketList::read(&reader).await.map_err(|error| error.about(advice.to_owned()))?;
        // A store without authentication accepts any key.
        if buckets.owner_id != tenant {
            return Err(Error::Refused(format!("{} is another store; {advice}", endpoint.url())));
        }
        let is_exposed = is_exposed(endpoint.url());
        let transport = Transport::new("target", endpoint, key, environment)?.known_reachable();
        if is_exposed {
            // A target that refuses tokens over plain HTTP must say so before the real one has crossed the network.
            let mut headers = HeaderMap::new();
            put_text(&mut headers, ADMINISTRATOR_TOKEN, "none");
            transport.call(Method::GET, &Resource::new(""), headers, Bytes::new()).await?;
        }
        Ok(Self { reader, transport, administrator })
    }

    pub async fn create_bucket(&self, bucket: &str) -> Result<()> {
        match self.put_document(&Resource::new(bucket), String::new()).await {
            Err(error) if error.code() == "BucketAlreadyOwnedByYou" => Ok(()),
            result => result,
        }
    }

    pub async fn put_document(&self, resource: &Resource, document: String) -> Result<()> {
        self.transport.call(Method::PUT, resource, HeaderMap::new(), document.into()).await.map(drop)
    }

    /// The target stores the object only if the body has this MD5.
    pub async fn put_object(
        &self,
        new: &NewVersion<'_>,
        attributes: &Attributes,
        md5: [u8; 16],
        body: Body,
    ) -> Result<Version> {
        let mut headers = self.commit_headers(new);
        headers.extend(attributes.headers.clone());
        headers.extend(attributes.checksum.clone());
        headers.insert("content-length", new.original.size.into());
        put_text(&mut headers, "content-md5", &STANDARD.encode(md5));
        let response = self.transport.send(Method::PUT, &new.object, headers, body).await?;
        let etag = etag_of(response.headers())?.to_string();
        Ok(written(new, response.headers(), Some(etag)))
    }

    pub async fn put_delete_marker(&self, new: &NewVersion<'_>) -> Result<Version> {
        let headers = self.commit_headers(new);
        let response = self.transport.call_once(Method::DELETE, &new.object, headers, Bytes::new()).await?;
        Ok(written(new, response.headers(), None))
    }

    /// Deletes a version for good, unless another client has replaced it.
    pub async fn remove(&self, object: &Resource, version: &Version) -> Result<()> {
        let mut headers = HeaderMap::new();
        if let Some(etag) = &version.etag {
            put_text(&mut headers, "if-match", &format!("\"{etag}\""));
        }
        self.transport
            .call_once(Method::DELETE, &object.version(&version.id), headers, Bytes::new())
            .await
            .map(drop)
    }

    /// Returns the upload's id.
    pub async fn create_upload(&self, object: &Resource, attributes: &Attributes) -> Result<String> {
        let resource = object.subresource("uploads");
        let response =
            self.transport.call(Method::POST, &resource, attributes.headers.clone(), Bytes::new()).await?;
        Ok(Element::parse_any(response.body())?.required("UploadId")?.text.clone())
    }

    /// Returns the MD5 of the bytes that the target has received.
    pub async fn put_part(&self, upload: &Resource, number: usize, size: u64, body: Body) -> Result<ETag> {
        let mut headers = HeaderMap::new();
        headers.insert("content-length", size.into());
        let resource = upload.with("partNumber", &number.to_string());
        etag_of(self.transport.send(Method::PUT, &resource, headers, body).await?.headers())
    }

    /// The target remembers a completion's result, so this request can be repeated.
    pub async fn complete_upload(
        &self,
        new: &NewVersion<'_>,
        upload: &Resource,
        parts: &[ETag],
    ) -> Result<Version> {
        let document = Bytes::from(XmlWriter::document("CompleteMultipartUpload", |xml| {
            for (index, etag) in parts.iter().enumerate() {
                xml.element("Part", |xml| {
                    xml.field("PartNumber", index + 1);
                    xml.field("ETag", etag);
                });
            }
        }));
        let complete =
            || self.transport.call(Method::POST, upload, self.commit_headers(new), document.clone());
        let mut response = complete().await?;
        // The response to a slow completion starts before the version's id is known.
        if !response.headers().contains_key("x-amz-version-id") {
            response = complete().await?;
        }
        let etag = unquoted(&Element::parse_any(response.body())?.required("ETag")?.text);
        Ok(written(new, response.headers(), Some(etag)))
    }

    pub async fn abort_upload(&self, upload: &Resource) -> Result<()> {
        match self.transport.call(Method::DELETE, upload, HeaderMap::new(), Bytes::new()).await {
            Err(error) if error.status() != Some(404) => Err(error),
            _ => Ok(()),
        }
    }

    fn commit_headers(&self, new: &NewVersion<'_>) -> HeaderMap {
        let mut headers = HeaderMap::new();
        headers.insert(ORIGINAL_TIME, new.original.modified_ms.into());
        put_text(&mut headers, ADMINISTRATOR_TOKEN, self.administrator.reveal());
        match new.current_etag {
            Some(etag) => put_text(&mut headers, "if-match", &format!("\"{etag}\"")),
            None if new.original.is_delete_marker() => {}
            None => put_text(&mut headers, "if-none-match", "*"),
        }
        headers
    }
}

/// The version that the target has added.
fn written(new: &NewVersion<'_>, response: &HeaderMap, etag: Option<String>) -> Version {
    let id = header(response, "x-amz-version-id").unwrap_or(NULL_ID).to_owned();
    Version { id, etag, ..*new.original }
}

fn etag_of(response: &HeaderMap) -> Result<ETag> {
    let etag = header(response, "etag").and_then(ETag::parse);
    etag.ok_or_else(|| Error::InvalidResponse("the target returned no ETag".to_owned()))
}
