//! Generates the OpenAPI document from the endpoints in the route table.

mod constraints;

use std::sync::LazyLock;

use hay_api::{AccessLevel, BatchRecord, BatchWriteRecord, BodyType, ErrorBody, Parameter, ParameterType};
use hay_common::error::ErrorCode;
use http::StatusCode;
use schemars::SchemaGenerator;
use schemars::generate::SchemaSettings;
use serde_json::{Map, Value, json};

use self::constraints::{constrain_fields, merge, parameter_schema};
use crate::routes::TABLE;
use crate::routes::table::{Handler, Operation};

const DESCRIPTION: &str = "A distributed, content-addressed, multi-tenant file store. See docs/reference/http.md for \
    examples and docs/guides/users.md for access control. Every GET route also supports HEAD. The \
    `x-haystore-access` field states who may call each operation, and `x-haystore-narrow-access` which \
    narrow tokens may. The server measures lengths in UTF-8 bytes.";

static DOCUMENT: LazyLock<String> = LazyLock::new(|| {
    let mut text = format!("{:#}", document());
    text.push('\n');
    text
});

/// Returns the OpenAPI document as JSON text.
pub fn openapi() -> &'static str {
    &DOCUMENT
}

/// Returns the OpenAPI document of a gateway that a proxy serves under the path `prefix`.
pub(crate) fn openapi_under(prefix: &str) -> String {
    openapi().replacen(r#""url": "/""#, &format!(r#""url": {}"#, Value::from(prefix)), 1)
}

/// Separate schema generators for requests and responses, which differ in their optional fields.
struct Schemas {
    requests: SchemaGenerator,
    responses: SchemaGenerator,
}

fn document() -> Value {
    let settings = SchemaSettings::draft2020_12().with(|settings| {
        settings.definitions_path = "/components/schemas".into();
        settings.meta_schema = None;
    });
    let mut responses = settings.clone().for_serialize().into_generator();
    let error = responses.subschema_for::<ErrorBody>().to_value();
    // It is part of a binary response, so no operation refers to it.
    responses.subschema_for::<BatchRecord>();
    let mut requests = settings.for_deserialize().into_generator();
    requests.subschema_for::<BatchWriteRecord>();
    let mut schemas = Schemas { requests, responses };
    let mut paths = Map::new();
    for operation in TABLE.routes.iter().flat_map(|route| &route.operations) {
        let path = operation.path.replace('*', "");
        let path_item = paths.entry(path).or_insert_with(|| Value::Object(Map::new()));
        if let Value::Object(path_item) = path_item {
            let method = operation.method.as_str().to_ascii_lowercase();
            path_item.insert(method, operation_json(operation, &mut schemas));
        }
    }
    let mut definitions = schemas.requests.take_definitions(true);
    definitions.extend(schemas.responses.take_definitions(true));
    let mut document = json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Haystore",
            "version": env!("CARGO_PKG_VERSION"),
            "description": DESCRIPTION,
            "license": { "name": "Apache-2.0", "identifier": "Apache-2.0" },
        },
        "servers": [{ "url": "/" }],
        "security": [{ "token": [] }],
        "paths": paths,
        "components": {
            "schemas": definitions,
            "securitySchemes": { "token": { "type": "http", "scheme": "bearer" } },
            "responses": {
                "Error": {
                    "description": "The request was rejected or failed. `code` is stable; `message` is not.",
                    "content": { "application/json": { "schema": error } },
                },
            },
        },
    });
    simplify_schemas(&mut document);
    constrain_fields(&mut document);
    document
}

