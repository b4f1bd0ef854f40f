//! POST Object: an upload from an HTML form. The form's fields take the place of a PUT's headers.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hay_cluster_client::filer::s3::{ETag, ErrorFields, S3Code};
use hay_common::error::Failure;
use hay_s3::address::ESCAPED;
use hay_s3::checksum::Declared;
use hay_s3::documents::tags;
use hay_s3::form::{Form, FormDecoder, FormEvent, PostPolicy};
use hay_s3::limits::{FORM_FIELDS_MS_MAX, OBJECT_TAGS_MAX};
use hay_s3::operation::Operation;
use hay_s3::signature::Claim;
use hay_s3::xml::XmlWriter;
use http::header::{HOST, REFERER};
use http::{HeaderValue, StatusCode, Uri};
use percent_encoding::utf8_percent_encode;

use super::auth::verify;
use super::objects::{new_object, new_settings, store_object};
use super::payload::{Payload, Verdict};
use super::request::S3Request;
use super::response::{self, set_header};
use crate::admission::{Admission, Api, RequestKind};
use crate::identity::auth::Authenticated;
use crate::message::reply::Reply;
use crate::transfer::ingest::body::BodyReader;

/// Stores the file of a form. Sets `signer` once the form's signature is verified.
pub(super) async fn post_object(
    post: &Arc<S3Request>,
    body: Payload,
    signer: &mut Option<Authenticated>,
) -> Result<Reply, Failure> {
    let decoder = FormDecoder::new(post.header("content-type")?.unwrap_or_default())?;
    let (body, verdict) = body.into_document_reader();
    let mut reader = FormReader { body, verdict, decoder, sizes: 0..=u64::MAX, file_bytes: 0 };
    let fields = tokio::time::timeout(Duration::from_millis(FORM_FIELDS_MS_MAX), reader.next_event());
    let too_slow = |_| S3Code::RequestTimeout.failure("the form's fields arrived too slowly; send it again");
    let Some(FormEvent::Fields(form)) = fields.await.map_err(too_slow)?? else {
        return S3Code::InvalidArgument.fail("the form has no file");
    };
    let mut request = S3Request::clone(post);
    request.key = form.require("key")?.to_owned();
    post.app.config.s3.normalize_key(&mut request.key);
    Admission::current().notes.lock().form_key = Some(request.key.clone());
    if request.key.is_empty() {
        return S3Code::InvalidArgument.fail("the form's key is empty");
    }
    let app = &post.app;
    if let Some(claim) = Claim::from_form(&form)? {
        let identity = verify(app, claim, true).await?;
        request.caller = identity.caller;
        request.session = identity.session;
        request.is_anonymous = false;
        *signer = Some(request.caller);
        let policy = PostPolicy::parse(form.require("policy")?)?;
        policy.check(&form, &request.bucket, app.deps.clock.wall_ms())?;
        reader.sizes = policy.sizes;
    }
    request.check_anonymous()?;
    // The request was admitted before its tenant was known.
    app.admission.admit(&Admission::current(), Api::S3, request.subject(), RequestKind::Upload, true).await?;

    // The POST's own headers are not covered by the policy, so they must not describe the object.
    request.headers = form.to_headers()?;
    for name in [HOST, REFERER] {
        request.headers.extend(post.headers.get(&name).map(|value| (name, value.clone())));
    }
    if let Some(document) = form.get("tagging") {
        request.headers.insert("x-amz-tagging", tagging_header(document)?);
    }
    hay_s3::operation::check_headers(&request.headers)?;
    request.derive_context()?;
    request.prepare_access_change(Operation::PostObject);
    let mut declared = Declared::from_headers(&request.headers)?;
    declared.algorithm = declared.algorithm.or(hay_s3::checksum::algorithm_from_headers(&request.headers)?);
    let condition = hay_s3::headers::write_condition(&request.headers)?;
    let object = new_object(&request, request.key.clone(), new_settings(&request)?, condition);
    let file = futures::stream::try_unfold(reader, FormReader::next_data);
    let request = Arc::new(request);
    let stored =
        store_object(&request, object, Payload::from_stream(app, file, None).with_digests(declared)).await?;
    Ok(success(&request, &form, &stored.digests.etag, stored.reply(&request)))
}

