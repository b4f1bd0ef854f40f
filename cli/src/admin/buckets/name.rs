//! The argument `[TENANT:]BUCKET`.

use std::fmt;
use std::str::FromStr;

use hay_api as api;
use hay_command::CommandError;
use hay_common::text::escape_controls;
use hay_http_client::Client;
use hay_http_client::remote::RemotePath;
use hay_metadata::s3::is_bucket_name;

#[derive(Debug, Clone)]
pub struct BucketName {
    /// `None` is the caller's tenant.
    tenant: Option<String>,
    pub bucket: String,
    pub directory: RemotePath,
}

impl BucketName {
    pub async fn fetch(&self, client: &Client) -> Result<api::Bucket, CommandError> {
        Ok(client.bucket(self.tenant.as_deref(), &self.bucket).await?)
    }
}

impl FromStr for BucketName {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.strip_prefix("s3://").unwrap_or(text).trim_matches('/');
        let (tenant, bucket) = match text.rsplit_once(':') {
            Some((tenant, bucket)) => (Some(tenant), bucket),
            None => (None, text),
        };
        if text.contains('/') || tenant == Some("") {
            return Err("write BUCKET, or TENANT:BUCKET for another tenant's".to_owned());
        }
        if !is_bucket_name(bucket) {
            return Err("a bucket's name has 3 to 63 lower-case letters, digits, dots and hyphens".to_owned());
        }
        if bucket.starts_with("shared--") {
            return Err("this prefix is reserved for shared namespaces; see `hay namespace`".to_owned());
        }
        let tree = tenant.map(|tenant| format!("/tenant:{tenant}")).unwrap_or_default();
        let directory = RemotePath::parse(&format!("{tree}/{bucket}/")).map_err(|error| error.to_string())?;
        Ok(Self { tenant: tenant.map(str::to_owned), bucket: bucket.to_owned(), directory })
    }
}

impl fmt::Display for BucketName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.tenant {
            Some(tenant) => write!(f, "{}:{}", escape_controls(tenant), self.bucket),
            None => f.write_str(&self.bucket),
        }
    }
}
