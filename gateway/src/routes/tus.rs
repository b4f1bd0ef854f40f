//! Resumable uploads by the tus 1.0 protocol (<https://tus.io/protocols/resumable-upload>) and its
//! extensions.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hay_client::filer::{Attributes, CameOfIt, FoundUpload, Intent, JoinUploads, Upload};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ContentHash, UploadId};
use hay_common::limits::FILE_BYTES_MAX;
use http::header::{CACHE_CONTROL, CONTENT_TYPE, LOCATION};
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use hyper::body::Body;
use tokio_util::sync::CancellationToken;

use super::growing::{UPLOAD_LENGTH, UPLOAD_OFFSET, Wanted, bytes, check_offset, create, finish, take, text};
use super::table::{Call, Operation, Parameter, Who, run};
use super::{Ask, tree};
use crate::app::{App, token};
use crate::auth::Authenticated;
use crate::ingest::digest::Digest;
use crate::ingest::{apart, write_condition};
use crate::meters::RouteLabel;
use crate::reply::{self, Refusal, Reply};
use crate::request::attributes::WrittenAttributes;
use crate::request::conditions::{Conditions, http_date};
use crate::request::path::TreePath;
use crate::resumable::{Note, Ongoing, complete};

const RESUMABLE: HeaderName = HeaderName::from_static("tus-resumable");
const VERSION_HEADER: HeaderName = HeaderName::from_static("tus-version");
const DEFER_LENGTH: HeaderName = HeaderName::from_static("upload-defer-length");
const METADATA: HeaderName = HeaderName::from_static("upload-metadata");
const CONCAT: HeaderName = HeaderName::from_static("upload-concat");
const CHECKSUM: HeaderName = HeaderName::from_static("upload-checksum");
const EXPIRES: HeaderName = HeaderName::from_static("upload-expires");
const OVERRIDE: HeaderName = HeaderName::from_static("x-http-method-override");

const VERSION: HeaderValue = HeaderValue::from_static("1.0.0");
const EXTENSIONS: &str =
    "creation,creation-with-upload,creation-defer-length,expiration,checksum,termination,concatenation";
/// Media type of a body that continues an upload.
const OFFSET_BYTES: &str = "application/offset+octet-stream";
/// The status that tus defines for a checksum mismatch.
const CHECKSUM_MISMATCH: u16 = 460;
/// URL prefix of an upload.
const PLACE: &str = "/api/tus/";

const SAID: [Parameter; 1] = [Parameter::text("Tus-Resumable", "`1.0.0`.").required()];

pub(super) fn calls() -> Vec<Operation> {
    vec![
        Operation::options("/api/tus", "tusOptions", Who::Anybody)
            .to(run!(call => options(call.app, call.caller)))
            .gives_nothing(204)
            .also("/api/tus/")
            .about("Returns the supported tus version and extensions."),
        Operation::post("/api/tus", "tusCreate", Who::Editor)
            .to(run!(call => spoken(call)))
            .takes_bytes(OFFSET_BYTES)
            .gives_nothing(201)
            .about("Starts a tus upload. `filename` or `path` in `Upload-Metadata` gives the destination.")
            .headers(SAID)
            .headers([
                Parameter::text("Upload-Length", "File size in bytes."),
                Parameter::text("Upload-Defer-Length", "`1` if the size will be given later."),
                Parameter::text("Upload-Metadata", "Comma-separated keys with Base64 values.").required(),
                Parameter::text("Upload-Concat", "`partial`, or `final;` followed by the URLs of the parts."),
            ])
            .fails([
                ErrorCode::NotFound,
                ErrorCode::PreconditionFailed,
                ErrorCode::TooLarge,
                ErrorCode::QuotaExceeded,
            ])
            .label(RouteLabel::Put),
        Operation::head("/api/tus/{id}", "tusOffset", Who::Editor)
            .to(run!(call => spoken(call)))
            .gives_nothing(200)
            .about("Returns an upload's current offset in `Upload-Offset`.")
            .headers(SAID)
            .fails([ErrorCode::NotFound]),
        Operation::patch("/api/tus/{id}", "tusAppend", Who::Editor)
            .to(run!(call => spoken(call)))
            .takes_bytes(OFFSET_BYTES)
            .gives_nothing(204)
            .about("Appends to an upload. The file is published when its last byte arrives.")
            .headers(SAID)
            .headers([
                Parameter::text("Upload-Offset", "Byte offset of the body in the file.").required(),
                Parameter::text("Upload-Checksum", "`sha1` or `sha256`, then the body's Base64 digest."),
            ])
            .fails([ErrorCode::NotFound, ErrorCode::UploadConflict, ErrorCode::QuotaExceeded])
            .label(RouteLabel::Put),
        Operation::post("/api/tus/{id}", "tusOverride", Who::Editor)
            .to(run!(call => spoken(call)))
            .gives_nothing(204)
            .about("Performs another tus request, for clients that cannot send its method.")
            .headers(SAID)
            .headers([Parameter::text("X-HTTP-Method-Override", "The method to perform.").required()])
            .fails([ErrorCode::NotFound, ErrorCode::UploadConflict])
            .label(RouteLabel::Put),
        Operation::delete("/api/tus/{id}", "tusTerminate", Who::Editor)
            .to(run!(call => spoken(call)))
            .gives_nothing(204)
            .about("Aborts an upload.")
            .headers(SAID)
            .fails([ErrorCode::NotFound, ErrorCode::UploadConflict]),
    ]
}

