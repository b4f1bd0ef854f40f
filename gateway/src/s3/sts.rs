//! STS, which exchanges a key or an external issuer's token for temporary S3 credentials.
//!
//! Issuing is audited in the stream `guests`, because a table catalog may ask for a session with each query, and must
//! not evict the records of permission changes. Issuing and disabling reuse the actions `create_key` and `set_role`.

use std::sync::Arc;
use std::time::Duration;

use hay_cluster_client::filer::s3::S3Code;
use hay_cluster_client::filer::{Action, Connection, IssuedSession, Signer, TokenHash};
use hay_common::error::{ErrorCode, Failure};
use hay_rpc::request_id;
use hay_s3::address::Address;
use hay_s3::limits::FORM_FIELDS_MS_MAX;
use hay_s3::params::Params;
use hay_s3::signature::Claim;
use hay_s3::sts::{Call, SessionRequest};
use hay_s3::time::iso8601_seconds;
use hay_s3::xml::XmlWriter;
use http::request::Parts;
use http::{Method, StatusCode};

use super::auth::{self, Identity};
use super::payload::Payload;
use super::plain_http;
use super::response::{self, set_header};
use crate::admission::{Admission, Api, RequestKind, Subject};
use crate::app::{App, Lifetime};
use crate::identity::auth::{Authenticated, token};
use crate::identity::oidc::{EXPIRED, INVALID_TOKEN, Verified};
use crate::identity::s3_sessions::access_key_id;
use crate::limits::{OIDC_LEEWAY, STS_BODY_BYTES_MAX};
use crate::message::reply::Reply;
use crate::message::unread::RequestBody;

const NAMESPACE: &str = r#" xmlns="https://sts.amazonaws.com/doc/2011-06-15/""#;

/// Whether a request on the S3 port is meant for STS.
pub(super) fn is_call(method: &Method, address: &Address, params: &Params) -> bool {
    address.bucket.is_empty() && (method == Method::POST || (method == Method::GET && params.has("Action")))
}

/// Answers an STS request.
pub(super) async fn answer(app: &Arc<App>, connection: Connection, head: &Parts, body: RequestBody) -> Reply {
    let mut reply = handle(app, connection, head, body).await.unwrap_or_else(|failure| error(&failure));
    set_header(&mut reply, "cache-control", "no-store");
    reply
}

async fn handle(
    app: &Arc<App>,
    connection: Connection,
    head: &Parts,
    body: RequestBody,
) -> Result<Reply, Failure> {
    let sender = Identity::anonymous();
    // The client sets the pace until its token has arrived.
    app.admission.begin_transfer(&Admission::current(), 1)?;
    let form = Payload::new(app, body, head, &sender)?.read_document(STS_BODY_BYTES_MAX);
    let too_slow = |_| S3Code::RequestTimeout.failure("the request's body arrived too slowly; send it again");
    let form =
        tokio::time::timeout(Duration::from_millis(FORM_FIELDS_MS_MAX), form).await.map_err(too_slow)??;
    let query = head.uri.query().unwrap_or_default();
    let params = Params::parse(&format!("{query}&{}", String::from_utf8_lossy(&form)))?;
    let call = Call::parse(&params)?;
    if !matches!(call, Call::GetCallerIdentity) {
        plain_http::check(&app.config, connection, "temporary credentials")?;
    }
    match call {
        Call::GetCallerIdentity => {
            let caller = signer(app, head, &form).await?;
            admit(app, &caller).await?;
            let identity = app.deps.filer.signer(token(&caller)).await?;
            Ok(result("GetCallerIdentity", |xml| {
                xml.field("Arn", arn(&identity));
                xml.field("UserId", &identity.id);
                xml.field("Account", &identity.tenant_name);
            }))
        }
        Call::AssumeRole(request) => {
            let caller = signer(app, head, &form).await?;
            if caller.require_api_key().is_err() {
                return S3Code::AccessDenied
                    .fail("temporary credentials cannot obtain others; sign with a permanent key");
            }
            let expires_ms = app.deps.clock.wall_ms() + request.duration.as_millis() as u64;
            let session = Session::issue(app, &caller, &request, expires_ms).await?;
            Ok(result("AssumeRole", |xml| session.write(xml)))
        }
        // A signature is ignored: only the identity token counts.
        Call::AssumeRoleWithWebIdentity { token, role, session: request } => {
            let token = verify(app, token).await?;
            let (caller, expires_ms) = sign_in(app, &token, role, request.duration).await?;
            let session = Session::issue(app, &caller, &request, expires_ms).await?;
            Ok(result("AssumeRoleWithWebIdentity", |xml| {
                session.write(xml);
                xml.field("SubjectFromWebIdentityToken", &token.identity.subject);
                xml.field("Provider", &token.identity.issuer);
            }))
        }
    }
}

