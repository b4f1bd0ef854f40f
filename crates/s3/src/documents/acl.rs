//! Access control lists: canned, in grant headers and in XML.

use hay_common::error::Failure;
use hay_metadata::s3::{Acl, AclGrant, AclGrantee, AclPermission, S3Code};
use http::{HeaderMap, HeaderName};

use crate::headers::text;
use crate::limits::{ACL_GRANTS_MAX, SETTING_ID_BYTES_MAX};
use crate::unsupported::unsupported;
use crate::xml::{Element, XmlWriter};

const ALL_USERS: &str = "http://acs.amazonaws.com/groups/global/AllUsers";
const AUTHENTICATED_USERS: &str = "http://acs.amazonaws.com/groups/global/AuthenticatedUsers";
const LOG_DELIVERY: &str = "http://acs.amazonaws.com/groups/s3/LogDelivery";

const GROUP_TYPE: &str = r#" xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance" xsi:type="Group""#;
const USER_TYPE: &str = r#" xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance" xsi:type="CanonicalUser""#;

/// Each permission with its name in XML and its header.
const PERMISSIONS: [(AclPermission, &str, &str); 5] = [
    (AclPermission::Read, "READ", "x-amz-grant-read"),
    (AclPermission::Write, "WRITE", "x-amz-grant-write"),
    (AclPermission::ReadAcp, "READ_ACP", "x-amz-grant-read-acp"),
    (AclPermission::WriteAcp, "WRITE_ACP", "x-amz-grant-write-acp"),
    (AclPermission::FullControl, "FULL_CONTROL", "x-amz-grant-full-control"),
];

const OWNER_GRANT: AclGrant = AclGrant { grantee: AclGrantee::Owner, permission: AclPermission::FullControl };

/// Reads the ACL of a new bucket or object. It is private if no header sets one.
pub fn from_headers(headers: &HeaderMap) -> Result<Acl, Failure> {
    Ok(in_headers(headers)?.unwrap_or_default())
}

/// Reads the ACL of PutBucketAcl or PutObjectAcl, from either the headers or the body.
pub fn from_request(headers: &HeaderMap, body: &[u8]) -> Result<Acl, Failure> {
    match (in_headers(headers)?, body.is_empty()) {
        (Some(acl), true) => Ok(acl),
        (None, false) => parse(body).map_err(|failure| match S3Code::of(&failure) {
            (S3Code::MalformedXML, message) => S3Code::MalformedACLError.failure(message),
            _ => failure,
        }),
        _ => S3Code::InvalidRequest.fail("send the ACL either in headers or in the body"),
    }
}

/// Whether a header sets an ACL.
pub fn is_header(name: &HeaderName) -> bool {
    name == "x-amz-acl" || name.as_str().starts_with("x-amz-grant-")
}

/// Removes the headers that set an ACL.
pub fn remove_headers(headers: &mut HeaderMap) {
    headers.remove("x-amz-acl");
    for (.., header) in PERMISSIONS {
        headers.remove(header);
    }
}

fn in_headers(headers: &HeaderMap) -> Result<Option<Acl>, Failure> {
    let mut grants = Vec::new();
    for (permission, _, header) in PERMISSIONS {
        for item in text(headers, header)?.into_iter().flat_map(|list| list.split(',')) {
            let (kind, value) = item.split_once('=').unwrap_or_default();
            grants.push(AclGrant {
                grantee: grantee(kind.trim(), value.trim().trim_matches('"'))?,
                permission,
            });
        }
    }
    match (text(headers, "x-amz-acl")?, grants.is_empty()) {
        (None, true) => Ok(None),
        (None, false) => bounded(grants).map(Some),
        (Some(name), true) => canned(name).map(Some),
        (Some(_), false) => {
            S3Code::InvalidRequest.fail("send either x-amz-acl or x-amz-grant-* headers, not both")
        }
    }
}

fn canned(name: &str) -> Result<Acl, Failure> {
    let (grantee, permissions): (_, &[_]) = match name {
        // The owner of an object is always the owner of its bucket.
        "" | "private" | "bucket-owner-read" | "bucket-owner-full-control" => return Ok(Acl::default()),
        "public-read" => (AclGrantee::AllUsers, &[AclPermission::Read]),
        "public-read-write" => (AclGrantee::AllUsers, &[AclPermission::Read, AclPermission::Write]),
        "authenticated-read" => (AclGrantee::AuthenticatedUsers, &[AclPermission::Read]),
        "aws-exec-read" | "log-delivery-write" => return unsupported(format_args!("the canned ACL {name}")),
        _ => return S3Code::InvalidArgument.fail(format_args!("{name:?} is not a canned ACL")),
    };
    let grants = permissions.iter().map(|&permission| AclGrant { grantee: grantee.clone(), permission });
    Ok(Acl(Some(grants.chain([OWNER_GRANT]).collect())))
}

