//! Admits, authenticates and answers an S3 request. The limits are shared with the native API.

use std::net::IpAddr;
use std::sync::Arc;

use hay_client::filer::s3::{RequestContext, S3Code};
use hay_common::error::Failure;
use hay_s3::address::Address;
use hay_s3::operation::Operation;
use hay_s3::params::Params;
use http::header::{HOST, ORIGIN};
use http::request::Parts;
use http::{Method, Request, StatusCode};
use hyper::body::Incoming;

use super::auth::{Identity, authenticate};
use super::payload::Payload;
use super::request::{Permits, S3Request};
use super::{buckets, cors, dispatch, form, response, sts};
use crate::app::App;
use crate::auth::Authenticated;
use crate::fair_share::try_acquire;
use crate::reply::{HttpError, Reply};
use crate::request::unread::RequestBody;
use crate::routes::health;
use crate::server::activity::InFlight;
use crate::server::service::check_head;

/// Answers any request on the S3 port.
pub(crate) async fn answer(
    app: &Arc<App>,
    in_flight: &InFlight,
    peer: Option<IpAddr>,
    request: Request<Incoming>,
) -> Reply {
    let checked = check_head(&request).map_err(HttpError::into_failure);
    let (head, body) = request.into_parts();
    let (body, unread_body) = RequestBody::new(body, &head);
    let result = match checked {
        Ok(()) => admit(app, peer, head, body).await,
        Err(failure) => {
            drop(body);
            S3Code::InvalidRequest.fail(failure.message)
        }
    };
    let mut reply = result.unwrap_or_else(|failure| response::error(&failure));
    unread_body.drain_or_close(&mut reply, &app.tasks, in_flight).await;
    reply
}

async fn admit(
    app: &Arc<App>,
    peer: Option<IpAddr>,
    mut head: Parts,
    body: RequestBody,
) -> Result<Reply, Failure> {
    let host = head.uri.host().or_else(|| head.headers.get(HOST)?.to_str().ok());
    let address = Address::parse(host.unwrap_or_default(), head.uri.path(), &app.config.s3.domains)?;
    // No bucket's name has an underscore. Health checks need no permit, since they matter most under load.
    if matches!(head.method, Method::GET | Method::HEAD) && !address.is_virtual_host {
        match head.uri.path() {
            "/_healthz" => return Ok(health::health()),
            "/_readyz" => return Ok(Box::pin(health::ready(app)).await),
            _ => {}
        }
    }
    let params = Params::parse(head.uri.query().unwrap_or_default())?;
    // Held until the operation is known, because authentication may call the filer.
    let request_permit = try_acquire(&app.requests)?;
    if sts::is_call(&head.method, &address, &params) {
        return Ok(Box::pin(sts::answer(app, &head, body)).await);
    }
    let identity = match head.method {
        // A browser sends a preflight request to the signed URL, but with another method.
        Method::OPTIONS => Identity::anonymous(),
        _ => authenticate(app, &mut head, &address).await?,
    };
    // HTTP/2 has no `Host`, from which the reply to a POST builds the object's URL.
    if let Some(authority) = head.uri.authority().filter(|_| head.method == Method::POST) {
        head.headers.extend(authority.as_str().parse().ok().map(|host| (HOST, host)));
    }
    let operation = Operation::of(&head.method, &address, &params, &head.headers);
    let is_upload = operation.as_ref().is_ok_and(|operation| operation.is_upload());
    let (permit, limit) = match is_upload {
        // An upload takes a request permit again once its body has arrived.
        true => {
            drop(request_permit);
            (try_acquire(&app.bodies)?, &app.fair_limits.bodies)
        }
        false => (request_permit, &app.fair_limits.requests),
    };
    let share = Arc::new(app.acquire_share(limit, &identity.caller).await?);
    let permits = Permits { permit: Arc::new(permit), share };
    // A form is the only holder of its permits, so that it can exchange its share for that of its signer.
    let (permits, form_permits) = match operation {
        Ok(Operation::PostObject) => (None, Some(permits)),
        _ => (Some(permits), None),
    };
    let payload = Payload::new(app, body, &head, &identity);
    let mut request = S3Request {
        app: Arc::clone(app),
        caller: identity.caller,
        is_anonymous: identity.is_anonymous,
        peer,
        method: head.method,
        headers: head.headers,
        params,
        bucket: address.bucket,
        key: address.key,
        context: RequestContext::default(),
        permits,
    };
    request.derive_context()?;
    let request = Arc::new(request);
    // Rare paths are boxed, because a future is as large as its largest state and gets moved.
    if request.method == Method::OPTIONS {
        return Box::pin(cors::preflight(&request)).await;
    }
    let (is_head_bucket, mut form_signer) = (matches!(operation, Ok(Operation::HeadBucket)), None);
    let handled = async { handle(&request, operation?, payload?, form_permits, &mut form_signer).await };
    let mut reply = handled.await.unwrap_or_else(|failure| response::error(&request.describe(failure)));
    // SDKs find a bucket's region with an unsigned request, and read it from the refusal.
    if is_head_bucket && reply.status() == StatusCode::FORBIDDEN {
        buckets::set_region(&mut reply);
    }
    if request.headers.contains_key(ORIGIN) {
        Box::pin(cors::add_headers(&request, form_signer, &mut reply)).await;
    }
    app.charge_response(&request.caller, &request.method, &mut reply).await?;
    // Hold the permits until the last byte has been handed to the connection.
    if let Some(Permits { permit, share }) = request.permits.clone() {
        reply.body_mut().keep(Some(permit));
        reply.body_mut().hold_tenant_permit(share);
    }
    Ok(reply)
}

async fn handle(
    request: &Arc<S3Request>,
    operation: Operation,
    payload: Payload,
    form_permits: Option<Permits>,
    form_signer: &mut Option<Authenticated>,
) -> Result<Reply, Failure> {
    if let Some(permits) = form_permits {
        // A form carries its signature in its body.
        return Box::pin(form::post_object(request, payload, permits, form_signer)).await;
    }
    check_anonymous(request)?;
    if request.headers.contains_key(ORIGIN) {
        Box::pin(cors::check_write(request)).await?;
    }
    dispatch::dispatch(request, operation, payload).await
}

/// Refuses an unsigned request, unless the operator has enabled anonymous access.
pub(super) fn check_anonymous(request: &S3Request) -> Result<(), Failure> {
    if request.is_anonymous && !request.app.config.s3.allow_anonymous {
        return S3Code::AccessDenied.fail("the request is not signed, and anonymous access is disabled");
    }
    Ok(())
}
