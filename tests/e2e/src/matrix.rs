//! The authorization matrix. Calls every operation in the server's OpenAPI document as every kind of caller,
//! and checks the result against the rules below for the operation's access level.

mod grpc;

use std::collections::BTreeMap;

use reqwest::Method;
use serde_json::{Value, json};

use crate::harness::{Answer, Api, shared_server};

/// The expected class of response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Told {
    /// The token is missing or unknown: 401.
    Unknown,
    /// The caller lacks permission: 403.
    Forbidden,
    /// The object is hidden, as if it did not exist: 404.
    Nothing,
    /// The caller is authorized, though the operation may fail for other reasons.
    Done,
}
use Told::{Done, Forbidden as No, Nothing as Hid, Unknown as Who};

/// The kinds of caller. Those from `user` to `manager` belong to one tenant, which grants `viewer`, `editor`
/// and `owner` those permissions on its `/common`.
const CALLERS: [&str; 14] = [
    "nobody",
    "unknown",
    "suspended",
    "stranger",
    "importer",
    "member",
    "user",
    "viewer",
    "editor",
    "owner",
    "reader",
    "tenant",
    "manager",
    "admin",
];

/// The expected response for each access level and caller.
#[rustfmt::skip]
const RULES: [(&str, [Told; 14]); 9] = [
    // Columns: nobody, unknown, suspended, stranger, importer, member, user, viewer, editor, owner, reader,
    // tenant, manager, admin.
    ("open",          [Done, Done, Done, Done, Done, Done, Done, Done, Done, Done, Done, Done, Done, Done]),
    ("anybody",       [Who,  Who,  No,   Done, Done, Done, Done, Done, Done, Done, Done, Done, Done, Done]),
    // Access to an entry in a tree.
    ("viewer",        [Who,  Who,  No,   Hid,  Hid,  Hid,  Hid,  Done, Done, Done, Done, Done, Done, Done]),
    ("editor",        [Who,  Who,  No,   Hid,  Hid,  Hid,  Hid,  No,   Done, Done, No,   Done, Done, Done]),
    ("owner",         [Who,  Who,  No,   Hid,  Hid,  Hid,  Hid,  No,   No,   Done, No,   Done, Done, Done]),
    // Access to the caller's own tenant.
    ("tenant",        [Who,  Who,  No,   Done, Done, Done, No,   No,   No,   No,   Done, Done, Done, Done]),
    ("tenant-writer", [Who,  Who,  No,   Done, Done, Done, No,   No,   No,   No,   No,   Done, Done, Done]),
    ("manager",       [Who,  Who,  No,   No,   No,   No,   No,   No,   No,   No,   No,   No,   Done, Done]),
    ("administrator", [Who,  Who,  No,   No,   No,   No,   No,   No,   No,   No,   No,   No,   No,   Done]),
];

/// Sample values for parameters and fields, keyed by `operation.name` or else by name. `CALLER` is replaced
/// by the caller's name. Except in the shared tree, they name nonexistent objects so that the calls do no
/// harm.
const SAMPLES: &[(&str, &str)] = &[
    ("writeFile.path", "tenant:matrix-a/common/new-CALLER"),
    ("removeFile.path", "tenant:matrix-a/common/gone-CALLER"),
    ("listDirectory.path", "tenant:matrix-a/common"),
    ("archiveDirectory.path", "tenant:matrix-a/common"),
    ("changeFile.path", "tenant:matrix-a/common/log-CALLER"),
    ("changeFile.append", "true"),
    ("createShare.path", "nothing/here"),
    ("createTenant.name", "matrix-made"),
    ("createKey.user", "matrix-none"),
    ("createNamespace.path", "/shared/matrix-CALLER"),
    ("createVolumes.class", "none"),
    ("path", "tenant:matrix-a/common/file"),
    ("from", "tenant:matrix-a/common/from-CALLER"),
    ("to", "tenant:matrix-a/common/to-CALLER"),
    ("source", "tenant:matrix-b/open"),
    ("target", "tenant:matrix-a/common/link-CALLER"),
    ("target_path", "imports/CALLER"),
    ("grantPermission.to", "tenant:matrix-b"),
    ("revokePermission.to", "tenant:matrix-b"),
    ("permission", "viewer"),
    ("name", "matrix-none"),
    ("tenant", "matrix-none"),
    ("id", "00000000-0000-4000-8000-000000000000"),
    ("member", "user:matrix-none"),
    ("master", "127.0.0.1:1"),
    ("filer", "127.0.0.1:1"),
    ("server", "127.0.0.1:1"),
    ("share_ref", "hays_00"),
    ("volume", "4000000000"),
    ("moveVolume.to", "warm"),
    ("job", "4000000000"),
    ("hash", "0000000000000000000000000000000000000000000000000000000000000000"),
    ("listPermissions.path", "tenant:matrix-a/common/file"),
    ("number", "0"),
    ("Upload-Complete", "?0"),
    ("Upload-Offset", "0"),
    ("Upload-Length", "5"),
    // The path is `tenant:matrix-a/common/tus`.
    ("Upload-Metadata", "path dGVuYW50Om1hdHJpeC1hL2NvbW1vbi90dXM="),
    ("Tus-Resumable", "1.0.0"),
    ("X-HTTP-Method-Override", "HEAD"),
    ("issuer", "https://issuer.example"),
    ("subject", "nobody"),
];

