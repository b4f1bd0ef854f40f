//! The authorization matrix over gRPC: each method allows and denies the same callers as its HTTP route.

use std::collections::BTreeMap;

use bytes::Bytes;
use hay_rpc::api::{DESCRIPTORS, RawCodec};
use hay_rpc::to_failure;
use prost_reflect::prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, MethodDescriptor};
use serde_json::{Map, Value};
use tonic::client::Grpc;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Response, Status};

use super::{CALLERS, Call, Document, Outcome, expected_outcome, has_sample, sample};
use crate::harness::{Api, Server};

/// Collects a call's path, query and body parameters as message fields.
fn fields(document: &Document, call: &Call<'_>, caller: &str) -> Value {
    let mut fields = Map::new();
    for parameter in call.operation["parameters"].as_array().into_iter().flatten() {
        let name = parameter["name"].as_str().expect("a name");
        if parameter["in"] == "header" {
            continue;
        }
        if name == "dry_run" {
            fields.insert(name.to_owned(), true.into());
        } else if parameter["required"] == true || has_sample(call.id, name) {
            fields.insert(name.to_owned(), sample(call.id, name, caller).into());
        }
    }
    let body = &call.operation["requestBody"]["content"]["application/json"]["schema"];
    if let (true, Value::Object(body)) = (body.is_object(), document.minimal_value(body, "", call.id, caller))
    {
        fields.extend(body);
    }
    Value::Object(fields)
}

async fn invoke(
    channel: &Channel,
    method: &MethodDescriptor,
    fields: Value,
    api: &Api,
) -> Result<Bytes, Status> {
    let message = DynamicMessage::deserialize(method.input(), fields).expect("fields that match the method");
    let mut request = Request::new(Bytes::from(message.encode_to_vec()));
    if let Some(token) = api.token() {
        request.metadata_mut().insert("authorization", format!("Bearer {token}").parse().unwrap());
    }
    let path = format!("/{}/{}", method.parent_service().full_name(), method.name());
    let mut grpc = Grpc::new(channel.clone());
    grpc.ready().await.expect("a ready gRPC channel");
    grpc.unary(request, path.parse().unwrap(), RawCodec).await.map(Response::into_inner)
}

fn matches_outcome(response: &Result<Bytes, Status>, expected_outcome: Outcome) -> bool {
    let code = response.as_ref().err().map(|status| to_failure(status).code.as_str());
    match (expected_outcome, code) {
        (Outcome::Unauthenticated, code) => code == Some("unauthenticated"),
        (Outcome::Forbidden, code) => code == Some("forbidden"),
        (Outcome::Hidden, code) => code == Some("not_found"),
        (Outcome::Declined, code) => code == Some("precondition_failed"),
        (Outcome::Allowed, None) => true,
        // The HTTP pass has already made the change, or the target does not exist.
        (Outcome::Allowed, Some(code)) => {
            ["not_found", "already_exists", "precondition_failed"].contains(&code)
        }
    }
}

/// Returns the violations of the rules, by operation.
pub async fn violations<'d>(
    server: &Server,
    document: &Document,
    calls: &[Call<'d>],
    clients: &BTreeMap<&str, Api>,
) -> BTreeMap<&'d str, Vec<String>> {
    let pool = DescriptorPool::decode(DESCRIPTORS).unwrap();
    let channel = Endpoint::from_shared(server.url()).unwrap().connect().await.unwrap();
    let methods: Vec<MethodDescriptor> =
        pool.services().flat_map(|service| service.methods().collect::<Vec<_>>()).collect();
    let (mut violations, mut checked) = (BTreeMap::<_, Vec<String>>::new(), 0);
    for (caller_index, caller) in CALLERS.iter().enumerate() {
        for call in calls {
            let matches_operation = |method: &&MethodDescriptor| method.name().eq_ignore_ascii_case(call.id);
            let Some(method) = methods.iter().find(matches_operation) else { continue };
            let response = invoke(&channel, method, fields(document, call, caller), &clients[caller]).await;
            checked += 1;
            let expected_outcome = expected_outcome(call, caller_index);
            if !matches_outcome(&response, expected_outcome) {
                let violation =
                    format!("{caller} over gRPC: expected {expected_outcome:?}, got {response:?}");
                violations.entry(call.id).or_default().push(violation.chars().take(200).collect());
            }
        }
    }
    assert!(checked > 500, "{checked}");
    violations
}