async fn signer(app: &App, head: &Parts, body: &[u8]) -> Result<Authenticated, Failure> {
    let claim = Claim::from_sts_request(head, body, app.deps.clock.wall_ms())?;
    Ok(auth::verify(app, claim, false).await?.caller)
}

async fn admit(app: &App, caller: &Authenticated) -> Result<(), Failure> {
    app.admission
        .admit(&Admission::current(), Api::S3, Some(Subject::Caller(caller)), RequestKind::Other, false)
        .await
}

/// The ARN by which bucket policies know a caller.
fn arn(identity: &Signer) -> String {
    match &identity.user {
        Some(user) => format!("arn:aws:iam::{}:user/{user}", identity.tenant_name),
        None => format!("arn:aws:iam::{}:root", identity.tenant_name),
    }
}

fn result(action: &str, write: impl FnOnce(&mut XmlWriter)) -> Reply {
    response::xml(XmlWriter::with_attributes(&format!("{action}Response"), NAMESPACE, |xml| {
        xml.element(&format!("{action}Result"), write);
        xml.element("ResponseMetadata", |xml| xml.optional("RequestId", request_id()));
    }))
}

/// Temporary credentials that have been audited.
struct Session {
    record: IssuedSession,
    token: String,
    secret: String,
    owner: Signer,
}

impl Session {
    async fn issue(
        app: &App,
        caller: &Authenticated,
        request: &SessionRequest<'_>,
        expires_ms: u64,
    ) -> Result<Self, Failure> {
        admit(app, caller).await?;
        let owner = app.deps.filer.signer(token(caller)).await?;
        if request.tenant.is_some_and(|tenant| tenant != owner.tenant_name) {
            return S3Code::AccessDenied
                .fail(format!("the caller's tenant is {:?}; correct RoleArn", owner.tenant_name));
        }
        let keys = &app.credentials.s3_sessions;
        let issued = keys.issue(
            TokenHash(caller.token_hash()),
            expires_ms,
            request.policy.as_ref(),
            app.deps.random.as_ref(),
        );
        let record = IssuedSession {
            access_key_id: access_key_id(&issued),
            name: request.name.to_owned(),
            expires_ms,
            has_policy: request.policy.is_some(),
        };
        app.deps.filer.commit(token(caller), Action::RecordSession(record.clone())).await?;
        Ok(Self { record, secret: keys.secret(&issued), token: issued, owner })
    }

    fn write(&self, xml: &mut XmlWriter) {
        xml.element("Credentials", |xml| {
            xml.field("AccessKeyId", &self.record.access_key_id);
            xml.field("SecretAccessKey", &self.secret);
            xml.field("SessionToken", &self.token);
            xml.field("Expiration", iso8601_seconds(self.record.expires_ms));
        });
        xml.element("AssumedRoleUser", |xml| {
            xml.field("Arn", arn(&self.owner));
            xml.field("AssumedRoleId", format_args!("{}:{}", self.owner.id, self.record.name));
        });
    }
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

/// Returns the token's caller, and when its credentials expire. A role is a rule, or else the user to which the
/// token's identity is mapped.
async fn sign_in(
    app: &App,
    token: &Verified,
    role: Option<&str>,
    duration: Duration,
) -> Result<(Authenticated, u64), Failure> {
    let now_ms = app.deps.clock.wall_ms();
    let remaining =
        Duration::from_millis(token.expires_ms.saturating_sub(now_ms)).saturating_sub(OIDC_LEEWAY);
    if remaining.is_zero() {
        return Err(invalid_token(EXPIRED));
    }
    let rule = app.credentials.issuers.select_rule(token, role);
    // By default the credentials end with the token, so that a stolen one cannot be turned into longer access.
    let longest = rule.and_then(|rule| rule.max_duration).unwrap_or(remaining);
    let expires_ms = now_ms + duration.min(longest).as_millis() as u64;
    match (app.sign_in(token, rule, Lifetime::Until(expires_ms)).await, role) {
        (Ok(user), _) if rule.is_some() || role.is_none_or(|role| role == user.user_name) => {
            Ok((Authenticated::from_identity(user.token.0, expires_ms), expires_ms))
        }
        (Err(failure), _) if failure.code != ErrorCode::Unauthenticated => Err(failure),
        (Err(failure), None) => S3Code::AccessDenied.fail(failure.message),
        _ => S3Code::AccessDenied.fail(format!(
            "cannot assume role {:?}: no rule has this role, and the token is not mapped to a user of this name", role.unwrap_or_default()
        )),
    }
}

/// STS wraps its errors in another document than S3.
fn error(failure: &Failure) -> Reply {
    let (code, message) = S3Code::of(failure);
    Admission::current().notes.lock().fail(code.as_str(), code.http_status(), failure);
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
