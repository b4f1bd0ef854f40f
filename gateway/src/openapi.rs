//! Generates the OpenAPI document from the route table and the handlers' request and response types.

mod constraints;

use std::collections::BTreeMap;
use std::sync::LazyLock;

use hay_common::error::ErrorCode;
use http::StatusCode;
use schemars::SchemaGenerator;
use schemars::generate::SchemaSettings;
use serde_json::{Map, Value, json};

use self::constraints::{constrain_fields, merge, text_parameter};
use crate::reply::refusal::ErrorBody;
use crate::routes::TABLE;
use crate::routes::table::{Content, Operation, Parameter, Run, Takes, Who};

/// Suffix that distinguishes response types from the domain types they are built from.
const SUFFIX: &str = "Json";
const SCHEMAS: &str = "#/components/schemas/";

const ABOUT: &str = "A distributed, content-addressed, multi-tenant file store. See docs/http-api.md for \
    examples and docs/users.md for access control. Every GET route also supports HEAD. The \
    `x-haystore-access` field states who may call each operation. The server measures lengths in UTF-8 \
    bytes.";

static DOCUMENT: LazyLock<String> = LazyLock::new(|| {
    let mut text = format!("{:#}", document());
    text.push('\n');
    text
});

/// Returns the OpenAPI document as JSON text.
pub fn openapi() -> &'static str {
    &DOCUMENT
}

/// Separate schema generators for requests and responses, which differ in their optional fields.
struct Schemas {
    read: SchemaGenerator,
    answered: SchemaGenerator,
}

fn document() -> Value {
    let settings = SchemaSettings::draft2020_12().with(|settings| {
        settings.definitions_path = "/components/schemas".into();
        settings.meta_schema = None;
    });
    let mut answered = settings.clone().for_serialize().into_generator();
    let error = answered.subschema_for::<ErrorBody<'static>>().to_value();
    let read = settings.for_deserialize().into_generator();
    let mut schemas = Schemas { read, answered };
    let mut paths = Map::new();
    for operation in TABLE.places.iter().flat_map(|place| &place.operations) {
        let path = operation.path.replace('*', "");
        let place = paths.entry(path).or_insert_with(|| Value::Object(Map::new()));
        if let Value::Object(place) = place {
            let method = operation.method.as_str().to_ascii_lowercase();
            place.insert(method, described(operation, &mut schemas));
        }
    }
    let mut all = schemas.read.take_definitions(true);
    all.extend(schemas.answered.take_definitions(true));
    // A type keeps its suffix if another type already has the short name.
    let short = all.keys().filter_map(|name| Some((name.clone(), name.strip_suffix(SUFFIX)?.to_owned())));
    let short: Shorter = short.filter(|(_, short)| !all.contains_key(short)).collect();
    let mut document = json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Haystore",
            "version": env!("CARGO_PKG_VERSION"),
            "description": ABOUT,
            "license": { "name": "Apache-2.0", "identifier": "Apache-2.0" },
        },
        "servers": [{ "url": "/" }],
        "security": [{ "token": [] }],
        "paths": paths,
        "components": {
            "schemas": all,
            "securitySchemes": { "token": { "type": "http", "scheme": "bearer" } },
            "responses": {
                "Error": {
                    "description": "The request was rejected or failed. `code` is stable; `message` is not.",
                    "content": { "application/json": { "schema": error } },
                },
            },
        },
    });
    tidy(&mut document, &short);
    constrain_fields(&mut document);
    document
}

/// Maps Rust type names to schema names.
type Shorter = BTreeMap<String, String>;

/// Shortens schema names and replaces each `oneOf` of constants with the `enum` that client generators
/// expect.
fn tidy(value: &mut Value, short: &Shorter) {
    match value {
        Value::Object(fields) => {
            if let Some(choice) = fields.get("oneOf").and_then(Value::as_array).and_then(|of| choice(of)) {
                fields.remove("oneOf");
                fields.extend(choice);
            }
            if let Some(Value::String(target)) = fields.get_mut("$ref")
                && let Some(name) = target.strip_prefix(SCHEMAS).and_then(|name| short.get(name))
            {
                *target = format!("{SCHEMAS}{name}");
            }
            if let Some(Value::Object(schemas)) = fields.get_mut("schemas") {
                let schema = |(name, schema)| (short.get(&name).cloned().unwrap_or(name), schema);
                *schemas = std::mem::take(schemas).into_iter().map(schema).collect();
            }
            fields.values_mut().for_each(|value| tidy(value, short));
        }
        Value::Array(items) => items.iter_mut().for_each(|value| tidy(value, short)),
        _ => {}
    }
}