/// Operations that are expected to fail for authorized callers, with their status. Creating volumes would be
/// expensive, and this server has no master key.
const HARMLESS: &[(&str, u16)] = &[("createVolumes", 400), ("rotateMasterKey", 503)];

/// Whether `SAMPLES` has an operation-specific value for an optional parameter.
fn is_said(operation: &str, name: &str) -> bool {
    SAMPLES.iter().any(|(of, _)| of.split_once('.') == Some((operation, name)))
}

fn sample(operation: &str, name: &str, caller: &str) -> String {
    let own = format!("{operation}.{name}");
    let found =
        SAMPLES.iter().find(|(of, _)| *of == own).or_else(|| SAMPLES.iter().find(|(of, _)| *of == name));
    let (_, value) = found.unwrap_or_else(|| panic!("say in SAMPLES what stands in {own}"));
    value.replace("CALLER", caller)
}

/// The server's OpenAPI document.
struct Document(Value);

impl Document {
    fn resolved<'d>(&'d self, schema: &'d Value) -> &'d Value {
        match schema["$ref"].as_str() {
            Some(target) => self.resolved(self.0.pointer(&target[1..]).expect("a reference leads somewhere")),
            None => schema,
        }
    }

    /// Builds a minimal value that satisfies a schema.
    fn smallest(&self, schema: &Value, name: &str, (operation, caller): (&str, &str)) -> Value {
        let schema = self.resolved(schema);
        // Use the last alternative, which is the most detailed.
        let is_some = |one: &&Value| one["type"] != "null";
        if let Some(one) = schema["anyOf"].as_array().and_then(|all| all.iter().rfind(is_some)) {
            return self.smallest(one, name, (operation, caller));
        }
        if let Some(first) = schema["enum"].get(0) {
            return first.clone();
        }
        // A nullable type lists its real type first.
        match schema["type"].as_str().or_else(|| schema["type"].get(0)?.as_str()) {
            Some("string") => sample(operation, name, caller).into(),
            Some("boolean") => false.into(),
            Some("integer") => 1.into(),
            Some("array") => {
                let least = schema["minItems"].as_u64().unwrap_or_default();
                (0..least).map(|_| self.smallest(&schema["items"], name, (operation, caller))).collect()
            }
            _ => {
                let known = schema["properties"].as_object().into_iter().flat_map(|fields| fields.keys());
                let is_needed = |name: &&str| {
                    let required = schema["required"].as_array();
                    required.is_some_and(|all| all.iter().any(|one| one == name)) || is_said(operation, name)
                };
                let needed = known.map(String::as_str).filter(is_needed);
                let field = |name: &str| {
                    let value = self.smallest(&schema["properties"][name], name, (operation, caller));
                    (name.to_owned(), value)
                };
                Value::Object(needed.map(field).collect())
            }
        }
    }