fn bad(text: impl Into<String>) -> Failure {
    Failure::new(ErrorCode::InvalidArgument, text)
}

async fn options(app: &Arc<App>, caller: Authenticated) -> Result<Reply, Refusal> {
    app.whoami(&caller).await?;
    let mut reply = reply::empty(StatusCode::NO_CONTENT);
    let headers = reply.headers_mut();
    headers.insert(RESUMABLE, VERSION);
    headers.insert(VERSION_HEADER, VERSION);
    headers.insert("tus-extension", HeaderValue::from_static(EXTENSIONS));
    headers.insert("tus-max-size", HeaderValue::from(FILE_BYTES_MAX));
    headers.insert("tus-checksum-algorithm", HeaderValue::from_static("sha1,sha256"));
    Ok(reply)
}

/// Dispatches a tus request, and adds the protocol's headers and status codes to the response.
async fn spoken(call: Call<'_>) -> Result<Reply, Refusal> {
    let Call { app, caller, names: (name, _), ask } = call;
    let known = app.whoami(&caller).await;
    known.map_err(|failure| Refusal::from(failure).with_header(RESUMABLE, VERSION))?;
    let headers = &ask.head.headers;
    if text(headers, &RESUMABLE)? != Some("1.0.0") {
        let refusal = Refusal::new(ErrorCode::PreconditionFailed, "send Tus-Resumable: 1.0.0");
        return Err(refusal.with_header(RESUMABLE, VERSION).with_header(VERSION_HEADER, VERSION));
    }
    let method = match text(headers, &OVERRIDE)? {
        Some(method) => method.parse().map_err(|_| bad("X-HTTP-Method-Override names no method"))?,
        None => ask.head.method.clone(),
    };
    let answered = match (method, name) {
        (Method::POST, "") => post(app, caller, ask).await,
        (Method::HEAD, name) => head(app, caller, name).await,
        (Method::PATCH, name) => patch(app, caller, name, ask).await,
        (Method::DELETE, name) => terminate(app, caller, name).await,
        _ => Err(bad("this is no method of an upload").into()),
    };
    match answered {
        Ok(mut reply) => {
            reply.headers_mut().insert(RESUMABLE, VERSION);
            Ok(reply)
        }
        Err(refusal) => {
            let status = StatusCode::from_u16(CHECKSUM_MISMATCH).ok();
            let status = status.filter(|_| refusal.code() == ErrorCode::DigestMismatch);
            let refusal = refusal.with_header(RESUMABLE, VERSION);
            Err(match status {
                Some(status) => refusal.with_status(status),
                None => refusal,
            })
        }
    }
}

/// Parses `Upload-Metadata` into key-value pairs.
fn metadata(text: &str) -> Result<Vec<(String, String)>, Failure> {
    let pair = |pair: &str| {
        let (name, value) = pair.trim().split_once(' ').unwrap_or((pair.trim(), ""));
        let value = STANDARD.decode(value.trim()).ok().and_then(|bytes| String::from_utf8(bytes).ok());
        match value {
            Some(value) if !name.is_empty() => Ok((name.to_owned(), value)),
            _ => {
                Err(bad("Upload-Metadata takes names, each with a text in Base64 behind a space, and commas"))
            }
        }
    };
    text.split(',').filter(|pair| !pair.trim().is_empty()).map(pair).collect()
}

