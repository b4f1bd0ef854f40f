//! Builds the clients of S3 and Google Cloud Storage.
//!
//! object_store falls back to the instance metadata service when it is given no credentials, so
//! [`CredentialSource::Env`] must supply them or fail.

use std::sync::Arc;
use std::time::Duration;

use hay_common::clock::SharedClock;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey, AwsCredential, Checksum};
use object_store::gcp::{GoogleCloudStorage, GoogleCloudStorageBuilder};
use object_store::{BackoffConfig, ObjectStore, RetryConfig, StaticCredentialProvider};
use reqwest::Url;

use crate::config::{Addressing, CloudLocation, CredentialSource, Provider, check_region, parse_endpoint};
use crate::credentials::{Issuer, KeyFile, Rotating};
use crate::error::{BucketError, root_cause};
use crate::limits::{RETRIES_MAX, RETRY_PAUSE_MAX, RETRY_PAUSE_MIN};
use crate::profile::{ProfileKeys, fits_header, parse_profile};
use crate::transport::Transport;

/// Looks up an environment variable.
pub(crate) type Variables<'a> = &'a dyn Fn(&str) -> Option<String>;

pub(crate) const ACCESS_KEY: &str = "AWS_ACCESS_KEY_ID";
pub(crate) const SECRET_KEY: &str = "AWS_SECRET_ACCESS_KEY";
pub(crate) const SESSION_TOKEN: &str = "AWS_SESSION_TOKEN";
pub(crate) const SHARED_FILE: &str = "AWS_SHARED_CREDENTIALS_FILE";
pub(crate) const PROFILE: &str = "AWS_PROFILE";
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
pub(crate) fn credentials_hint(location: &CloudLocation, variables: Variables<'_>) -> &'static str {
    match (location.credentials, location.provider) {
        (CredentialSource::Env, Provider::S3) if shared_file(variables).is_some() => {
            "the file in AWS_SHARED_CREDENTIALS_FILE"
        }
        (CredentialSource::Env, Provider::S3) => "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
        (CredentialSource::Env, Provider::Gcs) => "the key file in GOOGLE_APPLICATION_CREDENTIALS",
        (CredentialSource::Instance, Provider::S3) => "the machine's role or service account",
        (CredentialSource::Instance, Provider::Gcs) => {
            "the file in GOOGLE_APPLICATION_CREDENTIALS if that is set, or else the machine's service account"
        }
    }
}

/// Sends no request. The errors do not name the bucket, but the log does, with `label`.
pub(crate) fn open(
    location: &CloudLocation,
    variables: Variables<'_>,
    label: &str,
    clock: &SharedClock,
) -> Result<Arc<dyn ObjectStore>, BucketError> {
    match location.provider {
        Provider::S3 => Ok(Arc::new(open_s3(location, variables, label, clock)?)),
        Provider::Gcs => Ok(Arc::new(open_gcs(location, variables, label, clock)?)),
    }
}

fn open_s3(
    location: &CloudLocation,
    variables: Variables<'_>,
    label: &str,
    clock: &SharedClock,
) -> Result<AmazonS3, BucketError> {
    // The library's errors are dropped because they can quote the credentials.
    let build = |builder: AmazonS3Builder| {
        builder
            .build()
            .map_err(|_| BucketError::new("the S3 client rejected its settings; check the AWS_ variables"))
    };
    let builder = s3_builder(location, variables)?;
    let (issuer, file) = match (location.credentials, shared_file(variables)) {
        (CredentialSource::Instance, _) => (build(builder.clone())?.credentials().clone(), None),
        (CredentialSource::Env, Some(file)) => ((file.parse)(&file.read()?)?, Some(file)),
        (CredentialSource::Env, None) => return build(builder),
    };
    build(builder.with_credentials(Rotating::wrap(issuer, file, label, clock)))
}

/// As in Amazon's libraries, keys in variables take precedence over the file.
fn shared_file(variables: Variables<'_>) -> Option<KeyFile<AwsCredential>> {
    let path =
        variables(SHARED_FILE).filter(|_| variables(ACCESS_KEY).or(variables(SECRET_KEY)).is_none())?;
    let profile = variables(PROFILE).unwrap_or_else(|| "default".to_owned());
    let parse = move |text: &str| -> Result<Issuer<AwsCredential>, BucketError> {
        let ProfileKeys { key_id, secret_key, token } = parse_profile(text, &profile).ok_or_else(|| {
            BucketError::new(format!(
                "the file in {SHARED_FILE} has no valid aws_access_key_id and aws_secret_access_key for the profile \
                 {profile:?}; add them, or set {PROFILE}"
            ))
        })?;
        Ok(Arc::new(StaticCredentialProvider::new(AwsCredential { key_id, secret_key, token })))
    };
    Some(KeyFile { variable: SHARED_FILE, path: path.into(), parse: Box::new(parse) })
}

fn open_gcs(
    location: &CloudLocation,
    variables: Variables<'_>,
    label: &str,
    clock: &SharedClock,
) -> Result<GoogleCloudStorage, BucketError> {
    let source = location.credentials;
    let path = variables(KEY_FILE);
    // The library's errors are dropped because they can quote the credentials.
    let invalid = BucketError::new(match (source, &path) {
        (CredentialSource::Env, None) => return Err(not_set(KEY_FILE)),
        (CredentialSource::Env, Some(_)) => {
            format!("the file in {KEY_FILE} is not a service account key; create a key in JSON format")
        }
        (CredentialSource::Instance, Some(_)) => format!(
            "the file in {KEY_FILE} is unreadable, or is neither a service account key nor a user's credentials; \
             correct it, or unset the variable to use the machine's service account"
        ),
        (CredentialSource::Instance, None) => {
            "gcloud's application_default_credentials.json is not valid; remove or replace it".to_owned()
        }
    });
    let build = move |builder: GoogleCloudStorageBuilder| builder.build().map_err(|_| invalid.clone());
    let builder = gcs_builder(location, variables)?;
    let file = path.map(|path| {
        let build = build.clone();
        let builder = builder.clone();
        let parse = move |text: &str| {
            let builder = match source {
                CredentialSource::Env => builder.clone().with_service_account_key(text),
                // This builder reads the file itself.
                CredentialSource::Instance => builder.clone(),
            };
            build(builder).map(|store| store.credentials().clone())
        };
        KeyFile { variable: KEY_FILE, path: path.into(), parse: Box::new(parse) }
    });
    let issuer = match &file {
        Some(file) if source == CredentialSource::Env => (file.parse)(&file.read()?)?,
        _ => build(builder.clone())?.credentials().clone(),
    };
    build(builder.with_credentials(Rotating::wrap(issuer, file, label, clock)))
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
        CredentialSource::Env if shared_file(variables).is_some() => {}
        CredentialSource::Env => builder = with_keys(builder, variables)?,
        CredentialSource::Instance => {
            for (name, key) in INSTANCE_VARIABLES {
                if let Some(value) = variables(name) {
                    builder = builder.with_config(key, value);
                }
            }
        }
    }
    let is_virtual = location.addressing == Addressing::Virtual;
    let subdomain = if is_virtual { format!("{}.s3", location.bucket) } else { "s3".to_owned() };
    let endpoint = endpoint(location, &format!("https://{subdomain}.{region}.amazonaws.com"))?;
    Ok(builder
        .with_bucket_name(&location.bucket)
        .with_region(region)
        .with_endpoint(endpoint.as_str().trim_end_matches('/'))
        .with_virtual_hosted_style_request(is_virtual)
        // A bucket with default retention refuses uploads without a checksum. The signature covers it.
        .with_checksum_algorithm(Checksum::SHA256)
        .with_unsigned_payload(true)
        // Not every compatible server has bulk deletes.
        .with_disable_bulk_delete(true)
        .with_retry(retries())
        .with_http_connector(transport(location, &endpoint)?))
}

