//! The parameters of STS requests.

use std::time::Duration;

use hay_common::error::Failure;
use hay_metadata::s3::{S3Code, SessionPolicy};

use crate::documents::policy::{is_placeholder_account, session};
use crate::limits::{SESSION_NAME_BYTES_MAX, SESSION_SECONDS, SESSION_SECONDS_DEFAULT};
use crate::params::Params;

const COMMON_PARAMETERS: [&str; 6] =
    ["Action", "Version", "RoleArn", "RoleSessionName", "DurationSeconds", "Policy"];
/// SDKs send an empty list as its name without a value.
const LISTS: [&str; 3] = ["PolicyArns", "Tags", "TransitiveTagKeys"];

/// An STS action with its parameters.
pub enum Call<'p> {
    AssumeRole(SessionRequest<'p>),
    AssumeRoleWithWebIdentity { token: &'p str, role: Option<&'p str>, session: SessionRequest<'p> },
    GetCallerIdentity,
}

/// The temporary credentials that a caller asks for.
pub struct SessionRequest<'p> {
    /// The account in `RoleArn`, unless it is a placeholder.
    pub tenant: Option<&'p str>,
    pub name: &'p str,
    pub duration: Duration,
    pub policy: Option<SessionPolicy>,
}

/// Returns the account and the name in a role's ARN.
fn split_arn(arn: &str) -> Option<(&str, &str)> {
    match *arn.splitn(5, ':').collect::<Vec<_>>() {
        ["arn", _, "iam", _, rest] => rest.split_once(":role/"),
        _ => None,
    }
}

impl<'p> Call<'p> {
    /// # Errors
    /// Refuses every parameter that could limit access and is not supported.
    pub fn parse(params: &'p Params) -> Result<Self, Failure> {
        let arn = params.get("RoleArn").filter(|arn| !arn.is_empty());
        match params.get("Action") {
            Some("GetCallerIdentity") => Ok(Self::GetCallerIdentity),
            Some("AssumeRole") => {
                check_names(params, &["ExternalId"])?;
                Ok(Self::AssumeRole(SessionRequest::parse(params, arn, false)?))
            }
            Some("AssumeRoleWithWebIdentity") => {
                check_names(params, &["WebIdentityToken", "WebIdentityAccessToken"])?;
                let role = arn.and_then(split_arn).map(|(_, role)| role);
                if arn.is_some() && role.is_none() {
                    return S3Code::ValidationError
                        .fail("RoleArn must have the form arn:aws:iam::TENANT:role/NAME");
                }
                // SDKs send a token file with its final line break.
                let Some(token) = params.get("WebIdentityToken").map(str::trim) else {
                    return S3Code::ValidationError.fail("WebIdentityToken is required");
                };
                // MinIO's SDKs ask for the token's own lifetime, whatever that is.
                let is_minio = arn.is_none_or(|arn| arn.starts_with("arn:minio:"));
                Ok(Self::AssumeRoleWithWebIdentity {
                    token,
                    role,
                    session: SessionRequest::parse(params, arn, is_minio)?,
                })
            }
            _ => S3Code::InvalidAction.fail(
                "the supported STS actions are AssumeRole, AssumeRoleWithWebIdentity and GetCallerIdentity",
            ),
        }
    }
}

fn check_names(params: &Params, extra: &[&str]) -> Result<(), Failure> {
    for (name, value) in params.iter() {
        if COMMON_PARAMETERS.contains(&name)
            || extra.contains(&name)
            || (LISTS.contains(&name) && value.is_empty())
        {
            continue;
        }
        let advice = match name.starts_with("Tags") {
            true => "send no session tags, as with role-skip-session-tagging in GitHub's action",
            false => "remove it, and use Policy to narrow access",
        };
        return S3Code::ValidationError.fail(format!("parameter {name:?} is not supported; {advice}"));
    }
    Ok(())
}

impl<'p> SessionRequest<'p> {
    fn parse(params: &'p Params, arn: Option<&'p str>, takes_any_duration: bool) -> Result<Self, Failure> {
        let (min, max) = SESSION_SECONDS.into_inner();
        let seconds = match params.get("DurationSeconds").map_or(Ok(SESSION_SECONDS_DEFAULT), str::parse) {
            Ok(seconds @ 1..) if takes_any_duration || SESSION_SECONDS.contains(&seconds) => seconds.min(max),
            _ => return S3Code::ValidationError.fail(format!("DurationSeconds must be from {min} to {max}")),
        };
        let name = params.get("RoleSessionName").unwrap_or("session");
        if name.len() > SESSION_NAME_BYTES_MAX || !name.bytes().all(|byte| byte.is_ascii_graphic()) {
            return S3Code::ValidationError.fail(format!("RoleSessionName must be at most {SESSION_NAME_BYTES_MAX} characters of printable ASCII without spaces"));
        }
        Ok(Self {
            tenant: arn
                .and_then(split_arn)
                .map(|(account, _)| account)
                .filter(|account| !is_placeholder_account(account)),
            name,
            duration: Duration::from_secs(seconds),
            policy: params.get("Policy").map(session::parse).transpose()?,
        })
    }
}
