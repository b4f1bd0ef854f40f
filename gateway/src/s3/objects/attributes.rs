//! GetObjectAttributes.

use std::sync::Arc;

use hay_cluster_client::filer::ChunkRange;
use hay_cluster_client::filer::s3::{
    Checksum, ObjectAspect, ObjectLookup, PartInfo, S3Code, STANDARD_CLASS, storage_class,
};
use hay_common::error::Failure;
use hay_s3::limits::ATTRIBUTE_PARTS_MAX;
use hay_s3::xml::XmlWriter;
use hay_s3::{checksum, headers};

use super::check_customer_key;
use super::get::absence;
use super::source::Source;
use crate::message::reply::Reply;
use crate::s3::request::S3Request;
use crate::s3::response;

const ATTRIBUTES: [&str; 5] = ["ETag", "Checksum", "ObjectParts", "StorageClass", "ObjectSize"];

pub(crate) async fn get_attributes(request: &Arc<S3Request>) -> Result<Reply, Failure> {
    let lists = request.headers.get_all("x-amz-object-attributes").iter();
    let wanted: Vec<&str> =
        lists.flat_map(|list| list.to_str().unwrap_or_default().split(',')).map(str::trim).collect();
    if wanted.is_empty() || !wanted.iter().all(|name| ATTRIBUTES.contains(name)) {
        let names = ATTRIBUTES.join(", ");
        return S3Code::InvalidArgument
            .fail(format_args!("x-amz-object-attributes must list some of {names}"));
    }
    let marker = number(request, "x-amz-part-number-marker")?.unwrap_or_default();
    let limit = number(request, "x-amz-max-parts")?.unwrap_or(usize::MAX).min(ATTRIBUTE_PARTS_MAX);
    let source = Source { request: Arc::clone(request), object: request.object()? };
    let wants_parts = wanted.contains(&"ObjectParts");
    let found = match source.look_up(ObjectAspect::Attributes, ChunkRange::default(), wants_parts).await {
        Ok(ObjectLookup::Found(found)) => found,
        lookup => return absence(request, &source.object, lookup),
    };
    let info = &found.info;
    check_customer_key(request, &info.settings.encryption)?;
    let mut reply = response::xml(XmlWriter::document("GetObjectAttributesResponse", |xml| {
        xml.optional("ETag", wanted.contains(&"ETag").then_some(info.digests.etag));
        if let Some(checksum) = info.digests.checksum.as_ref().filter(|_| wanted.contains(&"Checksum")) {
            xml.element("Checksum", |xml| {
                write_checksum(xml, checksum);
                xml.field("ChecksumType", checksum::type_name(checksum));
            });
        }
        if wants_parts && !found.parts.is_empty() {
            xml.element("ObjectParts", |xml| write_parts(xml, &found.parts, marker, limit));
        }
        let class = storage_class(&info.settings.headers).unwrap_or(STANDARD_CLASS);
        xml.optional("StorageClass", wanted.contains(&"StorageClass").then_some(class));
        xml.optional("ObjectSize", wanted.contains(&"ObjectSize").then_some(info.size));
    }));
    headers::put_last_modified(reply.headers_mut(), info.modified_ms);
    headers::put_version(reply.headers_mut(), info.version);
    Ok(reply)
}

fn number(request: &S3Request, name: &str) -> Result<Option<usize>, Failure> {
    let invalid = |_| S3Code::InvalidArgument.failure(format_args!("{name} must be a whole number"));
    request.header(name)?.map(|value| value.parse().map_err(invalid)).transpose()
}

pub(super) fn write_checksum(xml: &mut XmlWriter, checksum: &Checksum) {
    xml.field(checksum::element(checksum.algorithm), checksum::encode(checksum));
}

/// Parts are numbered by their position, as in GetObject.
fn write_parts(xml: &mut XmlWriter, parts: &[PartInfo], marker: usize, limit: usize) {
    let end = marker.saturating_add(limit).min(parts.len());
    xml.field("PartsCount", parts.len());
    xml.field("PartNumberMarker", marker);
    xml.field("NextPartNumberMarker", end);
    xml.field("MaxParts", limit);
    xml.field("IsTruncated", end < parts.len());
    for (index, part) in parts.iter().enumerate().take(end).skip(marker) {
        xml.element("Part", |xml| {
            xml.field("PartNumber", index + 1);
            xml.field("Size", part.size);
            if let Some(checksum) = &part.digests.checksum {
                write_checksum(xml, checksum);
            }
        });
    }
}
