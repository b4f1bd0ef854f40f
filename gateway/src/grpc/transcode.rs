//! The HTTP API over gRPC. Each method is named after a row of the route table, and its messages have the
//! same fields as the JSON. Calls are translated into HTTP requests, so both protocols share the handlers and
//! checks.

use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use futures::future::BoxFuture;
use hay_api::BodyType;
use hay_common::error::{ErrorCode, Failure};
use hay_rpc::api::{DESCRIPTORS, RawCodec};
use http::{HeaderName, Request};
use http_body_util::{BodyExt, Full};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use prost_reflect::prost::Message;
use prost_reflect::{DescriptorPool, DeserializeOptions, DynamicMessage, MethodDescriptor, SerializeOptions};
use serde_json::{Map, Value};
use tonic::server::{Grpc, UnaryService};
use tonic::{Response, Status};

use super::error_reply;
use crate::admission::RequestKind;
use crate::app::App;
use crate::identity::auth::Authenticated;
use crate::limits::HTTP_JSON_BYTES_MAX;
use crate::memory::downloads::attach_guard;
use crate::memory::responses::ResponseReservation;
use crate::message::backlog::ClientBody;
use crate::message::json;
use crate::message::reply::{HttpError, Reply, ReplyBody};
use crate::message::unread::RequestBody;
use crate::routes::openapi::path_parameter_names;
use crate::routes::table::{HttpRequest, Operation};
use crate::routes::{TABLE, dispatch_authenticated};

/// The protobuf descriptors of the public API. `None` if they do not decode, which a test rules out; only the
/// `Changes` service would then be available.
static POOL: LazyLock<Option<DescriptorPool>> = LazyLock::new(|| DescriptorPool::decode(DESCRIPTORS).ok());

const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");

/// A gRPC method and its row in the route table.
#[derive(Clone)]
pub(super) struct Call {
    method: MethodDescriptor,
    pub(super) operation: &'static Operation,
}

impl Call {
    pub(super) fn request_kind(&self) -> RequestKind {
        self.operation.request_kind()
    }
}

/// Looks up a method by its path, such as `/haystore.api.v1.Accounts/ListUsers`.
pub(super) fn find_call(path: &str) -> Option<Call> {
    let (service, method) = path.strip_prefix('/')?.split_once('/')?;
    let service = POOL.as_ref()?.get_service_by_name(service)?;
    let method = service.methods().find(|found| found.name() == method)?;
    let has_method_name = |operation: &&Operation| operation.id.eq_ignore_ascii_case(method.name());
    let operation = TABLE.routes.iter().flat_map(|route| &route.operations).find(has_method_name)?;
    Some(Call { method, operation })
}

/// Handles a call from an authenticated caller.
pub(super) async fn handle(
    app: &Arc<App>,
    caller: Authenticated,
    call: Call,
    request: Request<ClientBody>,
) -> Reply {
    let (head, body) = request.into_parts();
    let (body, _) = RequestBody::new(body, &head);
    let request = match json::bytes(body).await {
        Ok(bytes) => Request::from_parts(head, Full::new(Bytes::from(bytes))),
        Err(error) => return error_reply(error.into_failure()),
    };
    let mut grpc = Grpc::new(RawCodec).max_decoding_message_size(HTTP_JSON_BYTES_MAX);
    let transcoder = Transcoder { app: app.clone(), caller, call };
    let mut result = grpc.unary(transcoder, request).await;
    let Some(reservation) = result.extensions_mut().remove::<Arc<ResponseReservation>>() else {
        return result.map(ReplyBody::grpc);
    };
    result.map(|body| {
        let body =
            body.map_frame(move |frame| frame.map_data(|data| attach_guard(data, Arc::clone(&reservation))));
        ReplyBody::grpc(tonic::body::Body::new(body))
    })
}

struct Transcoder {
    app: Arc<App>,
    caller: Authenticated,
    call: Call,
}

impl UnaryService<Bytes> for Transcoder {
    type Response = Bytes;
    type Future = BoxFuture<'static, Result<Response<Bytes>, Status>>;

    fn call(&mut self, request: tonic::Request<Bytes>) -> Self::Future {
        let (app, caller, call) = (self.app.clone(), self.caller, self.call.clone());
        Box::pin(async move {
            let result = async {
                let message = run(&app, caller, &call, request).await?;
                let reservation = app.response_memory.reserve_for(call.operation.method, message.len())?;
                let mut response = Response::new(message);
                if let Some(reservation) = reservation {
                    // Pass on the memory reservation, which `handle` attaches to the encoded bytes.
                    response.extensions_mut().insert(Arc::new(reservation));
                }
                Ok::<_, HttpError>(response)
            };
            result.await.map_err(|error| super::failed(error.into_failure()))
        })
    }
}