/// Parses the parameters of a new upload from the request headers.
async fn wanted(
    app: &App,
    caller: Authenticated,
    headers: &HeaderMap,
) -> Result<(Wanted, Authenticated), Refusal> {
    let said = text(headers, &METADATA)?.unwrap_or_default();
    let pairs = metadata(said)?;
    let find = |names: &[&str]| {
        names
            .iter()
            .find_map(|name| pairs.iter().find(|(known, value)| known == name && !value.is_empty()))
            .map(|(_, value)| value.as_str())
    };
    let concat = text(headers, &CONCAT)?.unwrap_or_default();
    let conditions = Conditions::parse_for_write(headers)?;
    let size = match (bytes(headers, &UPLOAD_LENGTH)?, text(headers, &DEFER_LENGTH)?) {
        (Some(size), None) => Some(size),
        (None, Some("1")) => None,
        (None, None) if concat.starts_with("final") => None,
        _ => return Err(bad("say either Upload-Length, or Upload-Defer-Length: 1").into()),
    };
    let mut attributes = WrittenAttributes::parse(headers)?;
    attributes.content_type = find(&["filetype", "type", "contentType"]).map(str::to_owned);
    let (path, caller) = match find(&["path", "filename", "name"]) {
        _ if concat == "partial" => (None, caller),
        Some(path) => {
            let (path, caller) = tree::open_for(app, caller, TreePath::of_json(path)?, Intent::Write).await?;
            if path.is_directory() {
                return Err(bad("a path that ends in a slash names a directory, which has no bytes").into());
            }
            (Some(path), caller)
        }
        None => {
            return Err(bad(
                "Upload-Metadata has to say where the file is to stand: as `filename` or `path`",
            )
            .into());
        }
    };
    let asked = path.as_ref().map(|path| path.front() + path.as_str()).unwrap_or_default();
    let wanted = Wanted {
        path,
        condition: write_condition(&conditions),
        attributes: Attributes {
            content_type: attributes.content_type,
            user_metadata: attributes.user_metadata,
        },
        size,
        digest: None,
        note: Note { path: asked, metadata: said.to_owned(), concat: concat.to_owned(), ..Note::default() },
    };
    Ok((wanted, caller))
}

fn created(at: &Ongoing, expires_ms: Option<u64>) -> Reply {
    let mut reply = reply::empty(StatusCode::CREATED);
    let place = format!("{PLACE}{}", at.name());
    if let Ok(place) = HeaderValue::try_from(place) {
        reply.headers_mut().insert(LOCATION, place);
    }
    expire(&mut reply, expires_ms);
    reply
}

fn expire(reply: &mut Reply, expires_ms: Option<u64>) {
    if let Some(when) = expires_ms.and_then(|ms| HeaderValue::try_from(http_date(ms)).ok()) {
        reply.headers_mut().insert(EXPIRES, when);
    }
}

async fn post(app: &Arc<App>, caller: Authenticated, ask: Ask) -> Result<Reply, Refusal> {
    let Ask { head, body } = ask;
    let (wanted, there) = wanted(app, caller, &head.headers).await?;
    if let Some(parts) = wanted.note.concat.strip_prefix("final;") {
        return join(app, (caller, there), parts, &wanted).await;
    }
    if !matches!(wanted.note.concat.as_str(), "" | "partial") {
        return Err(bad("Upload-Concat is `partial`, or `final;` and the URLs of parts").into());
    }
    let at = create(app, there, wanted).await?;
    let upload = at.open(app).await?;
    let expires_ms = upload.expires_ms;
    let has_body = text(&head.headers, &CONTENT_TYPE)? == Some(OFFSET_BYTES);
    let mut reply = created(&at, Some(expires_ms));
    let is_whole = if has_body {
        let digest = checksum(&head.headers)?;
        // Only this response gives the client the upload's URL, so report the offset reached instead of an
        // error.
        let end = match take(app, (at, upload.clone()), (&head, body), digest).await {
            Ok(end) => end,
            Err(refusal) if refusal.code() == ErrorCode::DigestMismatch => {
                at.abort(app).await?;
                return Err(refusal);
            }
            Err(_) => at.open(app).await?.seen.bytes,
        };
        reply.headers_mut().insert(UPLOAD_OFFSET, HeaderValue::from(end));
        upload.size == Some(end)
    } else {
        upload.size == Some(0)
    };
    if is_whole && !upload.path.is_empty() {
        finish(app, at, None).await?;
    }
    Ok(reply)
}

