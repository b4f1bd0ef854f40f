//! Reads and sets the tags, ACL, retention and legal hold of an object.

use hay_cluster_client::filer::ChunkRange;
use hay_cluster_client::filer::s3::{
    Acl, ObjectAspect, ObjectLookup, ObjectQuery, ObjectUpdate, S3Code, S3Read, S3Write,
};
use hay_common::error::Failure;
use hay_s3::documents::{acl, lock, tags};
use hay_s3::limits::OBJECT_TAGS_MAX;
use hay_s3::operation::ObjectSetting;
use http::StatusCode;

use super::request::S3Request;
use super::response::{error, set_header, set_version, xml};
use crate::message::reply::{Reply, empty};

pub(super) async fn get(request: &S3Request, setting: ObjectSetting) -> Result<Reply, Failure> {
    let aspect = match setting {
        ObjectSetting::Tags => ObjectAspect::Tags,
        ObjectSetting::Acl => ObjectAspect::Acl,
        ObjectSetting::Retention => ObjectAspect::Retention,
        ObjectSetting::LegalHold => ObjectAspect::LegalHold,
    };
    let query =
        ObjectQuery { object: request.object()?, aspect, chunks: ChunkRange::default(), wants_parts: false };
    let found = match request.query(S3Read::Object(query)).await? {
        ObjectLookup::Found(found) => found,
        ObjectLookup::DeleteMarker { version, .. } => {
            let code =
                if request.params.has("versionId") { S3Code::MethodNotAllowed } else { S3Code::NoSuchKey };
            let mut reply = error(&code.failure("the version is a delete marker"));
            set_header(&mut reply, "x-amz-delete-marker", true);
            set_version(&mut reply, Some(version));
            return Ok(reply);
        }
    };
    let settings = &found.info.settings;
    let unset =
        |what| S3Code::NoSuchObjectLockConfiguration.failure(format_args!("the object has no {what}"));
    let mut reply = xml(match setting {
        ObjectSetting::Tags => tags::write(&settings.tags),
        ObjectSetting::Acl => acl::write(&settings.acl, &found.owner),
        ObjectSetting::Retention => {
            lock::write_retention(settings.retention.ok_or_else(|| unset("retention"))?)
        }
        ObjectSetting::LegalHold => lock::write_hold(settings.legal_hold.ok_or_else(|| unset("legal hold"))?),
    });
    set_version(&mut reply, found.info.version);
    Ok(reply)
}

pub(super) async fn put(
    request: &S3Request,
    setting: ObjectSetting,
    document: &[u8],
) -> Result<Reply, Failure> {
    let mut request = request.clone();
    let update = match setting {
        ObjectSetting::Tags => {
            let tags = tags::parse(document, OBJECT_TAGS_MAX)?;
            request.set_stored_tags(&tags);
            ObjectUpdate::PutTags(tags)
        }
        ObjectSetting::Acl if request.app.config.s3.drop_in.is_some() => ObjectUpdate::Acl(Acl::default()),
        ObjectSetting::Acl => ObjectUpdate::Acl(acl::from_request(&request.headers, document)?),
        ObjectSetting::Retention => ObjectUpdate::Retention {
            retention: lock::parse_retention(document)?,
            bypass_governance: lock::bypasses_governance(&request.headers),
        },
        ObjectSetting::LegalHold => ObjectUpdate::LegalHold(lock::parse_hold(document)?),
    };
    commit(&request, update, StatusCode::OK).await
}

pub(super) async fn delete_tags(request: &S3Request) -> Result<Reply, Failure> {
    commit(request, ObjectUpdate::DeleteTags, StatusCode::NO_CONTENT).await
}

async fn commit(request: &S3Request, update: ObjectUpdate, status: StatusCode) -> Result<Reply, Failure> {
    let written = request.commit(S3Write::UpdateObject(request.object()?, update)).await?;
    let mut reply = empty(status);
    set_version(&mut reply, written.version);
    Ok(reply)
}