/// Rewrites schemas into forms from which generators make usable clients.
fn simplify_schemas(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            if let Some(merged) =
                fields.get("oneOf").and_then(Value::as_array).and_then(|one_of| string_enum(one_of))
            {
                fields.remove("oneOf");
                fields.extend(merged);
            }
            // For an `anyOf`, a generated client requires a wrapper object and refuses the plain string.
            if let Some([text, object]) = fields.get("anyOf").and_then(Value::as_array).map(Vec::as_slice)
                && *text == json!({ "type": "string" })
                && object.get("$ref").is_some()
            {
                let branches =
                    [("if", json!({ "type": "object" })), ("then", object.clone()), ("else", text.clone())];
                fields.remove("anyOf");
                fields.extend(branches.map(|(keyword, schema)| (keyword.to_owned(), schema)));
            }
            // Generators ignore `prefixItems`.
            if let Some([first, rest @ ..]) =
                fields.get("prefixItems").and_then(Value::as_array).map(Vec::as_slice)
                && rest.iter().all(|item| item == first)
            {
                let items = first.clone();
                fields.insert("items".into(), items);
            }
            // Generators take an integer of unknown format for a signed one of 32 bits.
            if let Some(Value::String(format)) = fields.get_mut("format")
                && format.starts_with("uint")
            {
                "int64".clone_into(format);
            }
            // Parameters take IDs as strings, so a client could not pass a UUID object back.
            if fields.get("format").is_some_and(|format| format == "uuid") {
                fields.remove("format");
            }
            // openapi-typescript makes a field with a `default` required, also in a request.
            if let Some(Value::Object(properties)) = fields.get_mut("properties") {
                for property in properties.values_mut().filter_map(Value::as_object_mut) {
                    if let Some(default) = property.remove("default") {
                        property.insert("x-haystore-default".into(), default);
                    }
                }
            }
            fields.values_mut().for_each(simplify_schemas);
        }
        Value::Array(items) => items.iter_mut().for_each(simplify_schemas),
        _ => {}
    }
}

/// Merges individually documented constants into one string `enum`.
fn string_enum(alternatives: &[Value]) -> Option<Map<String, Value>> {
    let mut values = Vec::new();
    for alternative in alternatives {
        match (alternative.get("const"), alternative.get("enum")) {
            (Some(value), _) => values.push(value.clone()),
            (None, Some(Value::Array(more))) => values.extend(more.iter().cloned()),
            _ => return None,
        }
    }
    Some(Map::from_iter([("type".to_owned(), "string".into()), ("enum".to_owned(), values.into())]))
}

fn operation_json(operation: &Operation, schemas: &mut Schemas) -> Value {
    let path_parameters = path_parameter_names(operation.path).map(|name| {
        let schema = parameter_schema(operation.id, "path", name);
        json!({ "name": name, "in": "path", "required": true, "description": path_parameter_description(name), "schema": schema })
    });
    let query = operation.query.iter().map(|parameter| parameter_json(operation, parameter, "query"));
    let headers = operation.headers.iter().map(|parameter| parameter_json(operation, parameter, "header"));
    let parameters: Vec<Value> = path_parameters.chain(query).chain(headers).collect();
    let mut value = json!({
        "operationId": operation.id,
        "tags": [operation.tag],
        "summary": operation.summary,
        "x-haystore-access": operation.access.name(),
        "parameters": parameters,
        "responses": responses(operation, schemas),
    });
    if let Value::Object(fields) = &mut value {
        let is_public =
            matches!(operation.handler, Handler::Public(_)) && operation.access == AccessLevel::Public;
        if is_public || operation.access == AccessLevel::Presigned {
            fields.insert("security".into(), json!([]));
        }
        if !operation.narrow_access.is_empty() {
            fields.insert("x-haystore-narrow-access".into(), json!(operation.narrow_access));
        }
        if let Some(content) = content(operation.body_type, &mut schemas.requests) {
            // An overridden HEAD or DELETE has no body.
            let is_required = operation.id != hay_api::TUS_OVERRIDE.definition.id;
            fields.insert("requestBody".into(), json!({ "required": is_required, "content": content }));
        }
    }
    value
}