/// Concatenates partial uploads into a file.
async fn join(
    app: &Arc<App>,
    (caller, there): (Authenticated, Authenticated),
    urls: &str,
    wanted: &Wanted,
) -> Result<Reply, Refusal> {
    if caller.tree() != there.tree() {
        return Err(bad("parts become a file in the tree of their own tenant alone").into());
    }
    let name = |url: &str| url.trim_end_matches('/').rsplit('/').next().unwrap_or(url).to_owned();
    let parts = urls.split_whitespace().map(|url| Ongoing::parse(caller, &name(url)));
    let parts: Vec<Ongoing> = parts.collect::<Result<_, _>>()?;
    // Detect a retry whose first response was lost. Reusing the parts for a different file is rejected below.
    if let Some(first) = parts.first()
        && let FoundUpload::Done(CameOfIt::Joined(id), _) = first.find(app).await?
    {
        let made = Ongoing { id, caller, begun_by: None };
        if let FoundUpload::Done(_, note) = made.find(app).await?
            && Note::of(&note) == wanted.note
        {
            return Ok(created(&made, None));
        }
    }
    let id = UploadId::from_random(app.deps.random.u128());
    let join = JoinUploads {
        id,
        put: wanted.put(app),
        note: wanted.note.to_text(),
        parts: Vec::new(),
        root_hash: ContentHash([0; 32]),
    };
    let gone = CancellationToken::new();
    let _while_it_is_awaited = gone.clone().drop_guard();
    let work = {
        let app = Arc::clone(app);
        async move { complete::join(&app, &parts, join, &gone).await }
    };
    apart(app, work).await??;
    Ok(created(&Ongoing { id, caller, begun_by: None }, None))
}

async fn head(app: &Arc<App>, caller: Authenticated, name: &str) -> Result<Reply, Refusal> {
    let at = Ongoing::parse(caller, name)?;
    let mut found = at.find(app).await?;
    // A client that sees the full offset assumes that the file exists, so publish it first.
    if let FoundUpload::Open(upload) = &found
        && upload.size == Some(upload.seen.bytes)
        && !upload.path.is_empty()
    {
        finish(app, at, None).await?;
        found = at.find(app).await?;
    }
    let (offset, size, note, expires_ms) = match found {
        FoundUpload::Open(upload) => (upload.seen.bytes, upload.size, upload.note, Some(upload.expires_ms)),
        FoundUpload::Done(CameOfIt::Put(put), note) => (put.entry.size, Some(put.entry.size), note, None),
        FoundUpload::Done(CameOfIt::Joined(_), _) => {
            return Err(Refusal::new(ErrorCode::NotFound, "the part went into a file, and is no more"));
        }
    };
    let mut reply = reply::empty(StatusCode::OK);
    expire(&mut reply, expires_ms);
    let headers = reply.headers_mut();
    headers.insert(UPLOAD_OFFSET, HeaderValue::from(offset));
    match size {
        Some(size) => headers.insert(UPLOAD_LENGTH, HeaderValue::from(size)),
        None => headers.insert(DEFER_LENGTH, HeaderValue::from_static("1")),
    };
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    let note = Note::of(&note);
    for (name, value) in [(METADATA, note.metadata), (CONCAT, note.concat)] {
        if let Some(value) = HeaderValue::try_from(value).ok().filter(|value| !value.is_empty()) {
            headers.insert(name, value);
        }
    }
    Ok(reply)
}

/// Parses `Upload-Checksum`.
fn checksum(headers: &HeaderMap) -> Result<Option<Digest>, Failure> {
    let Some(said) = text(headers, &CHECKSUM)? else { return Ok(None) };
    let (algorithm, digest) = said.split_once(' ').unwrap_or((said, ""));
    let digest = STANDARD.decode(digest.trim()).unwrap_or_default();
    let digest = match algorithm {
        "sha1" => digest.try_into().ok().map(Digest::Sha1),
        "sha256" => digest.try_into().ok().map(Digest::Sha256),
        _ => None,
    };
    digest.map(Some).ok_or_else(|| bad("Upload-Checksum takes `sha1` or `sha256`, and the digest in Base64"))
}

