//! The XML API's requests and responses, without I/O.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::ops::Range;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, ETAG, LAST_MODIFIED, RANGE};
use http::request::Parts;
use http::{Method, Response};
use http_body_util::Full;
use percent_encoding::percent_decode_str;

use crate::GcsMock;

type Reply = http::Result<Response<Full<Bytes>>>;

/// A request's decoded head.
pub(crate) struct Call {
    pub method: Method,
    bucket: String,
    /// Empty for a listing.
    pub object: String,
    pub range: Option<String>,
    has_checksum: bool,
    google_hash: Option<String>,
    /// An upload must not replace an object.
    is_create: bool,
    query: BTreeMap<String, String>,
}

impl Call {
    pub fn parse(head: &Parts) -> Self {
        let decode = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let path = head.uri.path().trim_start_matches('/');
        let (bucket, object) = path.split_once('/').unwrap_or((path, ""));
        let pairs = head.uri.query().unwrap_or_default().split('&').filter_map(|pair| pair.split_once('='));
        Self {
            method: head.method.clone(),
            bucket: decode(bucket),
            object: decode(object),
            range: head.headers.get(RANGE).and_then(|value| value.to_str().ok()).map(str::to_owned),
            has_checksum: head
                .headers
                .keys()
                .any(|name| name == "content-md5" || name.as_str().starts_with("x-amz-checksum-")),
            google_hash: head
                .headers
                .get("x-goog-hash")
                .and_then(|value| value.to_str().ok())
                .map(str::to_owned),
            is_create: [("x-goog-if-generation-match", "0"), ("if-none-match", "*")]
                .into_iter()
                .any(|(name, value)| head.headers.get(name).is_some_and(|found| found == value)),
            query: pairs.map(|(name, value)| (decode(name), decode(&value.replace('+', " ")))).collect(),
        }
    }
}

struct Object {
    data: Bytes,
    generation: u64,
}

#[derive(Default)]
pub(crate) struct Store {
    bucket: String,
    objects: BTreeMap<String, Object>,
    /// The deleted objects that versioning has kept, by generation.
    noncurrent: BTreeMap<String, Object>,
    generation: u64,
    pub refusals: BTreeMap<String, Option<&'static str>>,
    pub requires_checksums: bool,
    pub conflicts: usize,
    pub is_versioned: bool,
}

impl Store {
    pub fn new(bucket: &str) -> Self {
        Self { bucket: bucket.to_owned(), ..Self::default() }
    }

    pub fn objects(&self) -> BTreeMap<String, Vec<u8>> {
        self.objects.iter().map(|(name, object)| (name.clone(), object.data.to_vec())).collect()
    }

    pub fn insert(&mut self, name: &str, data: Bytes) {
        self.generation += 1;
        self.objects.insert(name.to_owned(), Object { data, generation: self.generation });
    }

    /// Returns whether the object existed.
    pub fn remove(&mut self, name: &str) -> bool {
        let Some(object) = self.objects.remove(name) else { return false };
        if self.is_versioned {
            self.noncurrent.insert(object.generation.to_string(), object);
        }
        true
    }

    pub fn answer(&mut self, call: &Call, body: Bytes) -> Reply {
        if call.bucket != self.bucket {
            return error(404, "NoSuchBucket", "The specified bucket does not exist.");
        }
        match (&call.method, call.object.as_str()) {
            (&Method::GET, "") => self.list(call),
            (_, "") => error(501, "NotImplemented", "The mock does not manage buckets."),
            (&Method::GET | &Method::HEAD, _) => self.get(call),
            (&Method::PUT, _) if self.requires_checksums && !call.has_checksum => error(
                400,
                "InvalidRequest",
                "A checksum is required for uploads with Object Lock parameters.",
            ),
            (&Method::PUT, _)
                if call.google_hash.as_ref().is_some_and(|hash| *hash != google_hash(&body)) =>
            {
                error(400, "BadDigest", "The checksum does not match the body.")
            }
            (&Method::PUT, _) if call.is_create && self.conflicts > 0 => {
                self.conflicts -= 1;
                error(409, "ConditionalRequestConflict", "Another request overlapped this one.")
            }
            (&Method::PUT, name) if call.is_create && self.objects.contains_key(name) => {
                error(412, "PreconditionFailed", "The object exists.")
            }
            (&Method::PUT, name) => {
                self.insert(name, body);
                let mut response = Response::builder()
                    .header(ETAG, format!("\"{}\"", self.generation))
                    .header("x-goog-generation", self.generation);
                if self.is_versioned {
                    response = response.header("x-amz-version-id", self.generation);
                }
                response.body(Full::default())
            }
            (&Method::DELETE, name) => match self.remove(name) {
                true => Response::builder().status(204).body(Full::default()),
                false => no_such_key(),
            },
            _ => error(501, "NotImplemented", "The mock does not support this method."),
        }
    }

