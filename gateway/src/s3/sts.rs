//! STS `AssumeRoleWithWebIdentity`, which exchanges an external issuer's token for temporary S3 credentials.

use std::sync::Arc;
use std::time::Duration;

use hay_client::filer::s3::S3Code;
use hay_client::filer::{SignIn, SignedIn};
use hay_common::error::{ErrorCode, Failure};
use hay_proto::rpc::request_id;
use hay_s3::address::Address;
use hay_s3::limits::FORM_FIELDS_MS_MAX;
use hay_s3::params::Params;
use hay_s3::time::iso8601_seconds;
use hay_s3::xml::XmlWriter;
use http::request::Parts;
use http::{Method, StatusCode};

use super::auth::Identity;
use super::payload::Payload;
use super::response::{self, set_header};
use crate::admission::Admission;
use crate::app::App;
use crate::identity::oidc::{EXPIRED, INVALID_TOKEN, Verified};
use crate::identity::s3_sessions::access_key_id;
use crate::limits::{ISSUED_TOKEN_TTL_DEFAULT, OIDC_LEEWAY, STS_BODY_BYTES_MAX, STS_DURATION_SECONDS};
use crate::message::reply::Reply;
use crate::message::unread::RequestBody;

const NAMESPACE: &str = r#" xmlns="https://sts.amazonaws.com/doc/2011-06-15/""#;
const PARAMETERS: [&str; 6] =
    ["Action", "Version", "RoleArn", "RoleSessionName", "WebIdentityToken", "DurationSeconds"];

struct AssumeRole<'p> {
    /// The ARN's account, unless it is empty or the twelve digits that some tools insist on.
    tenant: Option<&'p str>,
    role: &'p str,
    session_name: &'p str,
    token: &'p str,
    duration_ms: u64,
}

impl<'p> AssumeRole<'p> {
    fn parse(params: &'p Params) -> Result<Self, Failure> {
        if params.get("Action") != Some("AssumeRoleWithWebIdentity") {
            return S3Code::InvalidAction.fail("the only supported STS action is AssumeRoleWithWebIdentity");
        }
        // Ignoring a session policy would give more access than the caller expects. An empty list holds none.
        let mut given = params.iter().filter(|param| *param != ("PolicyArns", ""));
        if let Some((name, _)) = given.find(|(name, _)| !PARAMETERS.contains(name)) {
            return S3Code::ValidationError.fail(format!(
                "parameter {name:?} is not supported; to narrow access, use a role with fewer grants"
            ));
        }
        let required = |name| {
            params.get(name).ok_or_else(|| S3Code::ValidationError.failure(format!("{name} is required")))
        };
        let arn = required("RoleArn")?.strip_prefix("arn:aws:iam::");
        let Some((account, role)) = arn.and_then(|rest| rest.split_once(":role/")) else {
            return S3Code::ValidationError.fail("RoleArn must have the form arn:aws:iam::TENANT:role/NAME");
        };
        let is_placeholder =
            matches!(account.len(), 0 | 12) && account.bytes().all(|byte| byte.is_ascii_digit());
        let seconds =
            params.get("DurationSeconds").map_or(Ok(ISSUED_TOKEN_TTL_DEFAULT.as_secs()), str::parse);
        let Some(seconds) = seconds.ok().filter(|seconds| STS_DURATION_SECONDS.contains(seconds)) else {
            let (min, max) = STS_DURATION_SECONDS.into_inner();
            return S3Code::ValidationError.fail(format!("DurationSeconds must be from {min} to {max}"));
        };
        let session_name = params.get("RoleSessionName").unwrap_or("session");
        if !session_name.bytes().all(|byte| byte.is_ascii_graphic()) {
            return S3Code::ValidationError.fail("RoleSessionName must be printable ASCII without spaces");
        }
        // SDKs send a token file with its final line break.
        let token = required("WebIdentityToken")?.trim();
        Ok(Self {
            tenant: (!is_placeholder).then_some(account),
            role,
            session_name,
            token,
            duration_ms: seconds * 1_000,
        })
    }
}

/// Whether a request on the S3 port is meant for STS.
pub(super) fn is_call(method: &Method, address: &Address, params: &Params) -> bool {
    address.bucket.is_empty() && (method == Method::POST || (method == Method::GET && params.has("Action")))
}

/// Answers an STS request. A signature is ignored: only the identity token counts.
pub(super) async fn answer(app: &Arc<App>, head: &Parts, body: RequestBody) -> Reply {
    let mut reply = assume_role(app, head, body).await.unwrap_or_else(|failure| error(&failure));
    set_header(&mut reply, "cache-control", "no-store");
    reply
}

