//! The buckets that a server's configuration names, and their form in `MINIO_DEFAULT_BUCKETS`.

use hay_common::error::Failure;
use hay_metadata::s3::{PolicyDocument, S3Code, is_bucket_name};
use serde_json::json;

use crate::documents::policy;

/// The actions that `mc anonymous set download` allows.
const DOWNLOAD: &[&str] = &["s3:GetObject", "s3:ListBucket"];
/// The actions that `mc anonymous set upload` allows.
const UPLOAD: &[&str] = &[
    "s3:AbortMultipartUpload",
    "s3:DeleteObject",
    "s3:ListBucketMultipartUploads",
    "s3:ListMultipartUploadParts",
    "s3:PutObject",
];

/// A bucket to create once in the life of a store.
#[derive(Debug, Clone)]
pub struct InitialBucket {
    pub name: String,
    /// Set only on a bucket that did not exist, so that it never publishes older objects.
    pub policy: Option<PolicyDocument>,
}

impl InitialBucket {
    /// A bucket without a policy.
    pub fn private(name: &str) -> Self {
        Self { name: name.to_owned(), policy: None }
    }

    /// Parses `NAME[:POLICY],…`. As in Bitnami's image of MinIO, semicolons and spaces also separate buckets.
    ///
    /// # Errors
    /// Fails for an invalid name or an unknown policy.
    pub fn parse_list(list: &str) -> Result<Vec<Self>, Failure> {
        let items = list.split([',', ';']).flat_map(str::split_whitespace);
        items.map(Self::parse).collect()
    }

    fn parse(item: &str) -> Result<Self, Failure> {
        let (name, access) = item.split_once(':').unwrap_or((item, ""));
        if !is_bucket_name(name) {
            return Err(crate::address::invalid_bucket_name(name));
        }
        let mut actions = match access {
            "" | "none" | "private" => return Ok(Self::private(name)),
            "download" => DOWNLOAD.to_vec(),
            "upload" => UPLOAD.to_vec(),
            "public" => [DOWNLOAD, UPLOAD].concat(),
            _ => {
                return S3Code::InvalidArgument.fail(format_args!(
                    "bucket {name:?} has the unknown policy {access:?}; use none, download, upload or public"
                ));
            }
        };
        actions.push("s3:GetBucketLocation");
        let (of_bucket, of_objects): (Vec<&str>, Vec<&str>) =
            actions.into_iter().partition(|action| action.contains("Bucket"));
        let allow = |actions: Vec<&str>, resource: String| json!({"Effect": "Allow", "Principal": {"AWS": ["*"]}, "Action": actions, "Resource": [resource]});
        let statements = [
            allow(of_bucket, format!("arn:aws:s3:::{name}")),
            allow(of_objects, format!("arn:aws:s3:::{name}/*")),
        ];
        let document = json!({"Version": "2012-10-17", "Statement": statements}).to_string();
        Ok(Self { name: name.to_owned(), policy: Some(policy::parse(document.as_bytes(), name)?) })
    }
}