fn parse(body: &[u8]) -> Result<Acl, Failure> {
    let root = Element::parse(body, "AccessControlPolicy")?;
    let mut grants = Vec::new();
    if let Some(list) = root.only(&["Owner", "AccessControlList"])?.child("AccessControlList")? {
        for grant in &list.only(&["Grant"])?.children {
            grants.push(parse_grant(grant)?);
        }
    }
    bounded(grants)
}

fn parse_grant(grant: &Element) -> Result<AclGrant, Failure> {
    let name = grant.only(&["Grantee", "Permission"])?.required("Permission")?.text.trim();
    let permission =
        PERMISSIONS.iter().find(|(_, known, _)| *known == name).map(|(permission, ..)| *permission);
    let fields = &grant.required("Grantee")?.children;
    let mut ids = fields.iter().filter(|field| field.name != "DisplayName" && !field.text.is_empty());
    match (permission, ids.next(), ids.next()) {
        (Some(permission), Some(id), None) => {
            Ok(AclGrant { grantee: grantee(&id.name, id.text.trim())?, permission })
        }
        _ => S3Code::MalformedACLError
            .fail("a grant needs a valid Permission and a Grantee with one ID or URI"),
    }
}

fn grantee(kind: &str, value: &str) -> Result<AclGrantee, Failure> {
    match (kind.to_ascii_lowercase().as_str(), value) {
        ("id", id) if id.len() <= SETTING_ID_BYTES_MAX => {
            Ok(AclGrantee::Account { id: id.to_owned(), principal: None })
        }
        ("uri", ALL_USERS) => Ok(AclGrantee::AllUsers),
        ("uri", AUTHENTICATED_USERS) => Ok(AclGrantee::AuthenticatedUsers),
        ("uri", LOG_DELIVERY) => unsupported("the log delivery group"),
        ("emailaddress", _) => S3Code::UnresolvableGrantByEmailAddress
            .fail("a grantee cannot be named by email address; use the id TENANT/USER"),
        _ => S3Code::InvalidArgument.fail("a grantee must be the id TENANT/USER or the URI of a group"),
    }
}

fn bounded(grants: Vec<AclGrant>) -> Result<Acl, Failure> {
    if grants.len() > ACL_GRANTS_MAX {
        return S3Code::MalformedACLError.fail(format_args!("an ACL has at most {ACL_GRANTS_MAX} grants"));
    }
    Ok(Acl(Some(grants)))
}

/// Writes the ACL of a bucket or object of the tenant `owner`. Grants to groups come first.
pub fn write(acl: &Acl, owner: &str) -> String {
    let private = [OWNER_GRANT];
    let mut grants: Vec<_> = acl.0.as_deref().unwrap_or(&private).iter().collect();
    grants.sort_by_key(|grant| matches!(grant.grantee, AclGrantee::Owner | AclGrantee::Account { .. }));
    XmlWriter::document("AccessControlPolicy", |xml| {
        write_owner(xml, "Owner", owner);
        xml.element("AccessControlList", |xml| {
            for grant in grants {
                xml.element("Grant", |xml| write_grant(xml, grant, owner));
            }
        });
    })
}

fn write_grant(xml: &mut XmlWriter, grant: &AclGrant, owner: &str) {
    match &grant.grantee {
        AclGrantee::Owner => xml.element_with("Grantee", USER_TYPE, |xml| write_account(xml, owner)),
        AclGrantee::Account { id, .. } => {
            xml.element_with("Grantee", USER_TYPE, |xml| write_account(xml, id))
        }
        AclGrantee::AllUsers => xml.element_with("Grantee", GROUP_TYPE, |xml| xml.field("URI", ALL_USERS)),
        AclGrantee::AuthenticatedUsers => {
            xml.element_with("Grantee", GROUP_TYPE, |xml| xml.field("URI", AUTHENTICATED_USERS));
        }
    }
    let name = PERMISSIONS.iter().find(|(permission, ..)| *permission == grant.permission);
    xml.optional("Permission", name.map(|(_, name, _)| name));
}

/// Writes an element such as `Owner`. The canonical id is also the display name.
pub fn write_owner(xml: &mut XmlWriter, element: &str, id: &str) {
    xml.element(element, |xml| write_account(xml, id));
}

fn write_account(xml: &mut XmlWriter, id: &str) {
    xml.field("ID", id);
    xml.field("DisplayName", id);
}
