//! Builds the clients of S3 and Google Cloud Storage.
//!
//! object_store falls back to the instance metadata service when it is given no credentials, so
//! [`CredentialSource::Env`] must supply them or fail.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::{BackoffConfig, ObjectStore, RetryConfig};
use reqwest::Url;

use crate::config::{CloudLocation, CredentialSource, Provider, check_region, parse_endpoint};
use crate::error::{BucketError, root_cause};
use crate::limits::{KEY_FILE_BYTES_MAX, RETRIES_MAX, RETRY_PAUSE_MAX, RETRY_PAUSE_MIN};
use crate::transport::Transport;

/// Looks up an environment variable.
pub(crate) type Variables<'a> = &'a dyn Fn(&str) -> Option<String>;

pub(crate) const ACCESS_KEY: &str = "AWS_ACCESS_KEY_ID";
pub(crate) const SECRET_KEY: &str = "AWS_SECRET_ACCESS_KEY";
pub(crate) const SESSION_TOKEN: &str = "AWS_SESSION_TOKEN";
const REGION: &str = "AWS_REGION";
pub(crate) const KEY_FILE: &str = "GOOGLE_APPLICATION_CREDENTIALS";

/// The variables with which a platform announces a web identity or container credentials.
const INSTANCE_VARIABLES: [(&str, AmazonS3ConfigKey); 7] = [
    ("AWS_WEB_IDENTITY_TOKEN_FILE", AmazonS3ConfigKey::WebIdentityTokenFile),
    ("AWS_ROLE_ARN", AmazonS3ConfigKey::RoleArn),
    ("AWS_ROLE_SESSION_NAME", AmazonS3ConfigKey::RoleSessionName),
    ("AWS_ENDPOINT_URL_STS", AmazonS3ConfigKey::StsEndpoint),
    ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", AmazonS3ConfigKey::ContainerCredentialsRelativeUri),
    ("AWS_CONTAINER_CREDENTIALS_FULL_URI", AmazonS3ConfigKey::ContainerCredentialsFullUri),
    ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", AmazonS3ConfigKey::ContainerAuthorizationTokenFile),
];

/// What an operator should check when the bucket refuses the credentials.
pub(crate) fn credentials_hint(location: &CloudLocation) -> &'static str {
    match (location.credentials, location.provider) {
        (CredentialSource::Env, Provider::S3) => "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
        (CredentialSource::Env, Provider::Gcs) => "the key file in GOOGLE_APPLICATION_CREDENTIALS",
        (CredentialSource::Instance, Provider::S3) => "the machine's role or service account",
        (CredentialSource::Instance, Provider::Gcs) => {
            "the file in GOOGLE_APPLICATION_CREDENTIALS if that is set, or else the machine's service account"
        }
    }
}

/// Sends no request. The errors do not name the bucket.
pub(crate) fn open(
    location: &CloudLocation,
    variables: Variables<'_>,
) -> Result<Arc<dyn ObjectStore>, BucketError> {
    let variables = |name: &str| variables(name).filter(|value| !value.is_empty());
    // The library's errors are dropped because they can quote the credentials.
    match location.provider {
        Provider::S3 => match s3_builder(location, &variables)?.build() {
            Ok(store) => Ok(Arc::new(store)),
            Err(_) => Err(BucketError::new("the S3 client rejected its settings; check the AWS_ variables")),
        },
        Provider::Gcs => match (gcs_builder(location, &variables)?.build(), location.credentials) {
            (Ok(store), _) => Ok(Arc::new(store)),
            (Err(_), CredentialSource::Env) => Err(BucketError::new(format!(
                "the file in {KEY_FILE} is not a service account key; create a key in JSON format"
            ))),
            (Err(_), CredentialSource::Instance) if variables(KEY_FILE).is_some() => {
                Err(BucketError::new(format!(
                    "the file in {KEY_FILE} is unreadable, or is neither a service account key nor a user's \
                     credentials; correct it, or unset the variable to use the machine's service account"
                )))
            }
            (Err(_), CredentialSource::Instance) => Err(BucketError::new(
                "gcloud's application_default_credentials.json is not valid; remove or replace it",
            )),
        },
    }
}