/// Merges individually documented constants into one string `enum`.
fn choice(of: &[Value]) -> Option<Map<String, Value>> {
    let mut names = Vec::new();
    for one in of {
        match (one.get("const"), one.get("enum")) {
            (Some(name), _) => names.push(name.clone()),
            (None, Some(Value::Array(more))) => names.extend(more.iter().cloned()),
            _ => return None,
        }
    }
    Some(Map::from_iter([("type".to_owned(), "string".into()), ("enum".to_owned(), names.into())]))
}

fn described(operation: &Operation, schemas: &mut Schemas) -> Value {
    let named = names(operation.path).map(|name| {
        let schema = text_parameter(operation.id, "path", name);
        json!({ "name": name, "in": "path", "required": true, "description": about_name(name), "schema": schema })
    });
    let query = operation.query.iter().map(|parameter| parameter_json(operation, parameter, "query"));
    let headers = operation.headers.iter().map(|parameter| parameter_json(operation, parameter, "header"));
    let parameters: Vec<Value> = named.chain(query).chain(headers).collect();
    let mut value = json!({
        "operationId": operation.id,
        "tags": [operation.subject],
        "summary": operation.about,
        "x-haystore-access": operation.who.name(),
        "parameters": parameters,
        "responses": responses(operation, schemas),
    });
    if let Value::Object(fields) = &mut value {
        if matches!(operation.run, Some(Run::Open(_))) && operation.who == Who::Open {
            fields.insert("security".into(), json!([]));
        }
        if let Some(content) = content(operation.takes, &mut schemas.read) {
            fields.insert("requestBody".into(), json!({ "required": true, "content": content }));
        }
    }
    value
}

/// Returns the parameter names in a path template.
pub(crate) fn names(path: &str) -> impl Iterator<Item = &str> {
    let named = path.split('{').skip(1).filter_map(|rest| rest.split('}').next());
    named.map(|name| name.trim_start_matches('*'))
}

fn about_name(name: &str) -> &'static str {
    match name {
        "path" => {
            "A percent-encoded path; `%2F` is a slash. The prefix `tenant:NAME/` selects another \
            tenant's tree."
        }
        "name" | "tenant" => "A percent-encoded name, or an ID.",
        _ => "The resource's ID.",
    }
}

fn parameter_json(operation: &Operation, parameter: &Parameter, place: &str) -> Value {
    let schema = match parameter.takes {
        Takes::Text => text_parameter(operation.id, place, parameter.name),
        Takes::Flag => json!({ "type": "boolean", "default": false }),
        Takes::Number(least, usize::MAX) => json!({ "type": "integer", "format": "int64", "minimum": least }),
        Takes::Number(least, most) => {
            json!({ "type": "integer", "format": "int64", "minimum": least, "maximum": most })
        }
    };
    json!({
        "name": parameter.name,
        "in": place,
        "required": parameter.is_required,
        "description": parameter.about,
        "schema": schema,
    })
}

fn content(of: Content, generator: &mut SchemaGenerator) -> Option<Value> {
    match of {
        Content::Nothing => None,
        Content::Json(draw) => Some(json!({ "application/json": { "schema": draw(generator) } })),
        // In OpenAPI 3.1, binary content has no schema.
        Content::Bytes(media) => Some(json!({ media: {} })),
    }
}

