//! DeleteObject and DeleteObjects.

use std::sync::Arc;

use futures::{StreamExt, TryStreamExt, stream};
use hay_cluster_client::filer::TokenHash;
use hay_cluster_client::filer::s3::{
    ConditionKey, DeleteObject, ObjectRef, RequestContext, S3Code, S3Read, S3Write, VersionId,
    WriteCondition, Written,
};
use hay_common::error::{Failure, Remedy};
use hay_s3::documents::lock::bypasses_governance;
use hay_s3::headers;
use hay_s3::limits::{
    DELETE_KEY_BYTES_MAX, DELETE_KEYS_IN_FLIGHT, DELETE_KEYS_MAX, DELETE_VERSION_BYTES_MAX,
};
use hay_s3::time::{parse_http_date, parse_iso8601};
use hay_s3::xml::{Element, XmlWriter, malformed};
use http::{Method, StatusCode};
use tokio::sync::OnceCell;

use crate::admission::Admission;
use crate::message::reply;
use crate::message::reply::Reply;
use crate::s3::request::S3Request;
use crate::s3::response;

pub(crate) async fn delete_object(request: &Arc<S3Request>) -> Result<Reply, Failure> {
    let delete = command(request, request.object()?, headers::delete_condition(&request.headers)?);
    let written = request.commit(delete).await?;
    let mut reply = reply::empty(StatusCode::NO_CONTENT);
    headers::put_version(reply.headers_mut(), written.version);
    if written.is_delete_marker {
        headers::put_delete_marker(reply.headers_mut(), true);
    }
    Ok(reply)
}

fn command(request: &S3Request, object: ObjectRef, condition: WriteCondition) -> S3Write {
    let (bypass_governance, seed) = (bypasses_governance(&request.headers), request.app.deps.random.u128());
    S3Write::DeleteObject(DeleteObject { object, condition, bypass_governance, seed })
}

/// One item of a batch, as the client wrote it.
struct Item {
    key: String,
    version: Option<String>,
    condition: WriteCondition,
}

impl Item {
    fn parse(element: &Element) -> Result<Self, Failure> {
        element.only(&["Key", "VersionId", "ETag", "LastModifiedTime", "Size"])?;
        let seconds = |text| {
            let time_ms = parse_http_date(text).or_else(|| parse_iso8601(text));
            time_ms.map(|ms| ms / 1000).ok_or_else(|| malformed("LastModifiedTime is not a date"))
        };
        let condition = WriteCondition {
            if_match: element.text_of("ETag")?.map(headers::etag_match),
            if_none_match: None,
            size: element.value_of("Size")?,
            modified_s: element.text_of("LastModifiedTime")?.map(seconds).transpose()?,
        };
        let key = &element.required("Key")?.text;
        if key.len() > DELETE_KEY_BYTES_MAX {
            return S3Code::KeyTooLongError.fail(format_args!("a Key exceeds {DELETE_KEY_BYTES_MAX} bytes"));
        }
        let version = element.text_of("VersionId")?.filter(|version| !version.is_empty());
        if version.is_some_and(|version| version.len() > DELETE_VERSION_BYTES_MAX) {
            return Err(malformed(format_args!("a VersionId exceeds {DELETE_VERSION_BYTES_MAX} bytes")));
        }
        Ok(Self { key: key.clone(), version: version.map(str::to_owned), condition })
    }

    /// Each item is authorised like a request of its own, with its version as the value for policy conditions.
    async fn delete(&self, request: &S3Request, mut context: RequestContext) -> Result<Written, Failure> {
        let invalid = || S3Code::NoSuchVersion.failure("VersionId is not a valid version id");
        let version =
            self.version.as_deref().map(|text| VersionId::parse(text).ok_or_else(invalid)).transpose()?;
        context.values.extend(version.map(|version| (ConditionKey::VersionId, version.to_string())));
        let op = command(request, ObjectRef { key: self.key.clone(), version }, self.condition.clone());
        let command = request.in_context(context, op);
        request.app.deps.filer.s3_commit(TokenHash(request.caller.token_hash()), command).await
    }

    fn write_result(&self, xml: &mut XmlWriter, result: &Result<Written, Failure>) {
        xml.element(if result.is_ok() { "Deleted" } else { "Error" }, |xml| {
            xml.field("Key", &self.key);
            xml.optional("VersionId", self.version.as_ref());
            match result {
                Ok(written) if written.is_delete_marker => {
                    xml.field("DeleteMarker", true);
                    xml.optional("DeleteMarkerVersionId", written.version);
                }
                Ok(_) => {}
                Err(failure) => {
                    let (code, message) = S3Code::of(failure);
                    xml.field("Code", code.as_str());
                    xml.field("Message", message);
                }
            }
        });
    }
}

pub(crate) async fn delete_objects(request: &Arc<S3Request>, document: &[u8]) -> Result<Reply, Failure> {
    let (mut items, is_quiet) = parse_batch(document)?;
    for item in &mut items {
        request.app.config.s3.normalize_key(&mut item.key);
    }
    let expected_owner = request.context.expected_owner.clone();
    let context = &RequestContext { values: request.caller_values(), expected_owner };
    let checked = &OnceCell::new();
    let deletes = items.into_iter().map(|item| async move {
        match item.delete(request, context.clone()).await {
            Err(failure) if ends_batch(&failure) => Err(failure),
            Err(failure) if S3Code::of(&failure).0 == S3Code::AccessDenied => {
                // The first denial ends the batch if it does not depend on the key.
                checked.get_or_try_init(|| request.query::<()>(S3Read::CheckDelete)).await?;
                Ok((item, Err(failure)))
            }
            result => Ok((item, result)),
        }
    });
    let results: Vec<_> = stream::iter(deletes).buffered(DELETE_KEYS_IN_FLIGHT).try_collect().await?;
    let mut reply = response::xml(XmlWriter::document("DeleteResult", |xml| {
        for (item, result) in results.iter().filter(|(_, result)| !is_quiet || result.is_err()) {
            item.write_result(xml, result);
        }
    }));
    // Any caller can get a large report of errors, so it is charged like a read. A batch that has deleted
    // something must not fail, because its retry would add more delete markers.
    if results.iter().all(|(_, result)| result.is_err()) {
        Admission::current().notes.lock().has_only_refusals = true;
        request.app.response_memory.charge(&Method::GET, reply.body_mut().buffered_mut())?;
    }
    Ok(reply)
}

/// Returns the items, and whether only errors are reported.
fn parse_batch(document: &[u8]) -> Result<(Vec<Item>, bool), Failure> {
    let root = Element::parse(document, "Delete")?;
    if !(1..=DELETE_KEYS_MAX).contains(&root.only(&["Object", "Quiet"])?.all("Object").count()) {
        return Err(malformed(format_args!("Delete must list 1 to {DELETE_KEYS_MAX} objects")));
    }
    let items = root.all("Object").map(Item::parse).collect::<Result<_, _>>()?;
    Ok((items, root.value_of("Quiet")?.unwrap_or_default()))
}

/// Whether the failure concerns the whole request. Clients retry a request, but not the keys of a batch.
fn ends_batch(failure: &Failure) -> bool {
    matches!(
        S3Code::of(failure).0,
        S3Code::NoSuchBucket | S3Code::InvalidAccessKeyId | S3Code::ServiceUnavailable
    ) || failure.code.remedy() == Remedy::RetryLater
}
