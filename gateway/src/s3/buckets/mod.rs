//! Operations on buckets.

mod settings;

use hay_cluster_client::filer::s3::{BucketPage, S3Code, S3Read, S3Write};
use hay_common::error::Failure;
use hay_common::ids::EntryId;
use hay_s3::documents::{acl, bucket};
use hay_s3::limits::LIST_BUCKETS_MAX;
use hay_s3::time::iso8601;
use hay_s3::xml::XmlWriter;
use http::StatusCode;

use super::request::S3Request;
use super::response::{set_header, xml};
use crate::message::reply::{Reply, empty};

pub(super) use settings::{delete_setting, get_policy_status, get_setting, put_setting};

/// The region that every bucket reports. Requests may be signed for any.
const REGION: &str = "us-east-1";

/// The continuation token is the name after which the next page starts.
pub(super) async fn list_buckets(request: &S3Request) -> Result<Reply, Failure> {
    let limit = request.params.number("max-buckets")?.unwrap_or(LIST_BUCKETS_MAX);
    if !(1..=LIST_BUCKETS_MAX).contains(&limit) {
        return S3Code::InvalidArgument
            .fail(format_args!("max-buckets must be from 1 to {LIST_BUCKETS_MAX}"));
    }
    let param = |name| request.params.get(name).unwrap_or_default().to_owned();
    let read = S3Read::ListBuckets { prefix: param("prefix"), after: param("continuation-token"), limit };
    let page: BucketPage = request.query(read).await?;
    Ok(xml(XmlWriter::document("ListAllMyBucketsResult", |xml| {
        acl::write_owner(xml, "Owner", &page.owner);
        xml.element("Buckets", |xml| {
            for (name, created_ms) in &page.buckets {
                xml.element("Bucket", |xml| {
                    xml.field("Name", name);
                    xml.field("CreationDate", iso8601(*created_ms));
                });
            }
        });
        xml.optional("ContinuationToken", page.next.as_ref());
        xml.optional("Prefix", request.params.get("prefix"));
    })))
}

pub(super) async fn create_bucket(request: &S3Request, document: &[u8]) -> Result<Reply, Failure> {
    let entry_id = EntryId::from_random(request.app.deps.random.u128());
    request
        .commit(S3Write::CreateBucket(bucket::parse_create(&request.headers, document, entry_id)?))
        .await?;
    let mut reply = empty(StatusCode::OK);
    set_header(&mut reply, "location", format_args!("/{}", request.bucket));
    Ok(reply)
}

pub(super) async fn delete_bucket(request: &S3Request) -> Result<Reply, Failure> {
    request.commit(S3Write::DeleteBucket).await?;
    Ok(empty(StatusCode::NO_CONTENT))
}

pub(super) async fn head_bucket(request: &S3Request) -> Result<Reply, Failure> {
    request.query::<()>(S3Read::HeadBucket).await?;
    let mut reply = empty(StatusCode::OK);
    set_region(&mut reply);
    Ok(reply)
}

pub(super) fn set_region(reply: &mut Reply) {
    set_header(reply, "x-amz-bucket-region", REGION);
}

pub(super) async fn get_location(request: &S3Request) -> Result<Reply, Failure> {
    request.query::<()>(S3Read::BucketLocation).await?;
    // An empty constraint stands for `REGION`.
    Ok(xml(XmlWriter::document("LocationConstraint", |_| {})))
}
