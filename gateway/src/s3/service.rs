//! Admits, authenticates and answers an S3 request. The limits are shared with the native API.

use std::sync::Arc;

use hay_cluster_client::filer::Connection;
use hay_cluster_client::filer::s3::{RequestContext, S3Code};
use hay_common::error::Failure;
use hay_s3::address::Address;
use hay_s3::minio;
use hay_s3::operation::{Operation, parse_query};
use http::header::{HOST, ORIGIN};
use http::request::Parts;
use http::{Method, Request, StatusCode};
use http_body::Body;

use super::auth::{Identity, authenticate};
use super::payload::Payload;
use super::request::S3Request;
use super::{buckets, cors, dispatch, form, health, original_time, plain_http, response, sts};
use crate::admission::notes::OperationName;
use crate::admission::{Admission, Api, RequestKind};
use crate::app::App;
use crate::identity::auth::Authenticated;
use crate::message::activity::InFlight;
use crate::message::backlog::ClientBody;
use crate::message::head::check_head;
use crate::message::reply::{HttpError, Reply};
use crate::message::unread::RequestBody;

/// Answers any request on the S3 port.
pub(crate) async fn answer(
    app: &Arc<App>,
    in_flight: &InFlight,
    admission: &Admission,
    connection: Connection,
    request: Request<ClientBody>,
) -> Reply {
    let checked = check_head(&request).map_err(HttpError::into_failure);
    let (head, body) = request.into_parts();
    let (body, unread_body) = RequestBody::new(body, &head);
    let result = match checked {
        Ok(()) => admit(app, admission, connection, head, body).await,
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
    admission: &Admission,
    connection: Connection,
    mut head: Parts,
    body: RequestBody,
) -> Result<Reply, Failure> {
    let host = head.uri.host().or_else(|| head.headers.get(HOST)?.to_str().ok());
    let mut address = Address::parse(host.unwrap_or_default(), head.uri.path(), &app.config.s3.domains)?;
    if head.headers.contains_key(original_time::TOKEN_HEADER) {
        plain_http::check(&app.config, connection, "an administrator's token")?;
    }
    original_time::check_key(&app.config.s3, &head.headers, &address.key)?;
    app.config.s3.normalize_key(&mut address.key);
    if address.is_virtual_host {
        admission.notes.lock().host_bucket = Some(address.bucket.clone());
    }
    let is_admin_address = minio::is_admin_address(&address);
    if is_admin_address && minio::is_admin_client(&head.headers) {
        return Err(minio::admin_refusal());
    }
    let params = parse_query(&head.method, &address, head.uri.query().unwrap_or_default())?;
    let without_bucket =
        |head: &Parts, reply| Ok(cors::with_default_headers(&app.config.s3, &head.headers, reply));
    if let Some(check) = health::requested(&head, &address, &params) {
        return without_bucket(&head, Box::pin(health::answer(app, check, head.uri.query())).await?);
    }
    if sts::is_call(&head.method, &address, &params) {
        admission.notes.lock().operation = Some(OperationName::Native("STS"));
        return without_bucket(&head, Box::pin(sts::answer(app, connection, &head, body)).await);
    }
    if app.config.s3.drop_in.is_some() {
        minio::remove_unsigned_acl(&params, &mut head.headers);
    }
    let identity = match head.method {
        // A browser sends a preflight request to the signed URL, but with another method.
        Method::OPTIONS => Identity::anonymous(),
        _ => match authenticate(app, &mut head, &address).await {
            Ok(identity) => identity,
            Err(failure) => return without_bucket(&head, response::error(&failure)),
        },
    };
    // HTTP/2 has no `Host`, from which the reply to a POST builds the object's URL.
    if let Some(authority) = head.uri.authority().filter(|_| head.method == Method::POST) {
        head.headers.extend(authority.as_str().parse().ok().map(|host| (HOST, host)));
    }
    let operation = Operation::of(&head.method, &address, &params, &head.headers);
    admission.notes.lock().operation = operation.as_ref().ok().copied().map(OperationName::S3);
    let has_body = !body.is_end_stream();
    let payload = Payload::new(app, body, &head, &identity);
    let mut request = S3Request {
        app: Arc::clone(app),
        caller: identity.caller,
        session: identity.session,
        is_anonymous: identity.is_anonymous,
        connection,
        method: head.method,
        headers: head.headers,
        params,
        bucket: address.bucket,
        key: address.key,
        context: RequestContext::default(),
    };
    let kind = match operation {
        Ok(operation) if operation.is_upload() => RequestKind::Upload,
        _ if request.method == Method::GET => RequestKind::Read,
        _ => RequestKind::Other,
    };
    // The sender of a form or a preflight request is not known yet.
    let is_unknown = matches!(operation, Ok(Operation::PostObject)) || request.method == Method::OPTIONS;
    app.admission
        .admit(admission, Api::S3, request.subject().filter(|_| !is_unknown), kind, has_body)
        .await?;
    request.derive_context()?;
    if let Ok(operation) = operation {
        request.prepare_access_change(operation);
    }
    let request = Arc::new(request);
    // Rare paths are boxed, because a future is as large as its largest state and gets moved.
    if request.method == Method::OPTIONS {
        return Box::pin(cors::preflight(&request)).await;
    }
    let (is_head_bucket, mut form_signer) = (matches!(operation, Ok(Operation::HeadBucket)), None);
    let handled = async { handle(&request, operation?, payload?, &mut form_signer).await };
    let mut reply = handled.await.unwrap_or_else(|failure| match S3Code::of(&failure).0 {
        // Other clients of MinIO's admin API look like S3 clients.
        S3Code::NoSuchBucket | S3Code::NotImplemented | S3Code::MethodNotAllowed if is_admin_address => {
            response::error(&minio::admin_refusal())
        }
        _ => response::error(&request.describe(failure)),
    });
    // SDKs find a bucket's region with an unsigned request, and read it from the refusal.
    if is_head_bucket && reply.status() == StatusCode::FORBIDDEN {
        buckets::set_region(&mut reply);
    }
    if request.headers.contains_key(ORIGIN) {
        Box::pin(cors::add_headers(&request, form_signer, &mut reply)).await;
    } else if app.config.s3.drop_in.is_some() {
        // A browser must not answer a script's request from the response that it has cached for an `img`.
        cors::vary(&mut reply);
    }
    app.charge_response(admission, &request.method, &mut reply)?;
    Ok(reply)
}

async fn handle(
    request: &Arc<S3Request>,
    operation: Operation,
    payload: Payload,
    form_signer: &mut Option<Authenticated>,
) -> Result<Reply, Failure> {
    let dated = match request.headers.contains_key(original_time::HEADER) {
        true => Some(Arc::new(Box::pin(original_time::add_to(request, operation)).await?)),
        false => None,
    };
    let request = dated.as_ref().unwrap_or(request);
    if matches!(operation, Operation::PostObject) {
        // A form carries its signature in its body.
        return Box::pin(form::post_object(request, payload, form_signer)).await;
    }
    request.check_anonymous()?;
    if request.headers.contains_key(ORIGIN) {
        Box::pin(cors::check_write(request)).await?;
    }
    dispatch::dispatch(request, operation, payload).await
}