struct FormReader {
    body: BodyReader<Payload>,
    verdict: Verdict,
    decoder: FormDecoder,
    /// The sizes that the policy permits for the file.
    sizes: RangeInclusive<u64>,
    file_bytes: u64,
}

impl FormReader {
    /// Returns `None` at the end of a complete form.
    async fn next_event(&mut self) -> Result<Option<FormEvent>, Failure> {
        loop {
            if let Some(event) = self.decoder.next_event()? {
                return Ok(Some(event));
            }
            match self.body.next(None).await.map_err(|error| self.verdict.explain(error.into()))? {
                Some(input) => self.decoder.push(&input),
                None => return self.decoder.finish().map(|()| None),
            }
        }
    }

    async fn next_data(mut self) -> Result<Option<(Bytes, Self)>, Failure> {
        let (min, max) = (*self.sizes.start(), *self.sizes.end());
        let Some(FormEvent::Data(data)) = self.next_event().await? else {
            if self.file_bytes < min {
                return Err(S3Code::EntityTooSmall
                    .failure(format!("the form's policy requires at least {min} bytes"))
                    .with("ProposedSize", self.file_bytes)
                    .with("MinSizeAllowed", min));
            }
            return Ok(None);
        };
        self.file_bytes += data.len() as u64;
        if self.file_bytes > max {
            return Err(S3Code::EntityTooLarge
                .failure(format!("the form's policy permits at most {max} bytes"))
                .with("ProposedSize", self.file_bytes)
                .with("MaxSizeAllowed", max));
        }
        Ok(Some((data, self)))
    }
}

/// Converts a `Tagging` document to the header, where policy conditions see it too.
fn tagging_header(document: &str) -> Result<HeaderValue, Failure> {
    let tags = tags::parse(document.as_bytes(), OBJECT_TAGS_MAX)?;
    tags::to_header(&tags).try_into().map_err(|_| S3Code::InvalidTag.failure("the form's tags are not valid"))
}

/// Turns the reply to the equivalent PUT into the one that the form asks for.
fn success(request: &S3Request, form: &Form, etag: &ETag, mut reply: Reply) -> Reply {
    let S3Request { bucket, key, .. } = request;
    let redirect = form.get("success_action_redirect").or_else(|| form.get("redirect"));
    // An unusable URL is ignored.
    let redirect = redirect.filter(|url| url.parse::<Uri>().is_ok_and(|url| url.scheme().is_some()));
    if let Some(url) = redirect {
        let (url, fragment) = url.split_at(url.find('#').unwrap_or(url.len()));
        let separator = if url.contains('?') { '&' } else { '?' };
        let escaped_key = utf8_percent_encode(key, ESCAPED);
        let location =
            format!("{url}{separator}bucket={bucket}&key={escaped_key}&etag=%22{etag}%22{fragment}");
        set_header(&mut reply, "location", location);
        *reply.status_mut() = StatusCode::SEE_OTHER;
        return reply;
    }
    let location = request.object_url();
    match form.get("success_action_status") {
        Some("200") => {}
        Some("201") => {
            let mut created = response::xml(XmlWriter::with_attributes("PostResponse", "", |xml| {
                xml.field("Location", &location);
                xml.field("Bucket", bucket);
                xml.field("Key", key);
                xml.field("ETag", format_args!("\"{etag}\""));
            }));
            reply.headers_mut().extend(std::mem::take(created.headers_mut()));
            (*reply.status_mut(), *reply.body_mut()) = (StatusCode::CREATED, created.into_body());
        }
        _ => *reply.status_mut() = StatusCode::NO_CONTENT,
    }
    set_header(&mut reply, "location", location);
    reply
}
