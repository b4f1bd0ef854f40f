//! Writes the part of the response that all listings share.

use std::fmt::{self, Display};

use hay_cluster_client::filer::s3::{KeyRange, Listed, ListedObject, ListingReply, ObjectSettings, S3Code};
use hay_common::error::Failure;
use hay_s3::address::ESCAPED_IN_PATH;
use hay_s3::params::Params;
use hay_s3::time::iso8601;
use hay_s3::xml::XmlWriter;
use percent_encoding::utf8_percent_encode;

use super::metadata;

/// The size of a typical item in the document, without its key.
const ITEM_BYTES: usize = 320;

/// The parameter `encoding-type`.
#[derive(Clone, Copy)]
pub(super) struct KeyEncoding {
    is_url: bool,
}

impl KeyEncoding {
    pub fn parse(params: &Params) -> Result<Self, Failure> {
        match params.get("encoding-type") {
            None | Some("") => Ok(Self { is_url: false }),
            Some(name) if name.eq_ignore_ascii_case("url") => Ok(Self { is_url: true }),
            Some(_) => S3Code::InvalidArgument.fail("encoding-type must be url"),
        }
    }

    pub fn apply(self, key: &str) -> impl Display {
        EncodedKey(self, key)
    }
}

struct EncodedKey<'k>(KeyEncoding, &'k str);

impl Display for EncodedKey<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_url { utf8_percent_encode(self.1, ESCAPED_IN_PATH).fmt(f) } else { f.write_str(self.1) }
    }
}

/// A page with the way to present it.
pub(super) struct Document<'d> {
    pub page: &'d ListingReply,
    pub range: &'d KeyRange,
    pub encoding: KeyEncoding,
    /// Whether objects are listed with their owner.
    pub has_owner: bool,
    /// See [`metadata::of_page`].
    pub metadata: &'d [Option<ObjectSettings>],
}

impl Document<'_> {
    /// Returns the document. `head` writes the fields that are particular to the listing.
    pub fn write(&self, root: &str, head: impl FnOnce(&mut XmlWriter)) -> String {
        let Self { page, range, encoding, .. } = *self;
        XmlWriter::document(root, |xml| {
            xml.reserve(page.key_bytes() + page.count() * ITEM_BYTES);
            head(xml);
            xml.optional(
                "Delimiter",
                (!range.delimiter.is_empty()).then(|| encoding.apply(&range.delimiter)),
            );
            xml.optional("EncodingType", encoding.is_url.then_some("url"));
            xml.field("IsTruncated", page.next.is_some());
            for (index, (key, item)) in page.items().enumerate() {
                self.item(xml, key, item, self.metadata.get(index).and_then(Option::as_ref));
            }
            // Some parsers require repeated elements to be adjacent.
            for (prefix, _) in page.items().filter(|(_, item)| matches!(item, Listed::CommonPrefix)) {
                xml.element("CommonPrefixes", |xml| xml.field("Prefix", encoding.apply(prefix)));
            }
        })
    }

    fn item(&self, xml: &mut XmlWriter, key: &str, item: &Listed, settings: Option<&ObjectSettings>) {
        let key = self.encoding.apply(key);
        let (item, class) = item.split_class();
        match item {
            Listed::CommonPrefix | Listed::InClass(..) => {}
            Listed::Object(object) => xml.element("Contents", |xml| {
                xml.field("Key", key);
                self.object(xml, object, class, settings);
            }),
            Listed::Version { id, is_latest, object } => xml.element("Version", |xml| {
                xml.field("Key", key);
                xml.field("VersionId", id);
                xml.field("IsLatest", is_latest);
                self.object(xml, object, class, settings);
            }),
            Listed::DeleteMarker { id, is_latest, modified_ms } => xml.element("DeleteMarker", |xml| {
                xml.field("Key", key);
                xml.field("VersionId", id);
                xml.field("IsLatest", is_latest);
                xml.field("LastModified", iso8601(*modified_ms));
                account(xml, "Owner", &self.page.owner);
            }),
            Listed::Upload { id, initiator, initiated_ms } => xml.element("Upload", |xml| {
                xml.field("Key", key);
                xml.field("UploadId", id);
                account(xml, "Initiator", initiator);
                account(xml, "Owner", initiator);
                xml.field("StorageClass", class);
                xml.field("Initiated", iso8601(*initiated_ms));
            }),
        }
    }

    fn object(
        &self,
        xml: &mut XmlWriter,
        object: &ListedObject,
        class: &str,
        settings: Option<&ObjectSettings>,
    ) {
        xml.field("LastModified", iso8601(object.modified_ms));
        match object.etag {
            Some(etag) => xml.field("ETag", format_args!("\"{etag}\"")),
            // Some clients fail without the element.
            None => xml.field("ETag", "\"\""),
        }
        xml.field("Size", object.size);
        if self.has_owner {
            account(xml, "Owner", &self.page.owner);
        }
        xml.field("StorageClass", class);
        if let Some(settings) = settings {
            metadata::write(xml, settings);
        }
    }
}

fn account(xml: &mut XmlWriter, element: &str, id: &str) {
    xml.element(element, |xml| {
        xml.field("ID", id);
        xml.field("DisplayName", id);
    });
}