    /// Lists the fields of `value` that its schema does not declare, and the required ones that are missing.
    fn misfits(&self, schema: &Value, value: &Value, at: &str) -> Vec<String> {
        let schema = self.resolved(schema);
        if let Some(one) = schema["anyOf"].as_array().filter(|_| !value.is_null()) {
            return one
                .iter()
                .map(|one| self.misfits(one, value, at))
                .min_by_key(Vec::len)
                .unwrap_or_default();
        }
        match (value, schema["properties"].as_object()) {
            (Value::Array(items), _) => {
                items.iter().flat_map(|item| self.misfits(&schema["items"], item, at)).collect()
            }
            (Value::Object(fields), Some(known)) => {
                let strange = fields.keys().filter(|name| !known.contains_key(*name));
                let needed = schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str);
                let missing = needed.filter(|name| !fields.contains_key(*name));
                let mut found: Vec<String> = strange.map(|name| format!("{at}.{name} is not told")).collect();
                found.extend(missing.map(|name| format!("{at}.{name} is missing")));
                for (name, schema) in known {
                    let of =
                        fields.get(name).map(|value| self.misfits(schema, value, &format!("{at}.{name}")));
                    found.extend(of.into_iter().flatten());
                }
                found
            }
            (Value::Object(_), None) if schema["type"] != "object" => vec![format!("{at} is no object")],
            _ => Vec::new(),
        }
    }
}

/// An operation in the OpenAPI document.
struct Call<'d> {
    method: Method,
    path: &'d str,
    id: &'d str,
    access: &'d str,
    operation: &'d Value,
}

fn calls(document: &Value) -> Vec<Call<'_>> {
    let mut calls = Vec::new();
    for (path, place) in document["paths"].as_object().expect("paths") {
        for (method, operation) in place.as_object().expect("operations") {
            calls.push(Call {
                method: method.to_uppercase().parse().unwrap(),
                path,
                id: operation["operationId"].as_str().expect("a name"),
                access: operation["x-haystore-access"].as_str().expect("who may"),
                operation,
            });
        }
    }
    // Run deletions after the operations that create their targets.
    calls.sort_by_key(|call| call.method == Method::DELETE);
    calls
}

async fn send(document: &Document, call: &Call<'_>, (caller, api): (&str, &Api)) -> Answer {
    let (mut path, mut query, mut headers) = (call.path.to_owned(), Vec::new(), Vec::new());
    for parameter in call.operation["parameters"].as_array().into_iter().flatten() {
        let name = parameter["name"].as_str().expect("a name");
        match parameter["in"].as_str() {
            Some("path") => path = path.replace(&format!("{{{name}}}"), &sample(call.id, name, caller)),
            // Use a dry run where the operation supports it.
            Some("query") if name == "dry_run" => query.push("dry_run=true".to_owned()),
            Some("query") if parameter["required"] == true || is_said(call.id, name) => {
                query.push(format!("{name}={}", sample(call.id, name, caller)));
            }
            Some("header") if parameter["required"] == true || name == "Upload-Length" => {
                headers.push((name, sample(call.id, name, caller)));
            }
            _ => {}
        }
    }
    let content = &call.operation["requestBody"]["content"];
    let body = match content.get("application/json") {
        Some(json) => document.smallest(&json["schema"], "", (call.id, caller)).to_string(),
        None if content.is_object() => "bytes".to_owned(),
        None => String::new(),
    };
    let path = if query.is_empty() { path } else { format!("{path}?{}", query.join("&")) };
    let headers: Vec<_> = headers.iter().map(|(name, value)| (*name, value.as_str())).collect();
    api.send(call.method.clone(), &path, &headers, body).await
}

/// The response that the rules require for this caller.
fn told(call: &Call<'_>, caller: usize) -> Told {
    let rule = RULES.iter().find(|(access, _)| *access == call.access);
    let (_, row) = rule.unwrap_or_else(|| panic!("{}: no rule says who {:?} is", call.id, call.access));
    // A tenant's read-only key can list permissions but not grant them.
    let only_looks = call.access == "owner" && call.method == Method::GET && CALLERS[caller] == "reader";
    if only_looks { Done } else { row[caller] }
}

/// Whether the response matches the expected class.
fn is(answer: &Answer, told: Told, call: &Call<'_>) -> bool {
    // Targets in the tree exist, so authorized calls on them must succeed.
    let is_in_tree = ["viewer", "editor", "owner"].contains(&call.access);
    // Only the caller that started an upload can access it.
    let is_upload = is_in_tree && call.path.contains("{id}");
    match told {
        Who => answer.status == 401,
        _ if is_upload => [403, 404].contains(&answer.status),
        No => answer.status == 403,
        Hid => answer.status == 404,
        Done if is_in_tree => answer.is_success(),
        Done if HARMLESS.iter().any(|(id, status)| (*id, *status) == (call.id, answer.status)) => true,
        Done => answer.is_success() || [404, 409, 410, 412].contains(&answer.status),
    }
}