/// Returns the parameter names in a path template.
pub(crate) fn path_parameter_names(path: &str) -> impl Iterator<Item = &str> {
    let path_parameters = path.split('{').skip(1).filter_map(|rest| rest.split('}').next());
    path_parameters.map(|name| name.trim_start_matches('*'))
}

fn path_parameter_description(name: &str) -> &'static str {
    match name {
        "path" => {
            "A percent-encoded path; `%2F` is a slash. The prefix `tenant:NAME/` selects another \
            tenant's tree."
        }
        "name" | "tenant" => "A percent-encoded name, or an ID.",
        "bucket" => "The bucket's name. An administrator names another tenant's bucket as `TENANT:BUCKET`.",
        "setting" => "`versioning`, `policy`, `lifecycle`, `object-lock`, `notification` or `cors`.",
        "number" => "The chunk's number, starting at 0.",
        "file" => "The file's path, such as `main.js`.",
        _ => "The resource's ID.",
    }
}

fn parameter_json(operation: &Operation, parameter: &Parameter, location: &str) -> Value {
    let schema = match parameter.value_type {
        ParameterType::Text | ParameterType::Position(_) => {
            parameter_schema(operation.id, location, parameter.name)
        }
        ParameterType::Flag => json!({ "type": "boolean", "default": false }),
        ParameterType::UnixMs => json!({ "type": "integer", "format": "int64", "minimum": 0 }),
        ParameterType::Number(min, usize::MAX) => {
            json!({ "type": "integer", "format": "int64", "minimum": min })
        }
        ParameterType::Number(min, max) | ParameterType::Seconds(min, max) => {
            json!({ "type": "integer", "format": "int64", "minimum": min, "maximum": max })
        }
    };
    json!({
        "name": parameter.name,
        "in": location,
        "required": parameter.is_required,
        "description": parameter.description,
        "schema": schema,
    })
}

fn content(body_type: BodyType, generator: &mut SchemaGenerator) -> Option<Value> {
    match body_type {
        BodyType::Empty => None,
        BodyType::Json(generate) => Some(json!({ "application/json": { "schema": generate(generator) } })),
        // OpenAPI 3.1 needs no schema here, but without one a generated client drops the body.
        BodyType::Bytes(media) if media.starts_with("text/") => {
            Some(json!({ media: { "schema": { "type": "string" } } }))
        }
        BodyType::Bytes(media) => {
            Some(json!({ media: { "schema": { "type": "string", "format": "binary" } } }))
        }
    }
}

fn responses(operation: &Operation, schemas: &mut Schemas) -> Value {
    let mut responses = Map::new();
    for (status, body_type) in
        [(operation.status, operation.reply_type)].iter().chain(operation.other_responses)
    {
        let reason = StatusCode::from_u16(*status).ok().and_then(|status| status.canonical_reason());
        let response = json!({ "description": reason.unwrap_or("Done") });
        let response = responses.entry(status.to_string()).or_insert(response);
        if let (Value::Object(fields), Some(content)) =
            (response, content(*body_type, &mut schemas.responses))
        {
            // One status may have several media types.
            merge(fields.entry("content").or_insert(json!({})), &content);
        }
    }
    for code in codes(operation) {
        let status = code.http_status().to_string();
        match responses.get_mut(&status).and_then(|response| response.get_mut("description")) {
            Some(Value::String(list)) => *list = format!("{list}, `{code}`"),
            _ => {
                let response =
                    json!({ "$ref": "#/components/responses/Error", "description": format!("`{code}`") });
                responses.insert(status, response);
            }
        }
    }
    responses.insert("default".into(), json!({ "$ref": "#/components/responses/Error" }));
    Value::Object(responses)
}