async fn patch(app: &Arc<App>, caller: Authenticated, name: &str, ask: Ask) -> Result<Reply, Refusal> {
    let Ask { head, body } = ask;
    let at = Ongoing::parse(caller, name)?;
    if text(&head.headers, &CONTENT_TYPE)? != Some(OFFSET_BYTES) {
        let refusal = Refusal::new(ErrorCode::InvalidArgument, format!("the Content-Type is {OFFSET_BYTES}"));
        return Err(refusal.with_status(StatusCode::UNSUPPORTED_MEDIA_TYPE));
    }
    let offset = bytes(&head.headers, &UPLOAD_OFFSET)?.ok_or_else(|| bad("Upload-Offset is missing"))?;
    let (size, digest) = (bytes(&head.headers, &UPLOAD_LENGTH)?, checksum(&head.headers)?);
    let mut upload = match at.find(app).await? {
        FoundUpload::Open(upload) => upload,
        // A retry of the final request, whose response was lost.
        FoundUpload::Done(CameOfIt::Put(put), _) if put.entry.size == offset && body.is_end_stream() => {
            return Ok(went_on(offset, None));
        }
        FoundUpload::Done(..) => {
            return Err(Refusal::new(
                ErrorCode::UploadConflict,
                "the upload is complete: it takes nothing more",
            ));
        }
    };
    check_offset(&upload, offset)?;
    if let Some(size) = size {
        app.deps.filer.set_upload_size(token(&at.caller), at.id, size).await?;
        upload = Upload { size: Some(size), ..upload };
    }
    let (path, size, expires_ms) = (upload.path.clone(), upload.size, upload.expires_ms);
    let end = take(app, (at, upload), (&head, body), digest).await?;
    if size == Some(end) && !path.is_empty() {
        finish(app, at, None).await?;
        return Ok(went_on(end, None));
    }
    Ok(went_on(end, Some(expires_ms)))
}

fn went_on(end: u64, expires_ms: Option<u64>) -> Reply {
    let mut reply = reply::empty(StatusCode::NO_CONTENT);
    reply.headers_mut().insert(UPLOAD_OFFSET, HeaderValue::from(end));
    expire(&mut reply, expires_ms);
    reply
}

async fn terminate(app: &Arc<App>, caller: Authenticated, name: &str) -> Result<Reply, Refusal> {
    let at = Ongoing::parse(caller, name)?;
    at.abort(app).await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metadata_are_names_with_texts() {
        let pairs = |text| {
            metadata(text).map(|pairs| pairs.into_iter().map(|(n, v)| format!("{n}={v}")).collect::<Vec<_>>())
        };
        assert_eq!(
            pairs("filename d29ybGQ=,is_confidential").unwrap(),
            ["filename=world", "is_confidential="]
        );
        assert_eq!(pairs("").unwrap(), [""; 0]);
        for bad in ["filename d29y bGQ=", "filename ?", " d29ybGQ= x", "a /w=="] {
            assert!(pairs(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn checksums_are_read() {
        let read = |text: &str| {
            let headers = HeaderMap::from_iter([(CHECKSUM, HeaderValue::from_str(text).unwrap())]);
            checksum(&headers)
        };
        assert!(matches!(read("sha1 Kq5sNclPz7QV2+lfQIuc6R7oRu0="), Ok(Some(Digest::Sha1(_)))));
        assert!(matches!(
            read("sha256 ungWv48Bz+pBQUDeXa4iI7ADYaOWF3qctBD/YfIAFa0="),
            Ok(Some(Digest::Sha256(_)))
        ));
        for bad in [
            "sha1",
            "sha1 ",
            "md5 CY9rzUYh03PK3k6DJie09g==",
            "sha1 ungWv48Bz+pBQUDeXa4iI7ADYaOWF3qctBD/YfIAFa0=",
        ] {
            assert!(read(bad).is_err(), "{bad}");
        }
        assert_eq!(checksum(&HeaderMap::new()).unwrap(), None);
    }
}