async fn assume_role(app: &Arc<App>, head: &Parts, body: RequestBody) -> Result<Reply, Failure> {
    let sender = Identity::anonymous();
    // The client sets the pace until its token has arrived.
    app.admission.begin_transfer(&Admission::current(), 1)?;
    let form = Payload::new(app, body, head, &sender)?.read_document(STS_BODY_BYTES_MAX);
    let too_slow = |_| S3Code::RequestTimeout.failure("the request's body arrived too slowly; send it again");
    let form =
        tokio::time::timeout(Duration::from_millis(FORM_FIELDS_MS_MAX), form).await.map_err(too_slow)??;
    let query = head.uri.query().unwrap_or_default();
    let params = Params::parse(&format!("{query}&{}", String::from_utf8_lossy(&form)))?;
    let request = AssumeRole::parse(&params)?;
    let token = verify(app, request.token).await?;
    // The credentials end with the token, so that a stolen one cannot be turned into longer access.
    let now_ms = app.deps.clock.wall_ms();
    let expires_ms =
        token.expires_ms.saturating_sub(OIDC_LEEWAY.as_millis() as u64).min(now_ms + request.duration_ms);
    if expires_ms <= now_ms {
        return Err(invalid_token(EXPIRED));
    }
    let user = sign_in(app, &request, &token).await?;
    let session = app.credentials.s3_sessions.issue(user.token, expires_ms, app.deps.random.as_ref());
    Ok(response::xml(XmlWriter::with_attributes("AssumeRoleWithWebIdentityResponse", NAMESPACE, |xml| {
        xml.element("AssumeRoleWithWebIdentityResult", |xml| {
            xml.element("Credentials", |xml| {
                xml.field("AccessKeyId", access_key_id(&session));
                xml.field("SecretAccessKey", app.credentials.s3_sessions.secret(&session));
                xml.field("SessionToken", &session);
                xml.field("Expiration", iso8601_seconds(expires_ms));
            });
            xml.element("AssumedRoleUser", |xml| {
                // The ARN by which bucket policies know the caller.
                xml.field("Arn", format_args!("arn:aws:iam::{}:user/{}", user.tenant_name, user.user_name));
                xml.field("AssumedRoleId", format_args!("{}:{}", user.user, request.session_name));
            });
            xml.field("SubjectFromWebIdentityToken", &token.identity.subject);
            xml.field("Provider", &token.identity.issuer);
        });
        xml.element("ResponseMetadata", |xml| xml.optional("RequestId", request_id()));
    })))
}

async fn verify(app: &App, token: &str) -> Result<Verified, Failure> {
    let read = app.credentials.issuers.read(token).await.map_err(|failure| match failure.code {
        ErrorCode::Unauthenticated => invalid_token(failure.message.trim_start_matches(INVALID_TOKEN)),
        ErrorCode::Unavailable => S3Code::IDPCommunicationError
            .failure("cannot fetch the keys of the token's issuer; see the gateway's log"),
        _ => failure,
    });
    read?.ok_or_else(|| invalid_token("it is not a JWT from an issuer of --oidc-issuer"))
}

fn invalid_token(reason: &str) -> Failure {
    let code = if reason == EXPIRED { S3Code::ExpiredTokenException } else { S3Code::InvalidIdentityToken };
    code.failure(format!("the web identity token is invalid: {reason}"))
}

/// A role is a rule, or else the user to which the token's identity is mapped.
async fn sign_in(app: &App, request: &AssumeRole<'_>, token: &Verified) -> Result<SignedIn, Failure> {
    let denied =
        |reason: &str| S3Code::AccessDenied.fail(format!("cannot assume role {:?}: {reason}", request.role));
    let rule = app.credentials.issuers.match_rule(token, Some(request.role))?;
    let has_rule = rule.is_some();
    let user = match app.sign_in(SignIn { identity: token.identity.clone(), rule }).await {
        Ok(user) if has_rule || user.user_name == request.role => user,
        Err(failure) if failure.code != ErrorCode::Unauthenticated => return Err(failure),
        _ => return denied("no rule has this role, and the token is not mapped to a user of this name"),
    };
    if request.tenant.is_some_and(|tenant| tenant != user.tenant_name) {
        return denied(&format!("the token's tenant is {:?}; correct RoleArn", user.tenant_name));
    }
    Ok(user)
}

/// STS wraps its errors in another document than S3.
fn error(failure: &Failure) -> Reply {
    let (code, message) = S3Code::of(failure);
    let mut reply = response::xml(XmlWriter::with_attributes("ErrorResponse", NAMESPACE, |xml| {
        xml.element("Error", |xml| {
            xml.field("Type", if code.http_status() < 500 { "Sender" } else { "Receiver" });
            xml.field("Code", code.as_str());
            xml.field("Message", message);
        });
        xml.optional("RequestId", request_id());
    }));
    *reply.status_mut() =
        StatusCode::from_u16(code.http_status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    reply
}