/// Returns the error codes implied by the operation's access level, plus those it declares. Errors common to
/// all operations are omitted.
fn codes(operation: &Operation) -> Vec<ErrorCode> {
    let implied: &[ErrorCode] = match operation.access {
        AccessLevel::Public => &[],
        AccessLevel::Authenticated => &[ErrorCode::Unauthenticated],
        AccessLevel::Viewer => &[ErrorCode::Unauthenticated, ErrorCode::NotFound],
        AccessLevel::Editor | AccessLevel::Owner => {
            &[ErrorCode::Unauthenticated, ErrorCode::Forbidden, ErrorCode::NotFound]
        }
        AccessLevel::Presigned
        | AccessLevel::Tenant
        | AccessLevel::TenantWriter
        | AccessLevel::Manager
        | AccessLevel::KeyManager
        | AccessLevel::Provisioner
        | AccessLevel::Administrator => &[ErrorCode::Unauthenticated, ErrorCode::Forbidden],
    };
    let mut codes = implied.to_vec();
    codes.extend(operation.errors.iter().filter(|code| !implied.contains(code)));
    codes
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::path::Path;

    use super::*;

    /// Collects the string values of the field `name` at any depth.
    fn collect_field<'v>(value: &'v Value, name: &str, found: &mut Vec<&'v str>) {
        match value {
            Value::Object(fields) => {
                found.extend(fields.get(name).and_then(Value::as_str));
                fields.values().for_each(|value| collect_field(value, name, found));
            }
            Value::Array(items) => items.iter().for_each(|value| collect_field(value, name, found)),
            _ => {}
        }
    }

    fn texts(value: &Value) -> Vec<&str> {
        value.as_array().unwrap().iter().map(|text| text.as_str().unwrap()).collect()
    }

    #[test]
    fn committed_document_is_current() {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/openapi.json");
        let text = std::fs::read_to_string(path).unwrap_or_default();
        let committed: Value = serde_json::from_str(&text).unwrap_or_default();
        assert!(
            committed == document(),
            "docs/openapi.json is out of date: run `hay openapi > docs/openapi.json`"
        );
    }

    #[test]
    fn document_is_valid_openapi() {
        let document = document();
        let (mut refs, mut ids) = (Vec::new(), Vec::new());
        collect_field(&document, "$ref", &mut refs);
        for target in refs {
            let resolved = document.pointer(target.strip_prefix('#').unwrap());
            assert!(resolved.is_some(), "{target} does not exist");
        }
        for (path, path_item) in document["paths"].as_object().unwrap() {
            for (method, operation) in path_item.as_object().unwrap() {
                let label = format!("{method} {path}");
                ids.push(operation["operationId"].as_str().unwrap());
                let parameters = operation["parameters"].as_array().unwrap();
                let mut seen = BTreeSet::new();
                for parameter in parameters {
                    let key = (parameter["in"].as_str().unwrap(), parameter["name"].as_str().unwrap());
                    assert!(seen.insert(key), "{label}: {key:?} is declared twice");
                }
                let declared: BTreeSet<&str> =
                    seen.iter().filter(|(location, _)| *location == "path").map(|(_, name)| *name).collect();
                assert_eq!(declared, path_parameter_names(path).collect(), "{label}");
                let responses = operation["responses"].as_object().unwrap();
                assert!(
                    responses.keys().any(|status| status.starts_with('2')),
                    "{label}: no success response"
                );
            }
        }
        let unique: BTreeSet<&str> = ids.iter().copied().collect();
        assert_eq!(unique.len(), ids.len(), "duplicate operation IDs");
    }

    /// Two types with the same name would get numeric suffixes, which mean nothing to a reader.
    #[test]
    fn schema_names_are_unique() {
        let document = document();
        for (name, schema) in document["components"]["schemas"].as_object().unwrap() {
            let is_duplicate = name.ends_with(|c: char| c.is_ascii_digit());
            assert!(!is_duplicate, "{name}: two types have this name");
            let all: BTreeSet<&String> =
                schema["properties"].as_object().map(|fields| fields.keys().collect()).unwrap_or_default();
            let required = schema.get("required").map(texts).unwrap_or_default();
            assert!(required.iter().all(|name| all.contains(&name.to_string())), "{name}");
        }
    }
}