    fn get(&self, call: &Call) -> Reply {
        let object = match call.query.get("generation").or(call.query.get("versionId")) {
            Some(version) => self.noncurrent.get(version),
            None => self.objects.get(&call.object),
        };
        let Some(object) = object else { return no_such_key() };
        if let Some(Some(code)) = self.refusals.get(&call.object) {
            return error(403, code, "The object cannot be read.");
        }
        let size = object.data.len();
        let response = Response::builder()
            .header(ETAG, format!("\"{}\"", object.generation))
            .header(LAST_MODIFIED, "Thu, 01 Jan 1970 00:00:00 GMT");
        let Some(header) = &call.range else {
            return response.header(CONTENT_LENGTH, size).body(object.data.clone().into());
        };
        let Some(range) = parse_range(header, size) else {
            return error(416, "InvalidRange", "The requested range cannot be satisfied.");
        };
        response
            .status(206)
            .header(CONTENT_RANGE, format!("bytes {}-{}/{size}", range.start, range.end - 1))
            .header(CONTENT_LENGTH, range.len())
            .body(object.data.slice(range).into())
    }

    /// The continuation token is the name of the next page's first object.
    fn list(&self, call: &Call) -> Reply {
        let prefix = call.query.get("prefix").cloned().unwrap_or_default();
        let start = call.query.get("continuation-token").unwrap_or(&prefix).clone();
        let objects = self.objects.range(start..).take_while(|(name, _)| name.starts_with(&prefix));
        let mut objects = objects.filter(|(name, _)| Some(*name) > call.query.get("start-after"));
        let mut xml = String::from("<ListBucketResult>");
        for (name, object) in objects.by_ref().take(GcsMock::PAGE_OBJECTS) {
            let folder =
                call.query.get("delimiter").and_then(|end| name.strip_prefix(&prefix)?.split_once(end));
            if let Some((folder, _)) = folder {
                let folder = escape(&format!("{prefix}{folder}/"));
                let _ = write!(xml, "<CommonPrefixes><Prefix>{folder}</Prefix></CommonPrefixes>");
                continue;
            }
            let _ = write!(
                xml,
                "<Contents><Key>{}</Key><Size>{}</Size><LastModified>1970-01-01T00:00:00.000Z</LastModified>\
                 </Contents>",
                escape(name),
                object.data.len()
            );
        }
        if let Some((next, _)) = objects.next() {
            let _ = write!(xml, "<NextContinuationToken>{}</NextContinuationToken>", escape(next));
        }
        document(200, &(xml + "</ListBucketResult>"))
    }
}

fn google_hash(body: &[u8]) -> String {
    format!("crc32c={}", BASE64_STANDARD.encode(crc32c::crc32c(body).to_be_bytes()))
}

/// Parses `bytes=FIRST-LAST` or `bytes=FIRST-`, and clips it to the object.
fn parse_range(header: &str, size: usize) -> Option<Range<usize>> {
    let (first, last) = header.strip_prefix("bytes=")?.split_once('-')?;
    let end = if last.is_empty() { size } else { last.parse::<usize>().ok()?.saturating_add(1).min(size) };
    Some(first.parse().ok()?..end).filter(|range| !range.is_empty())
}

pub(crate) fn injected_error(status: u16, head: &Parts) -> Reply {
    let code = match status {
        403 => "AccessDenied",
        404 => "NoSuchKey",
        429 | 503 => "SlowDown",
        _ => "InternalError",
    };
    let header =
        |name: &str| head.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let (authorization, token) = (header(AUTHORIZATION.as_str()), header("x-amz-security-token"));
    error(status, code, &format!("Injected fault for {authorization} {token}"))
}

fn no_such_key() -> Reply {
    error(404, "NoSuchKey", "The specified key does not exist.")
}

fn error(status: u16, code: &str, message: &str) -> Reply {
    document(status, &format!("<Error><Code>{code}</Code><Message>{}</Message></Error>", escape(message)))
}

fn document(status: u16, xml: &str) -> Reply {
    let body = format!("<?xml version='1.0' encoding='UTF-8'?>{xml}");
    Response::builder().status(status).header(CONTENT_TYPE, "application/xml").body(body.into())
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}
