//! Reads, sets and removes the settings of a bucket.

use hay_cluster_client::filer::s3::{
    Acl, AclGrant, AclGrantee, AclPermission, BucketSetting, S3Code, S3Read, S3Write, Setting, SettingKind,
    WriteTarget,
};
use hay_common::error::Failure;
use hay_s3::documents::lifecycle::{MINIMUM_SIZE_HEADER, minimum_size, require_filters};
use hay_s3::documents::{parse_setting, unset, write_setting};
use hay_s3::xml::XmlWriter;
use http::StatusCode;

use crate::message::reply::{Reply, empty, text};
use crate::s3::objects::ensure_secret;
use crate::s3::request::S3Request;
use crate::s3::response::{set_header, xml};

pub(crate) async fn get_setting(request: &S3Request, kind: SettingKind) -> Result<Reply, Failure> {
    let BucketSetting { owner, setting } = request.query(S3Read::Setting(kind)).await?;
    let document = write_setting(&setting, &owner)?;
    let reply = if kind == SettingKind::Policy {
        text(StatusCode::OK, "application/json", document)
    } else {
        xml(document)
    };
    Ok(with_minimum_size(reply, minimum_size(&setting)))
}

fn with_minimum_size(mut reply: Reply, value: Option<&str>) -> Reply {
    if let Some(value) = value {
        set_header(&mut reply, MINIMUM_SIZE_HEADER, value);
    }
    reply
}

pub(crate) async fn put_setting(
    request: &S3Request,
    kind: SettingKind,
    document: &[u8],
) -> Result<Reply, Failure> {
    let setting = match parse_setting(kind, &request.bucket, &request.headers, document)? {
        Setting::Acl(acl) if request.app.config.s3.drop_in.is_some() => drop_acl(&acl)?,
        setting => setting,
    };
    if kind == SettingKind::Lifecycle && !expects_minio(request) {
        require_filters(document)?;
    }
    if kind == SettingKind::Encryption {
        // The default also applies to native writes, which cannot create the tenant's secret.
        ensure_secret(request, WriteTarget { key: String::new(), upload: None, wants_encryption: true })
            .await?;
    }
    let minimum_size = minimum_size(&setting);
    request.commit(S3Write::SetBucket(setting)).await?;
    let status = match kind {
        SettingKind::Policy => StatusCode::NO_CONTENT,
        // MinIO's SDK for JavaScript takes 204 for an error.
        SettingKind::Tags if !expects_minio(request) => StatusCode::NO_CONTENT,
        _ => StatusCode::OK,
    };
    Ok(with_minimum_size(empty(status), minimum_size))
}

/// Whether the sender was written for MinIO. It can claim that freely, so no access depends on it.
fn expects_minio(request: &S3Request) -> bool {
    request.app.config.s3.drop_in.is_some() || hay_s3::minio::is_client(&request.headers)
}

/// MinIO stores no ACL for a bucket, and accepts only one that looks private.
fn drop_acl(acl: &Acl) -> Result<Setting, Failure> {
    match acl.0.as_deref() {
        None
        | Some([AclGrant { grantee: AclGrantee::Account { .. }, permission: AclPermission::FullControl }]) => {
            Ok(unset(SettingKind::Acl))
        }
        Some(_) => S3Code::NotImplemented
            .fail("a bucket's ACL must be private in the drop-in mode, as in MinIO; use a bucket policy"),
    }
}

pub(crate) async fn delete_setting(request: &S3Request, kind: SettingKind) -> Result<Reply, Failure> {
    request.commit(S3Write::SetBucket(unset(kind))).await?;
    Ok(empty(StatusCode::NO_CONTENT))
}

pub(crate) async fn get_policy_status(request: &S3Request) -> Result<Reply, Failure> {
    let is_public: bool = request.query(S3Read::PolicyStatus).await?;
    Ok(xml(XmlWriter::document("PolicyStatus", |xml| xml.field("IsPublic", is_public))))
}
