//! The headers with which `hay migrate` gives a new version the time that it had in another store.

use hay_cluster_client::filer::s3::{ConditionKey, S3Code};
use hay_common::error::{ErrorCode, Failure};
use hay_s3::operation::Operation;
use http::header::AUTHORIZATION;
use http::{HeaderMap, HeaderValue};

use super::request::S3Request;
use crate::config::S3Config;

/// In Unix milliseconds.
pub(super) const HEADER: &str = "x-hay-original-time";
pub(super) const TOKEN_HEADER: &str = "x-hay-administrator-token";

/// Refuses a key that the drop-in mode would change. The other store may have both `/a` and `a`.
pub(super) fn check_key(config: &S3Config, headers: &HeaderMap, key: &str) -> Result<(), Failure> {
    if config.drop_in.is_some() && key.starts_with('/') && headers.contains_key(HEADER) {
        return S3Code::InvalidArgument.fail(
            "a key cannot keep its leading slash in the drop-in mode; rename the object in the source",
        );
    }
    Ok(())
}

/// Returns the request with the time in its context. The filer checks that the token is an administrator's.
pub(super) async fn add_to(request: &S3Request, operation: Operation) -> Result<S3Request, Failure> {
    if !matches!(
        operation,
        Operation::PutObject | Operation::CompleteMultipartUpload | Operation::DeleteObject
    ) {
        return S3Code::InvalidArgument.fail(format_args!(
            "{HEADER} applies only to PutObject, CompleteMultipartUpload and DeleteObject; remove it"
        ));
    }
    let Some(modified_ms) = request.header(HEADER)?.and_then(|text| text.parse().ok()) else {
        return S3Code::InvalidArgument.fail(format_args!("{HEADER} must be a Unix time in milliseconds"));
    };
    let administrator = token_hash(request).await?;
    let mut request = request.clone();
    request.context.values.push((ConditionKey::OriginalTime { modified_ms, administrator }, String::new()));
    Ok(request)
}

async fn token_hash(request: &S3Request) -> Result<[u8; 32], Failure> {
    let denied = || {
        S3Code::AccessDenied.failure(format_args!(
            "{HEADER} needs a signed request with an administrator's token in {TOKEN_HEADER}"
        ))
    };
    let token = request.header(TOKEN_HEADER)?.filter(|_| !request.is_anonymous).ok_or_else(denied)?;
    let bearer = HeaderValue::try_from(format!("Bearer {token}")).map_err(|_| denied())?;
    match request.app.authenticate(&HeaderMap::from_iter([(AUTHORIZATION, bearer)])).await {
        Ok(caller) => {
            // Only the request's signer has passed the admission.
            request.app.admission.check_unprivileged(&caller).await?;
            Ok(caller.token_hash())
        }
        Err(failure) if failure.code == ErrorCode::Unauthenticated => Err(denied()),
        Err(failure) => Err(failure),
    }
}
