//! Cross-origin requests: preflight, and the headers of other responses.
//!
//! Several tenants can have a bucket of one name, and a preflight request is not signed. Its answer depends on
//! the request that will follow:
//!
//! | That request | The answer comes from |
//! |---|---|
//! | has a presigned URL | the bucket of the tenant whose key the URL names |
//! | is signed in a header or a form | no bucket; the request itself is checked against its own |
//! | is unsigned | the bucket that has claimed the name, which is also the one that it will reach |
//!
//! In the drop-in mode, a bucket without rules has MinIO's default rule.
//!
//! The preflight of a request that is signed in a header can be cached for an hour. With `--s3-anonymous`, that of
//! a write is cached only if it has `Sec-Fetch-Site`, which browsers send over HTTPS.

use hay_cluster_client::filer::s3::{CorsRule, ErrorFields, S3Code, S3Read};
use hay_common::error::{ErrorCode, Failure};
use hay_s3::documents::cors::{default_rule, find_rule};
use hay_s3::limits::CORS_REQUEST_HEADERS_MAX;
use hay_s3::signature::{presigning_key, presigning_session};
use http::header::{ACCESS_CONTROL_REQUEST_HEADERS, AUTHORIZATION, VARY};
use http::{HeaderMap, HeaderValue, StatusCode};

use super::auth::unverified_caller;
use super::request::S3Request;
use super::response::set_header;
use crate::config::S3Config;
use crate::identity::auth::Authenticated;
use crate::message::reply::{Reply, empty};

const REQUEST_METHOD: &str = "access-control-request-method";
/// Browsers send it only over HTTPS and to loopback addresses.
const FETCH_SITE: &str = "sec-fetch-site";
/// How long a browser may keep a preflight answer that comes from no bucket. No change of rules can outdate it.
const UNCHECKED_MAX_AGE_S: u32 = 3600;

/// Answers an OPTIONS request. A missing bucket gets the same answer as one without a matching rule.
pub(super) async fn preflight(request: &S3Request) -> Result<Reply, Failure> {
    let (Some(origin), Some(method)) = (request.header("origin")?, request.header(REQUEST_METHOD)?) else {
        return S3Code::BadRequest.fail("a preflight request needs Origin and Access-Control-Request-Method");
    };
    let lists = request.headers.get_all(ACCESS_CONTROL_REQUEST_HEADERS).iter().map(HeaderValue::to_str);
    let Ok(lists) = lists.collect::<Result<Vec<_>, _>>() else {
        return S3Code::BadRequest.fail("Access-Control-Request-Headers must be ASCII");
    };
    let names = lists.iter().flat_map(|list| list.split(',')).map(str::trim);
    let names: Vec<_> = names.filter(|name| !name.is_empty()).collect();
    if names.len() > CORS_REQUEST_HEADERS_MAX {
        return S3Code::BadRequest
            .fail(format_args!("a preflight request names at most {CORS_REQUEST_HEADERS_MAX} headers"));
    }
    let rules = match presigning_key(&request.params) {
        Some(id) => rules_for_key(request, id).await?,
        None if hides_tenant(request, method, &names) => vec![CorsRule {
            allowed_origins: vec![origin.to_owned()],
            allowed_methods: vec![method.to_owned()],
            allowed_headers: vec!["*".to_owned()],
            max_age_s: Some(if may_cache(request, method) { UNCHECKED_MAX_AGE_S } else { 0 }),
            ..CorsRule::default()
        }],
        None => rules(request, None).await?,
    };
    let rule = find_rule(&rules, origin, method, &names).ok_or_else(|| forbidden(method))?;
    let mut reply = empty(StatusCode::OK);
    allow(&mut reply, rule, origin);
    if !names.is_empty() {
        set_header(&mut reply, "access-control-allow-headers", names.join(", ").to_ascii_lowercase());
    }
    vary(&mut reply);
    Ok(reply)
}

/// Whether the announced request will be signed in a header, or is a form. Any page can post a form without a
/// preflight request, so refusing one would protect nothing.
fn hides_tenant(request: &S3Request, method: &str, names: &[&str]) -> bool {
    let is_form = method == "POST" && request.key.is_empty() && request.params.iter().next().is_none();
    let is_signed = names.iter().any(|name| name.eq_ignore_ascii_case(AUTHORIZATION.as_str()));
    !request.bucket.is_empty() && (is_form || is_signed)
}

/// Whether a browser may cache an answer that comes from no bucket. It reuses that answer for an unsigned request with
/// the same method, which must then be a read, be refused anyway, or be recognised by [`check_write`].
fn may_cache(request: &S3Request, method: &str) -> bool {
    matches!(method, "GET" | "HEAD")
        || !request.app.config.s3.allow_anonymous
        || request.headers.contains_key(FETCH_SITE)
}