pub(crate) fn s3_builder(
    location: &CloudLocation,
    variables: Variables<'_>,
) -> Result<AmazonS3Builder, BucketError> {
    let region = location.region.clone().or_else(|| variables(REGION)).unwrap_or_else(|| "us-east-1".into());
    // The setting is already checked, so only the variable can be wrong.
    check_region(REGION, &region)?;
    let mut builder = AmazonS3Builder::new();
    match location.credentials {
        CredentialSource::Env => builder = with_keys(builder, variables)?,
        CredentialSource::Instance => {
            for (name, key) in INSTANCE_VARIABLES {
                if let Some(value) = variables(name) {
                    builder = builder.with_config(key, value);
                }
            }
        }
    }
    let endpoint = endpoint(location, &format!("https://s3.{region}.amazonaws.com"))?;
    Ok(builder
        .with_bucket_name(&location.bucket)
        .with_region(region)
        .with_endpoint(endpoint.as_str())
        // A bucket with default retention refuses uploads without a checksum. The signature covers it.
        .with_checksum_algorithm(Checksum::SHA256)
        .with_unsigned_payload(true)
        // Not every compatible server has bulk deletes.
        .with_disable_bulk_delete(true)
        .with_retry(retries())
        .with_http_connector(transport(location, &endpoint)?))
}

fn with_keys(builder: AmazonS3Builder, variables: Variables<'_>) -> Result<AmazonS3Builder, BucketError> {
    // object_store panics on a value that does not fit into a header.
    for name in [ACCESS_KEY, SECRET_KEY, SESSION_TOKEN] {
        if variables(name).is_some_and(|value| value.contains(char::is_control)) {
            return Err(BucketError::new(format!(
                "{name} contains a line break or another control character; remove it"
            )));
        }
    }
    let builder = match (variables(ACCESS_KEY), variables(SECRET_KEY)) {
        (Some(id), Some(secret)) => builder.with_access_key_id(id).with_secret_access_key(secret),
        (None, Some(_)) => return Err(not_set(ACCESS_KEY)),
        (Some(_), None) => return Err(not_set(SECRET_KEY)),
        (None, None) => return Err(not_set(&format!("{ACCESS_KEY} and {SECRET_KEY}"))),
    };
    Ok(match variables(SESSION_TOKEN) {
        Some(token) => builder.with_token(token),
        None => builder,
    })
}

pub(crate) fn gcs_builder(
    location: &CloudLocation,
    variables: Variables<'_>,
) -> Result<GoogleCloudStorageBuilder, BucketError> {
    let mut builder = GoogleCloudStorageBuilder::new();
    if location.credentials == CredentialSource::Env {
        let path = variables(KEY_FILE).ok_or_else(|| not_set(KEY_FILE))?;
        // The value is not shown, because a common mistake is to put the key itself there.
        let key = read_key_file(&path).map_err(|error| {
            BucketError::new(format!(
                "the file in {KEY_FILE} cannot be read ({}); set it to the path of a service account key",
                root_cause(&error)
            ))
        })?;
        builder = builder.with_service_account_key(key);
    } else if let Some(path) = variables(KEY_FILE) {
        // Google's own libraries also prefer this file to the machine's identity.
        builder = builder.with_application_credentials(path);
    }
    let endpoint = endpoint(location, "https://storage.googleapis.com")?;
    Ok(builder
        .with_bucket_name(&location.bucket)
        .with_base_url(endpoint.as_str().trim_end_matches('/'))
        .with_retry(retries())
        .with_http_connector(transport(location, &endpoint)?))
}

fn read_key_file(path: &str) -> io::Result<String> {
    hay_common::text_file::read_path(path.as_ref(), KEY_FILE_BYTES_MAX)
}

fn not_set(names: &str) -> BucketError {
    BucketError::new(format!(
        "credentials are missing from the environment; set {names}, or set cold.credentials to instance"
    ))
}

fn endpoint(location: &CloudLocation, default: &str) -> Result<Url, BucketError> {
    location.endpoint.clone().map_or_else(|| parse_endpoint(default), Ok)
}

fn transport(location: &CloudLocation, endpoint: &Url) -> Result<Transport, BucketError> {
    Transport::new(endpoint, location.credentials).map_err(|error| {
        BucketError::new(format!(
            "the HTTP client cannot start ({}); install the system's CA certificates or set SSL_CERT_FILE",
            root_cause(&error)
        ))
    })
}

fn retries() -> RetryConfig {
    RetryConfig {
        backoff: BackoffConfig { init_backoff: RETRY_PAUSE_MIN, max_backoff: RETRY_PAUSE_MAX, base: 2.0 },
        max_retries: RETRIES_MAX,
        // Each call has its own deadline, which depends on its size.
        retry_timeout: Duration::MAX,
    }
}