async fn post(api: &Api, path: &str, body: Value) -> Value {
    api.send(Method::POST, &format!("/api/nfs/{path}"), &[], body.to_string()).await.ok().json()
}

/// Creates a client for each of [`CALLERS`], with the tenants, grants and files that it needs.
async fn everybody(admin: &Api) -> BTreeMap<&'static str, Api> {
    let key = async |tenant: &str, name: &str, more: Value| {
        let mut wanted = json!({ "tenant": tenant, "name": name, "access": "write" });
        wanted.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        let made = post(admin, "keys", wanted).await;
        admin.with_token(Some(made["token"].as_str().expect("a token")))
    };
    let mut all = BTreeMap::from([
        ("nobody", admin.with_token(None)),
        ("unknown", admin.with_token(Some("hay_unknown"))),
        ("admin", admin.clone()),
    ]);
    for (caller, tenant) in
        [("tenant", "a"), ("stranger", "b"), ("suspended", "c"), ("importer", "d"), ("member", "e")]
    {
        let tenant = format!("matrix-{tenant}");
        post(admin, "tenants", json!({ "name": tenant })).await;
        all.insert(caller, key(&tenant, "own", json!({})).await);
    }
    all.insert("reader", key("matrix-a", "reader", json!({ "access": "read" })).await);
    for user in ["user", "viewer", "editor", "owner", "manager"] {
        let role = if user == "manager" { user } else { "member" };
        post(admin, "users", json!({ "tenant": "matrix-a", "name": user, "role": role })).await;
        all.insert(user, key("matrix-a", user, json!({ "user": user })).await);
    }
    let (own, stranger) = (&all["tenant"], &all["stranger"]);
    own.put("common/file", "x").await.ok();
    stranger.put("open", "x").await.ok();
    post(stranger, "permissions", json!({ "path": "/open", "permission": "viewer", "to": "everybody" }))
        .await;
    for user in ["viewer", "editor", "owner"] {
        let wanted = json!({ "path": "/common", "permission": user, "to": format!("user:{user}") });
        post(own, "permissions", wanted).await;
    }
    for caller in CALLERS {
        own.put(&format!("common/gone-{caller}"), "x").await.ok();
        own.put(&format!("common/from-{caller}"), "x").await.ok();
    }
    let share = post(own, "shares", json!({ "path": "/common/file" })).await;
    post(&all["importer"], "imports", json!({ "share_ref": share["share_ref"], "target_path": "/imported" }))
        .await;
    let members = json!({ "path": "/shared/matrix", "members": ["tenant:matrix-a", "tenant:matrix-e"] });
    post(admin, "namespaces", members).await;
    post(admin, "tenants/matrix-c/suspend", json!({})).await;
    all
}

#[tokio::test]
async fn matrix_every_call_answers_everybody_as_its_row_says() {
    let server = shared_server();
    let admin = server.api();
    let document = Document(admin.send(Method::GET, "/api/nfs/openapi.json", &[], "").await.ok().json());
    let (everybody, calls) = (everybody(&admin).await, calls(&document.0));
    let (mut wrong, mut answered) = (BTreeMap::<_, Vec<String>>::new(), 0);
    for (at, caller) in CALLERS.iter().enumerate() {
        for call in &calls {
            let told = told(call, at);
            let answer = send(&document, call, (caller, &everybody[caller])).await;
            answered += 1;
            let wrong = wrong.entry(call.id).or_default();
            if !is(&answer, told, call) {
                let said: String = answer.text().chars().take(100).collect();
                wrong.push(format!("{caller} is {told:?}, not {} {said}", answer.status));
            }
            let answers = &call.operation["responses"][answer.status.to_string()]["content"];
            let schema = &answers["application/json"]["schema"];
            if answer.is_success() && call.method != Method::HEAD && schema.is_object() {
                wrong.extend(document.misfits(schema, &answer.json(), ""));
            }
        }
    }
    for (id, found) in grpc::wrong(&server, &document, &calls, &everybody).await {
        wrong.entry(id).or_default().extend(found);
    }
    wrong.retain(|_, found| !found.is_empty());
    assert!(wrong.is_empty(), "of {answered} answers these are wrong: {wrong:#?}");
    assert!(answered > 1_000, "{answered}");
}