/// Refuses a browser's cross-origin write, unless a rule allows it. Only the preflight request of a presigned URL is
/// certain to have been checked. A read needs no check, because a browser hides a response that has no CORS headers.
pub(super) async fn check_write(request: &S3Request) -> Result<(), Failure> {
    // Other programs also send `Origin`, and S3 does not refuse them.
    let is_cross_origin = matches!(request.header(FETCH_SITE)?, Some("cross-site" | "same-site"));
    if !is_cross_origin || request.method.is_safe() || request.caller.is_presigned() {
        return Ok(());
    }
    let (origin, method) = (request.header("origin")?.unwrap_or_default(), request.method.as_str());
    find_rule(&rules(request, None).await?, origin, method, &[]).map(drop).ok_or_else(|| forbidden(method))
}

fn forbidden(method: &str) -> Failure {
    S3Code::AccessForbidden
        .failure(
            "no CORS rule of the bucket allows this origin, method and headers; add one with PutBucketCors",
        )
        .with("Method", method)
}

/// Adds the headers of the rule that matches a request with an `Origin`, if there is one.
pub(super) async fn add_headers(request: &S3Request, form_signer: Option<Authenticated>, reply: &mut Reply) {
    // The operation has already happened, so its response is sent even if the rules cannot be read.
    let (Ok(Some(origin)), Ok(rules)) = (request.header("origin"), rules(request, form_signer).await) else {
        return;
    };
    let method = request.header(REQUEST_METHOD).ok().flatten().unwrap_or(request.method.as_str());
    if let Some(rule) = find_rule(&rules, origin, method, &[]) {
        allow(reply, rule, origin);
    }
    if !rules.is_empty() {
        vary(reply);
    }
}

/// Returns the rules of the bucket that `caller`, or else the request's own caller, reaches under this name.
async fn rules(request: &S3Request, caller: Option<Authenticated>) -> Result<Vec<CorsRule>, Failure> {
    let stored = match caller {
        _ if request.bucket.is_empty() => Vec::new(),
        Some(caller) => S3Request { caller, ..request.clone() }.query(S3Read::CorsRules).await?,
        None => request.query(S3Read::CorsRules).await?,
    };
    if stored.is_empty() { default_rules(request) } else { Ok(stored) }
}

/// Returns the rules that apply to a bucket without any.
fn default_rules(request: &S3Request) -> Result<Vec<CorsRule>, Failure> {
    let origin = request.header("origin")?.unwrap_or_default();
    Ok(request
        .app
        .config
        .s3
        .drop_in
        .iter()
        .map(|config| default_rule(&config.cors_origins, origin))
        .collect())
}

/// Applies the drop-in mode's default rule to a response that comes from no bucket, such as the refusal of an
/// expired URL.
pub(super) fn with_default_headers(config: &S3Config, request: &HeaderMap, mut reply: Reply) -> Reply {
    let Some(drop_in) = &config.drop_in else { return reply };
    if let Ok(Some(origin)) = hay_s3::headers::text(request, "origin") {
        let rule = default_rule(&drop_in.cors_origins, origin);
        if !rule.allowed_origins.is_empty() {
            allow(&mut reply, &rule, origin);
        }
    }
    vary(&mut reply);
    reply
}

/// An invalid key gets the same answer as a bucket without rules.
async fn rules_for_key(request: &S3Request, id: &str) -> Result<Vec<CorsRule>, Failure> {
    let app = &request.app;
    let found = async {
        let caller = match presigning_session(&request.params) {
            Some(token) => match app.credentials.s3_sessions.caller(id, token, app.deps.clock.wall_ms()) {
                Ok((caller, _)) => caller,
                Err(_) => return default_rules(request),
            },
            None => unverified_caller(app, id).await?,
        };
        rules(request, Some(caller)).await
    };
    match found.await {
        Err(failure) if matches!(failure.code, ErrorCode::Unauthenticated | ErrorCode::Forbidden) => {
            default_rules(request)
        }
        found => found,
    }
}

fn allow(reply: &mut Reply, rule: &CorsRule, origin: &str) {
    if rule.allowed_origins.iter().any(|allowed| allowed == "*") {
        set_header(reply, "access-control-allow-origin", "*");
    } else {
        set_header(reply, "access-control-allow-origin", origin);
        set_header(reply, "access-control-allow-credentials", true);
    }
    set_header(reply, "access-control-allow-methods", rule.allowed_methods.join(", "));
    if !rule.expose_headers.is_empty() {
        set_header(reply, "access-control-expose-headers", rule.expose_headers.join(", "));
    }
    if let Some(max_age_s) = rule.max_age_s {
        set_header(reply, "access-control-max-age", max_age_s);
    }
}

pub(super) fn vary(reply: &mut Reply) {
    let names = "Origin, Access-Control-Request-Headers, Access-Control-Request-Method";
    reply.headers_mut().append(VARY, HeaderValue::from_static(names));
}