fn with_keys(builder: AmazonS3Builder, variables: Variables<'_>) -> Result<AmazonS3Builder, BucketError> {
    for name in [ACCESS_KEY, SECRET_KEY, SESSION_TOKEN] {
        if variables(name).is_some_and(|value| value.contains(char::is_control)) {
            return Err(BucketError::new(format!(
                "{name} contains a line break or another control character; remove it"
            )));
        }
        if name != SECRET_KEY && variables(name).is_some_and(|value| !fits_header(&value)) {
            return Err(BucketError::new(format!(
                "{name} contains a character that is not ASCII, and may be invisible; remove it"
            )));
        }
    }
    let builder = match (variables(ACCESS_KEY), variables(SECRET_KEY)) {
        (Some(id), Some(secret)) => builder.with_access_key_id(id).with_secret_access_key(secret),
        (None, Some(_)) => return Err(not_set(ACCESS_KEY)),
        (Some(_), None) => return Err(not_set(SECRET_KEY)),
        (None, None) => return Err(not_set(&format!("{ACCESS_KEY} and {SECRET_KEY}, or {SHARED_FILE}"))),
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
    if let (CredentialSource::Instance, Some(path)) = (location.credentials, variables(KEY_FILE)) {
        // Google's own libraries also prefer this file to the machine's identity.
        builder = builder.with_application_credentials(path);
    }
    let endpoint = endpoint(location, "https://storage.googleapis.com")?;
    Ok(builder
        // A batch would go to the JSON API, whose errors the transport cannot see.
        .with_disable_bulk_delete(true)
        .with_bucket_name(&location.bucket)
        .with_base_url(endpoint.as_str().trim_end_matches('/'))
        .with_retry(retries())
        .with_http_connector(transport(location, &endpoint)?))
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
    Transport::new(endpoint, location.provider, location.credentials).map_err(|error| {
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
