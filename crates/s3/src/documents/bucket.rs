//! CreateBucket, and the bucket settings that have only a few values.

use hay_common::error::Failure;
use hay_common::ids::EntryId;
use hay_metadata::s3::{CreateBucket, Ownership, PublicAccessBlock, S3Code, Versioning};
use http::HeaderMap;

use super::{acl, flag, tags};
use crate::headers::text;
use crate::limits::BUCKET_TAGS_MAX;
use crate::unsupported::unsupported;
use crate::xml::{Element, XmlWriter, malformed};

const BLOCK_FIELDS: [&str; 4] =
    ["BlockPublicAcls", "IgnorePublicAcls", "BlockPublicPolicy", "RestrictPublicBuckets"];

/// Parses a CreateBucket request. Any region is accepted, and none is stored.
pub fn parse_create(headers: &HeaderMap, body: &[u8], entry_id: EntryId) -> Result<CreateBucket, Failure> {
    let root = if body.is_empty() { Element::default() } else { Element::parse_any(body)? };
    // Some clients give the root element another name.
    root.only(&["LocationConstraint", "Location", "Bucket", "Tags"])?;
    if root.child("Location")?.or(root.child("Bucket")?).is_some() {
        return unsupported("a directory bucket");
    }
    let tags =
        root.child("Tags")?.map(|list| tags::from_elements(&list.only(&["Tag"])?.children, BUCKET_TAGS_MAX));
    Ok(CreateBucket {
        entry_id,
        acl: acl::from_headers(headers)?,
        ownership: text(headers, "x-amz-object-ownership")?.map(ownership).transpose()?,
        tags: tags.transpose()?.unwrap_or_default(),
        has_lock: flag(headers, "x-amz-bucket-object-lock-enabled")?,
    })
}

pub(super) fn parse_versioning(body: &[u8]) -> Result<Versioning, Failure> {
    let root = Element::parse(body, "VersioningConfiguration")?;
    root.only(&["Status", "MfaDelete", "MFADelete", "ExcludedPrefixes", "ExcludeFolders"])?;
    if root.all("ExcludedPrefixes").next().is_some() || root.value_of("ExcludeFolders")? == Some(true) {
        return unsupported("excluding prefixes or folders from versioning");
    }
    match (root.text_of("MfaDelete")?.or(root.text_of("MFADelete")?), root.text_of("Status")?) {
        (Some("Enabled"), _) => unsupported("MFA delete"),
        (None | Some("Disabled"), Some("Enabled")) => Ok(Versioning::Enabled),
        (None | Some("Disabled"), Some("Suspended")) => Ok(Versioning::Suspended),
        (_, None) => S3Code::IllegalVersioningConfigurationException.fail("the configuration has no Status"),
        _ => Err(malformed("Status must be Enabled or Suspended, and MfaDelete must be Disabled")),
    }
}

pub(super) fn write_versioning(versioning: Versioning) -> String {
    XmlWriter::document("VersioningConfiguration", |xml| match versioning {
        Versioning::Off => {}
        Versioning::Enabled => xml.field("Status", "Enabled"),
        Versioning::Suspended => xml.field("Status", "Suspended"),
    })
}

pub(super) fn parse_block(body: &[u8]) -> Result<PublicAccessBlock, Failure> {
    let root = Element::parse(body, "PublicAccessBlockConfiguration")?;
    root.only(&BLOCK_FIELDS)?;
    let [block_acls, ignore_acls, block_policy, restrict] =
        BLOCK_FIELDS.map(|name| root.value_of::<bool>(name).map(Option::unwrap_or_default));
    Ok(PublicAccessBlock {
        block_public_acls: block_acls?,
        ignore_public_acls: ignore_acls?,
        block_public_policy: block_policy?,
        restrict_public_buckets: restrict?,
    })
}

pub(super) fn write_block(block: PublicAccessBlock) -> String {
    let values = [
        block.block_public_acls,
        block.ignore_public_acls,
        block.block_public_policy,
        block.restrict_public_buckets,
    ];
    XmlWriter::document("PublicAccessBlockConfiguration", |xml| {
        BLOCK_FIELDS.into_iter().zip(values).for_each(|(name, value)| xml.field(name, value));
    })
}

pub(super) fn parse_ownership(body: &[u8]) -> Result<Ownership, Failure> {
    let root = Element::parse(body, "OwnershipControls")?;
    let rule = root.only(&["Rule"])?.required("Rule")?;
    ownership(&rule.only(&["ObjectOwnership"])?.required("ObjectOwnership")?.text)
}

fn ownership(name: &str) -> Result<Ownership, Failure> {
    match name {
        "BucketOwnerPreferred" => Ok(Ownership::BucketOwnerPreferred),
        "BucketOwnerEnforced" => Ok(Ownership::BucketOwnerEnforced),
        "ObjectWriter" => unsupported("the object ownership ObjectWriter"),
        _ => S3Code::InvalidArgument
            .fail("the object ownership must be BucketOwnerPreferred or BucketOwnerEnforced"),
    }
}

pub(super) fn write_ownership(ownership: Ownership) -> String {
    let name = match ownership {
        Ownership::BucketOwnerPreferred => "BucketOwnerPreferred",
        Ownership::BucketOwnerEnforced => "BucketOwnerEnforced",
    };
    XmlWriter::document("OwnershipControls", |xml| {
        xml.element("Rule", |xml| xml.field("ObjectOwnership", name))
    })
}

/// Checks that a default encryption is SSE-S3. `BucketKeyEnabled` affects only SSE-KMS.
pub(super) fn check_encryption(body: &[u8]) -> Result<(), Failure> {
    const DEFAULT: &str = "ApplyServerSideEncryptionByDefault";
    let root = Element::parse(body, "ServerSideEncryptionConfiguration")?;
    let rule = root.only(&["Rule"])?.required("Rule")?;
    rule.only(&[DEFAULT, "BucketKeyEnabled", "BlockedEncryptionTypes"])?;
    if rule
        .child("BlockedEncryptionTypes")?
        .is_some_and(|types| types.children.iter().any(|kind| kind.text != "NONE"))
    {
        return unsupported("BlockedEncryptionTypes");
    }
    let default = rule.required(DEFAULT)?.only(&["SSEAlgorithm", "KMSMasterKeyID"])?;
    match (default.required("SSEAlgorithm")?.text.as_str(), default.text_of("KMSMasterKeyID")?) {
        ("AES256", None | Some("")) => Ok(()),
        ("AES256", Some(_)) => S3Code::InvalidArgument.fail("the algorithm AES256 takes no KMSMasterKeyID"),
        ("aws:kms" | "aws:kms:dsse", _) => unsupported("SSE-KMS"),
        _ => Err(malformed("SSEAlgorithm must be AES256")),
    }
}

pub(super) fn write_encryption() -> String {
    XmlWriter::document("ServerSideEncryptionConfiguration", |xml| {
        xml.element("Rule", |xml| {
            xml.element("ApplyServerSideEncryptionByDefault", |xml| xml.field("SSEAlgorithm", "AES256"));
            xml.field("BucketKeyEnabled", false);
        });
    })
}
