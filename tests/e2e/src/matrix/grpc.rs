//! The authorization matrix over gRPC: each method allows and denies the same callers as its HTTP route.

use std::collections::BTreeMap;

use bytes::Bytes;
use hay_proto::api::{DESCRIPTORS, RawCodec};
use hay_proto::rpc::to_failure;
use prost_reflect::prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, MethodDescriptor};
use serde_json::{Map, Value};
use tonic::client::Grpc;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Response, Status};

use super::{CALLERS, Call, Document, Told, is_said, sample, told};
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
        } else if parameter["required"] == true || is_said(call.id, name) {
            fields.insert(name.to_owned(), sample(call.id, name, caller).into());
        }
    }
    let body = &call.operation["requestBody"]["content"]["application/json"]["schema"];
    if let (true, Value::Object(body)) = (body.is_object(), document.smallest(body, "", (call.id, caller))) {
        fields.extend(body);
    }
    Value::Object(fields)
}

async fn ask(
    channel: &Channel,
    method: &MethodDescriptor,
    fields: Value,
    api: &Api,
) -> Result<Bytes, Status> {
    let message = DynamicMessage::deserialize(method.input(), fields).expect("the fields are the method's");
    let mut request = Request::new(Bytes::from(message.encode_to_vec()));
    if let Some(token) = api.token() {
        request.metadata_mut().insert("authorization", format!("Bearer {token}").parse().unwrap());
    }
    let path = format!("/{}/{}", method.parent_service().full_name(), method.name());
    let mut grpc = Grpc::new(channel.clone());
    grpc.ready().await.expect("the server takes calls");
    grpc.unary(request, path.parse().unwrap(), RawCodec).await.map(Response::into_inner)
}

fn is(answer: &Result<Bytes, Status>, told: Told) -> bool {
    let code = answer.as_ref().err().map(|status| to_failure(status).code.as_str());
    match (told, code) {
        (Told::Unknown, code) => code == Some("unauthenticated"),
        (Told::Forbidden, code) => code == Some("forbidden"),
        (Told::Nothing, code) => code == Some("not_found"),
        (Told::Done, None) => true,
        // The HTTP pass has already made the change, or the target does not exist.
        (Told::Done, Some(code)) => ["not_found", "already_exists", "precondition_failed"].contains(&code),
    }
}

/// Returns the violations of the rules, by operation.
pub async fn wrong<'d>(
    server: &Server,
    document: &Document,
    calls: &[Call<'d>],
    everybody: &BTreeMap<&str, Api>,
) -> BTreeMap<&'d str, Vec<String>> {
    let pool = DescriptorPool::decode(DESCRIPTORS).unwrap();
    let channel = Endpoint::from_shared(server.url()).unwrap().connect().await.unwrap();
    let methods: Vec<MethodDescriptor> =
        pool.services().flat_map(|service| service.methods().collect::<Vec<_>>()).collect();
    let (mut wrong, mut answered) = (BTreeMap::<_, Vec<String>>::new(), 0);
    for (at, caller) in CALLERS.iter().enumerate() {
        for call in calls {
            let named = |method: &&MethodDescriptor| method.name().eq_ignore_ascii_case(call.id);
            let Some(method) = methods.iter().find(named) else { continue };
            let answer = ask(&channel, method, fields(document, call, caller), &everybody[caller]).await;
            answered += 1;
            let told = told(call, at);
            if !is(&answer, told) {
                let found = format!("by gRPC {caller} is {told:?}, not {answer:?}");
                wrong.entry(call.id).or_default().push(found.chars().take(200).collect());
            }
        }
    }
    assert!(answered > 500, "{answered}");
    wrong
}