fn responses(operation: &Operation, schemas: &mut Schemas) -> Value {
    let mut responses = Map::new();
    for (status, of) in &operation.gives {
        let reason = StatusCode::from_u16(*status).ok().and_then(|status| status.canonical_reason());
        let response = json!({ "description": reason.unwrap_or("Done") });
        let response = responses.entry(status.to_string()).or_insert(response);
        if let (Value::Object(fields), Some(content)) = (response, content(*of, &mut schemas.answered)) {
            // One status may have several media types.
            merge(fields.entry("content").or_insert(json!({})), &content);
        }
    }
    for code in codes(operation) {
        let status = code.http_status().to_string();
        match responses.get_mut(&status).and_then(|response| response.get_mut("description")) {
            Some(Value::String(told)) => *told = format!("{told}, `{code}`"),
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
    let by_who: &[ErrorCode] = match operation.who {
        Who::Open => &[],
        Who::Anybody => &[ErrorCode::Unauthenticated],
        Who::Viewer => &[ErrorCode::Unauthenticated, ErrorCode::NotFound],
        Who::Editor | Who::Owner => &[ErrorCode::Unauthenticated, ErrorCode::Forbidden, ErrorCode::NotFound],
        Who::Tenant | Who::TenantWriter | Who::Manager | Who::Administrator => {
            &[ErrorCode::Unauthenticated, ErrorCode::Forbidden]
        }
    };
    let mut codes = by_who.to_vec();
    codes.extend(operation.codes.iter().filter(|code| !by_who.contains(code)));
    codes
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::path::Path;

    use super::*;

    /// Collects the string values of the field `name` at any depth.
    fn all<'v>(value: &'v Value, name: &str, found: &mut Vec<&'v str>) {
        match value {
            Value::Object(fields) => {
                found.extend(fields.get(name).and_then(Value::as_str));
                fields.values().for_each(|value| all(value, name, found));
            }
            Value::Array(items) => items.iter().for_each(|value| all(value, name, found)),
            _ => {}
        }
    }

    fn texts(value: &Value) -> Vec<&str> {
        value.as_array().unwrap().iter().map(|text| text.as_str().unwrap()).collect()
    }

    #[test]
    fn the_document_in_the_tree_says_what_the_gateway_does() {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/openapi.json");
        let text = std::fs::read_to_string(path).unwrap_or_default();
        let told: Value = serde_json::from_str(&text).unwrap_or_default();
        assert!(
            told == document(),
            "docs/openapi.json is out of date: `hay openapi > docs/openapi.json` writes it anew"
        );
    }

    #[test]
    fn the_document_keeps_the_rules_of_openapi() {
        let document = document();
        let (mut refs, mut ids) = (Vec::new(), Vec::new());
        all(&document, "$ref", &mut refs);
        for target in refs {
            let there = document.pointer(target.strip_prefix('#').unwrap());
            assert!(there.is_some(), "{target} is not there");
        }
        for (path, place) in document["paths"].as_object().unwrap() {
            for (method, operation) in place.as_object().unwrap() {
                let of = format!("{method} {path}");
                ids.push(operation["operationId"].as_str().unwrap());
                let parameters = operation["parameters"].as_array().unwrap();
                let mut seen = BTreeSet::new();
                for parameter in parameters {
                    let place = (parameter["in"].as_str().unwrap(), parameter["name"].as_str().unwrap());
                    assert!(seen.insert(place), "{of}: {place:?} stands twice");
                }
                let declared: BTreeSet<&str> =
                    seen.iter().filter(|(place, _)| *place == "path").map(|(_, name)| *name).collect();
                assert_eq!(declared, names(path).collect(), "{of}");
                let responses = operation["responses"].as_object().unwrap();
                assert!(responses.keys().any(|status| status.starts_with('2')), "{of}: it never answers");
            }
        }
        let unique: BTreeSet<&str> = ids.iter().copied().collect();
        assert_eq!(unique.len(), ids.len(), "names of operations stand twice");
    }

    /// Two types with the same name would get numeric suffixes, which mean nothing to a reader.
    #[test]
    fn every_type_has_a_name_of_its_own() {
        let document = document();
        for (name, schema) in document["components"]["schemas"].as_object().unwrap() {
            let is_taken = name.ends_with(SUFFIX) || name.ends_with(|c: char| c.is_ascii_digit());
            assert!(!is_taken, "{name}: the name is another type's");
            let all: BTreeSet<&String> =
                schema["properties"].as_object().map(|fields| fields.keys().collect()).unwrap_or_default();
            let needed = schema.get("required").map(texts).unwrap_or_default();
            assert!(needed.iter().all(|name| all.contains(&name.to_string())), "{name}");
        }
    }
}