async fn run(
    app: &Arc<App>,
    caller: Authenticated,
    call: &Call,
    request: tonic::Request<Bytes>,
) -> Result<Bytes, HttpError> {
    let invalid = |error: &dyn std::fmt::Display| {
        HttpError::new(ErrorCode::InvalidArgument, format!("invalid request message: {error}"))
    };
    let idempotency_key = request.metadata().as_ref().get(IDEMPOTENCY_KEY).cloned();
    let message = DynamicMessage::decode(call.method.input(), request.into_inner());
    let options = SerializeOptions::new().use_proto_field_name(true).stringify_64_bit_integers(false);
    let fields = message.map_err(|error| invalid(&error))?;
    let fields = fields.serialize_with_options(serde_json::value::Serializer, &options);
    let Value::Object(fields) = fields.map_err(|error| invalid(&error))? else {
        return Err(invalid(&"not an object"));
    };
    let (uri, body) = to_http_request(call.operation, fields)?;
    let request = Request::builder().method(call.operation.method).uri(uri).body(());
    let (mut head, ()) = request.map_err(|error| invalid(&error))?.into_parts();
    head.headers.extend(idempotency_key.map(|key| (IDEMPOTENCY_KEY, key)));
    let uri = head.uri.clone();
    let http_request = HttpRequest { head, body: RequestBody::from_bytes(body) };
    let reply = dispatch_authenticated(app, caller, TABLE.find(uri.path()), http_request).await?;
    to_grpc_reply(&call.method, reply).await
}

/// Converts a message's fields into a request URI and body.
fn to_http_request(
    operation: &Operation,
    mut fields: Map<String, Value>,
) -> Result<(String, Bytes), Failure> {
    let mut take = |name: &str| {
        let text = match fields.remove(name)? {
            Value::String(text) => text,
            other => other.to_string(),
        };
        Some(utf8_percent_encode(&text, NON_ALPHANUMERIC).to_string()).filter(|text| !text.is_empty())
    };
    let mut path = operation.path.to_owned();
    for name in path_parameter_names(operation.path) {
        let missing = || Failure::new(ErrorCode::InvalidArgument, format!("the field `{name}` is required"));
        path = path.replace(&format!("{{{name}}}"), &take(name).ok_or_else(missing)?);
    }
    let mut separator = '?';
    for parameter in operation.query {
        if let Some(value) = take(parameter.name) {
            path = format!("{path}{separator}{}={value}", parameter.name);
            separator = '&';
        }
    }
    let body = match operation.body_type {
        BodyType::Json(_) => Value::Object(fields).to_string().into(),
        BodyType::Empty | BodyType::Bytes(_) => Bytes::new(),
    };
    Ok((path, body))
}

/// Converts an HTTP response into the method's reply message.
async fn to_grpc_reply(method: &MethodDescriptor, reply: Reply) -> Result<Bytes, HttpError> {
    let internal = |error: &dyn std::fmt::Display| {
        HttpError::new(ErrorCode::Internal, format!("cannot convert the response to gRPC: {error}"))
    };
    // An export can be too large to collect.
    if reply
        .headers()
        .get(http::header::CONTENT_TYPE)
        .is_some_and(|kind| kind.as_bytes().starts_with(b"text/csv"))
    {
        return Err(HttpError::new(
            ErrorCode::InvalidArgument,
            "CSV is available only over HTTP; omit `format`",
        ));
    }
    let body = reply.into_body().collect().await.map_err(|error| internal(&error))?.to_bytes();
    if body.is_empty() {
        return Ok(Bytes::new());
    }
    let mut json = serde_json::Deserializer::from_slice(&body);
    let options = DeserializeOptions::new().deny_unknown_fields(false);
    let message = DynamicMessage::deserialize_with_options(method.output(), &mut json, &options);
    Ok(message.map_err(|error| internal(&error))?.encode_to_vec().into())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};

    use super::*;
    use crate::routes::openapi::openapi;

    /// The OpenAPI tags whose operations must have gRPC methods. File data uses HTTP only.
    const TAGS: [&str; 6] =
        ["The caller", "Tenants and keys", "Users and groups", "Sharing", "Usage and charges", "Audit log"];

    fn document() -> Value {
        serde_json::from_str(openapi()).unwrap()
    }

    fn resolved<'d>(document: &'d Value, schema: &'d Value) -> &'d Value {
        match schema["$ref"].as_str() {
            Some(target) => resolved(document, document.pointer(&target[1..]).unwrap()),
            None => schema,
        }
    }

    /// Returns the object schema among a field's alternatives.
    fn object<'d>(document: &'d Value, schema: &'d Value) -> &'d Value {
        let schema = resolved(document, schema);
        let schema = schema.get("then").map_or(schema, |then| resolved(document, then));
        let alternatives =
            schema["anyOf"].as_array().into_iter().flatten().map(|schema| object(document, schema));
        alternatives.into_iter().find(|schema| schema["properties"].is_object()).unwrap_or(schema)
    }

    /// Returns the fields in which a message differs from its JSON schemas.
    fn differences(
        document: &Value,
        message: &MessageDescriptor,
        schemas: &[&Value],
        extra_fields: &[&str],
    ) -> Vec<String> {
        let schemas: Vec<&Value> = schemas.iter().map(|schema| object(document, schema)).collect();
        let properties = schemas.iter().filter_map(|schema| schema["properties"].as_object());
        let expected: BTreeSet<&str> =
            properties.flat_map(|fields| fields.keys()).map(String::as_str).collect();
        let expected = expected.into_iter().chain(extra_fields.iter().copied()).collect::<BTreeSet<&str>>();
        let fields: Vec<FieldDescriptor> = message.fields().collect();
        let actual: BTreeSet<&str> = fields.iter().map(FieldDescriptor::name).collect();
        let qualified = |name: &&str| format!("{}.{name}", message.name());
        let mut found: Vec<String> = expected.symmetric_difference(&actual).map(qualified).collect();
        for field in &fields {
            let Kind::Message(inner) = field.kind() else { continue };
            if field.is_map() {
                continue;
            }
            let schema = schemas.iter().map(|schema| &schema["properties"][field.name()]);
            let Some(schema) = schema.into_iter().find(|schema| !schema.is_null()) else { continue };
            let schema = resolved(document, schema);
            let item_schema = if field.is_list() { &schema["items"] } else { schema };
            found.extend(differences(document, &inner, &[item_schema], &[]));
        }
        found
    }

    #[test]
    fn grpc_messages_match_json_schemas() {
        let (document, pool) = (document(), POOL.clone().unwrap());
        let mut mismatches = Vec::new();
        for service in pool.services().filter(|service| service.name() != "Changes") {
            for method in service.methods() {
                let Some(call) = find_call(&format!("/{}/{}", service.full_name(), method.name())) else {
                    mismatches.push(format!("{} has no route", method.full_name()));
                    continue;
                };
                let path = call.operation.path.replace('*', "");
                let spec = &document["paths"][path][call.operation.method.as_str().to_ascii_lowercase()];
                let query = call.operation.query.iter().map(|parameter| parameter.name);
                let extra_fields: Vec<&str> =
                    path_parameter_names(call.operation.path).chain(query).collect();
                let body = &spec["requestBody"]["content"]["application/json"]["schema"];
                mismatches.extend(differences(&document, &method.input(), &[body], &extra_fields));
                let responses = spec["responses"].as_object().unwrap().iter();
                let responses = responses.filter(|(status, _)| status.starts_with('2'));
                let responses: Vec<&Value> = responses
                    .map(|(_, response)| &response["content"]["application/json"]["schema"])
                    .collect();
                mismatches.extend(differences(&document, &method.output(), &responses, &[]));
            }
        }
        assert!(mismatches.is_empty(), "messages and JSON differ:\n  {}", mismatches.join("\n  "));
    }

    #[test]
    fn metadata_operations_have_grpc_methods() {
        let pool = POOL.clone().unwrap();
        let methods: BTreeSet<String> = pool
            .services()
            .flat_map(|service| service.methods().map(|m| m.name().to_lowercase()).collect::<Vec<_>>())
            .collect();
        for operation in TABLE.routes.iter().flat_map(|route| &route.operations) {
            let has_method = methods.contains(&operation.id.to_lowercase());
            assert!(
                has_method || !TAGS.contains(&operation.tag),
                "{}: add a method to the .proto files",
                operation.id
            );
        }
    }
}
