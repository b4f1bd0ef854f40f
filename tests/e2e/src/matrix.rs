//! The authorization matrix. Calls every operation in the server's OpenAPI document as every kind of caller,
//! and checks the result against the rules below for the operation's access level.

mod grpc;

use std::collections::BTreeMap;

use reqwest::Method;
use serde_json::{Value, json};

use crate::harness::{Api, Response, shared_server};

/// The expected class of response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    /// The token is missing or unknown: 401.
    Unauthenticated,
    /// The caller lacks permission: 403.
    Forbidden,
    /// The object is hidden, as if it did not exist: 404.
    Hidden,
    /// The caller is authorized, but must use another operation: 412.
    Declined,
    /// The caller is authorized, though the operation may fail for other reasons.
    Allowed,
}
use Outcome::{Allowed as Yes, Forbidden as E403, Hidden as E404, Unauthenticated as E401};

/// The kinds of caller. Those from `user` to `manager` belong to one tenant, which grants `viewer`, `editor`
/// and `owner` those permissions on its `/common`. `reader` and `tenant` are its read-only and writable keys.
/// `importer` has imported one of its shares, and `member` is in a shared namespace with it.
const CALLERS: [&str; 14] = [
    "anonymous",
    "unknown",
    "suspended",
    "outsider",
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
const RULES: [(&str, [Outcome; 14]); 12] = [
    // Columns: anonymous, unknown, suspended, outsider, importer, member, user, viewer, editor, owner,
    // reader, tenant, manager, admin.
    ("open",          [Yes,  Yes,  Yes,  Yes,  Yes,  Yes,  Yes,  Yes,  Yes,  Yes,  Yes,  Yes,  Yes,  Yes]),
    // No token replaces a valid signature.
    ("presigned",     [E401, E401, E401, E401, E401, E401, E401, E401, E401, E401, E401, E401, E401, E401]),
    // Any authenticated caller.
    ("anybody",       [E401, E401, E403, Yes,  Yes,  Yes,  Yes,  Yes,  Yes,  Yes,  Yes,  Yes,  Yes,  Yes]),
    // Access to an entry in a tree.
    ("viewer",        [E401, E401, E403, E404, E404, E404, E404, Yes,  Yes,  Yes,  Yes,  Yes,  Yes,  Yes]),
    ("editor",        [E401, E401, E403, E404, E404, E404, E404, E403, Yes,  Yes,  E403, Yes,  Yes,  Yes]),
    ("owner",         [E401, E401, E403, E404, E404, E404, E404, E403, E403, Yes,  E403, Yes,  Yes,  Yes]),
    // Access to the caller's own tenant.
    ("tenant",        [E401, E401, E403, Yes,  Yes,  Yes,  E403, E403, E403, E403, Yes,  Yes,  Yes,  Yes]),
    ("tenant-writer", [E401, E401, E403, Yes,  Yes,  Yes,  E403, E403, E403, E403, E403, Yes,  Yes,  Yes]),
    ("manager",       [E401, E401, E403, E403, E403, E403, E403, E403, E403, E403, E403, E403, Yes,  Yes]),
    // `tests/system/test_provisioners.py` calls every operation as a provisioner.
    ("key-manager",   [E401, E401, E403, E403, E403, E403, E403, E403, E403, E403, E403, E403, Yes,  Yes]),
    ("provisioner",   [E401, E401, E403, E403, E403, E403, E403, E403, E403, E403, E403, E403, E403, Yes]),
    ("administrator", [E401, E401, E403, E403, E403, E403, E403, E403, E403, E403, E403, E403, E403, Yes]),
];

/// The ETag of `common/file`.
const FILE_ETAG: &str = "2d711642b726b04401627ca9fbac32f5c8530fb1903cc4db02258717921a4881";

/// Sample values for parameters and fields, keyed by `operation.name` or else by name. `CALLER` is replaced
/// by the caller's name. Outside `/common`, they name nonexistent objects so that the calls do no harm.
const SAMPLES: &[(&str, &str)] = &[
    ("writeFile.path", "tenant:matrix-a/common/new-CALLER"),
    ("removeFile.path", "tenant:matrix-a/common/gone-CALLER"),
    ("listDirectory.path", "tenant:matrix-a/common"),
    ("searchDirectory.path", "tenant:matrix-a/common"),
    ("listChanges.prefix", "tenant:matrix-a/common/"),
    ("getHistory.path", "tenant:matrix-a/common/file"),
    ("enableAuditing.path", "nothing/here"),
    ("disableAuditing.path", "nothing/here"),
    ("archiveDirectory.path", "tenant:matrix-a/common"),
    ("readBatch.paths", "tenant:matrix-a/common/file"),
    ("readLabels.paths", "tenant:matrix-a/common/file"),
    ("writeBatch.path", "tenant:matrix-a/common/batch-CALLER"),
    ("copyBatch.from", "tenant:matrix-a/common/file"),
    ("copyBatch.to", "tenant:matrix-a/common/copy-CALLER"),
    ("writeDelta.path", "tenant:matrix-a/common/delta-CALLER"),
    ("writeDelta.base", "tenant:matrix-a/common/file"),
    ("writeDelta.base_etag", FILE_ETAG),
    ("writeDelta.etag", FILE_ETAG),
    ("listBlocks.cutter", "fastcdc2020-2048-8192-32768"),
    ("listBlocks.length", "1"),
    ("writeRecipe.X-Haystore-Sha256", FILE_ETAG),
    ("changeFile.path", "tenant:matrix-a/common/log-CALLER"),
    ("changeFile.append", "true"),
    ("joinFiles.path", "tenant:matrix-a/common/file"),
    ("createShare.path", "nothing/here"),
    ("createTenant.name", "matrix-made"),
    ("createProvisioner.name", "matrix-made-provisioner"),
    ("createKey.user", "matrix-none"),
    ("access_key_id", "matrix-CALLER"),
    ("secret_access_key", "Hs5dW1uJ0gKe6AoP3yNf"),
    ("importKey.user", "matrix-none"),
    ("createKeyWithPolicy.user", "matrix-none"),
    ("importKeyWithPolicy.user", "matrix-none"),
    ("policy", r#"{"Statement": {"Effect": "Allow", "Action": "s3:GetObject", "Resource": "*"}}"#),
    ("createNamespace.path", "/shared/matrix-CALLER"),
    ("createVolumes.class", "none"),
    ("emptyTrash.path", "nothing/here"),
    ("listWebhookRules.path", "/"),
    ("setWebhookRule.path", "/"),
    ("deleteWebhookRule.path", "/"),
    ("listReaders.path", "/"),
    ("listReachable.principal", "user:matrix-none"),
    ("listOpenFiles.path", "/"),
    ("endOpenFiles.path", "/"),
    ("acceptLink.source", "/"),
    ("acceptLink.target", "nothing/here"),
    ("item", "4000000000"),
    ("idempotency_key", "matrix-none"),
    ("bucket", "common"),
    ("getDirectoryQuota.path", "tenant:matrix-a/common"),
    ("setDirectoryQuota.path", "nothing/here"),
    ("getDirectoryTiers.path", "tenant:matrix-a/common"),
    ("promoteDirectory.path", "tenant:matrix-a/common"),
    ("getFence.path", "tenant:matrix-a/common"),
    ("setFence.path", "tenant:matrix-a/common"),
    ("claimFence.path", "tenant:matrix-a/common"),
    ("setting", "notification"),
    ("document", "<NotificationConfiguration/>"),
    ("createSnapshot.path", "tenant:matrix-a/common"),
    ("createSnapshot.name", "new-CALLER"),
    ("deleteSnapshot.path", "tenant:matrix-a/common"),
    ("deleteSnapshot.name", "old-CALLER"),
    ("restore.from", "tenant:/@old-CALLER/tenant:matrix-a/common/file"),
    ("restore.to", "tenant:matrix-a/common/restored-CALLER"),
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
    ("signature", "AQ"),
    ("share_ref", "hays_00"),
    ("volume", "4000000000"),
    ("setReplicas.volumes", "all"),
    ("replicas", "1"),
    ("seconds", "1"),
    ("moveVolume.to", "warm"),
    ("job", "4000000000"),
    ("hash", "0000000000000000000000000000000000000000000000000000000000000000"),
    ("listPermissions.path", "tenant:matrix-a/common/file"),
    ("listFormerGrants.path", "tenant:/@trash=TRASH_ITEM/tenant:matrix-a/common/trashed"),
    ("number", "0"),
    ("getConsoleFile.file", "main.js"),
    ("Upload-Complete", "?0"),
    ("Upload-Offset", "0"),
    ("Upload-Length", "5"),
    // The path is `tenant:matrix-a/common/tus`.
    ("Upload-Metadata", "path dGVuYW50Om1hdHJpeC1hL2NvbW1vbi90dXM="),
    ("Tus-Resumable", "1.0.0"),
    ("X-HTTP-Method-Override", "HEAD"),
    ("issuer", "https://issuer.example"),
    ("subject", "anonymous"),
    ("redirect_uri", "http://127.0.0.1/ui/"),
];

/// Operations that are expected to fail for authorized callers, with their status. Creating volumes would be
/// expensive, and this server has no master key.
const EXPECTED_FAILURES: &[(&str, u16)] = &[
    ("createVolumes", 400),
    ("rotateMasterKey", 503),
    // The samples name no target that exists, so that the shared server calls no receiver.
    ("setWebhookTarget", 400),
    ("setWebhookRule", 400),
];

/// Whether `SAMPLES` has an operation-specific value for an optional parameter.
fn has_sample(operation: &str, name: &str) -> bool {
    SAMPLES.iter().any(|(key, _)| key.split_once('.') == Some((operation, name)))
}

fn sample(operation: &str, name: &str, caller: &str) -> String {
    let qualified_name = format!("{operation}.{name}");
    let found = SAMPLES
        .iter()
        .find(|(key, _)| *key == qualified_name)
        .or_else(|| SAMPLES.iter().find(|(key, _)| *key == name));
    let (_, value) = found.unwrap_or_else(|| panic!("add a value for {qualified_name} to SAMPLES"));
    value.replace("CALLER", caller)
}

/// The server's OpenAPI document.
struct Document(Value);

impl Document {
    fn resolved<'d>(&'d self, schema: &'d Value) -> &'d Value {
        match schema["$ref"].as_str() {
            Some(target) => self.resolved(self.0.pointer(&target[1..]).expect("a resolvable reference")),
            None => schema,
        }
    }

    /// Builds a minimal value that satisfies a schema.
    fn minimal_value(&self, schema: &Value, name: &str, operation: &str, caller: &str) -> Value {
        let schema = self.resolved(schema);
        // Use the last alternative, which is the most detailed.
        let is_not_null = |alternative: &&Value| alternative["type"] != "null";
        if let Some(alternative) = schema["anyOf"].as_array().and_then(|all| all.iter().rfind(is_not_null)) {
            return self.minimal_value(alternative, name, operation, caller);
        }
        if let Some(first) = schema["enum"].get(0) {
            return first.clone();
        }
        // A nullable type lists its real type first.
        match schema["type"].as_str().or_else(|| schema["type"].get(0)?.as_str()) {
            Some("string") => sample(operation, name, caller).into(),
            Some("boolean") => false.into(),
            Some("integer") if name == "offset" => 0.into(),
            Some("integer") => 1.into(),
            Some("array") => {
                let min_items = schema["minItems"].as_u64().unwrap_or_default();
                (0..min_items)
                    .map(|_| self.minimal_value(&schema["items"], name, operation, caller))
                    .collect()
            }
            _ => {
                let properties =
                    schema["properties"].as_object().into_iter().flat_map(|fields| fields.keys());
                let is_needed = |name: &&str| {
                    let required = schema["required"].as_array();
                    required.is_some_and(|names| names.iter().any(|required| required == name))
                        || has_sample(operation, name)
                };
                let required_fields = properties.map(String::as_str).filter(is_needed);
                let field = |name: &str| {
                    let value = self.minimal_value(&schema["properties"][name], name, operation, caller);
                    (name.to_owned(), value)
                };
                Value::Object(required_fields.map(field).collect())
            }
        }
    }

    /// Lists the fields of `value` that its schema does not declare, and the required ones that are missing.
    fn schema_violations(&self, schema: &Value, value: &Value, json_path: &str) -> Vec<String> {
        let schema = self.resolved(schema);
        if let Some(alternatives) = schema["anyOf"].as_array().filter(|_| !value.is_null()) {
            return alternatives
                .iter()
                .map(|alternative| self.schema_violations(alternative, value, json_path))
                .min_by_key(Vec::len)
                .unwrap_or_default();
        }
        match (value, schema["properties"].as_object()) {
            (Value::Array(items), _) => items
                .iter()
                .flat_map(|item| self.schema_violations(&schema["items"], item, json_path))
                .collect(),
            (Value::Object(fields), Some(properties)) => {
                let undeclared = fields.keys().filter(|name| !properties.contains_key(*name));
                let required_fields =
                    schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str);
                let missing = required_fields.filter(|name| !fields.contains_key(*name));
                let mut found: Vec<String> =
                    undeclared.map(|name| format!("{json_path}.{name} is not in the schema")).collect();
                found.extend(missing.map(|name| format!("{json_path}.{name} is missing")));
                for (name, schema) in properties {
                    let nested = fields
                        .get(name)
                        .map(|value| self.schema_violations(schema, value, &format!("{json_path}.{name}")));
                    found.extend(nested.into_iter().flatten());
                }
                found
            }
            (Value::Object(_), None) if schema["type"] != "object" && schema["type"][0] != "object" => {
                vec![format!("{json_path} is not declared as an object")]
            }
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
    for (path, path_item) in document["paths"].as_object().expect("paths") {
        for (method, operation) in path_item.as_object().expect("operations") {
            calls.push(Call {
                method: method.to_uppercase().parse().unwrap(),
                path,
                id: operation["operationId"].as_str().expect("a name"),
                access: operation["x-haystore-access"].as_str().expect("an access level"),
                operation,
            });
        }
    }
    // Run deletions after the operations that create their targets.
    calls.sort_by_key(|call| call.method == Method::DELETE);
    calls
}

async fn send(document: &Document, call: &Call<'_>, caller: &str, api: &Api, trash_item: &str) -> Response {
    let (mut path, mut query, mut headers) = (call.path.to_owned(), Vec::new(), Vec::new());
    for parameter in call.operation["parameters"].as_array().into_iter().flatten() {
        let name = parameter["name"].as_str().expect("a name");
        match parameter["in"].as_str() {
            Some("path") => path = path.replace(&format!("{{{name}}}"), &sample(call.id, name, caller)),
            // Use a dry run where the operation supports it.
            Some("query") if name == "dry_run" => query.push("dry_run=true".to_owned()),
            Some("query") if parameter["required"] == true || has_sample(call.id, name) => {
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
        // A fence would refuse the writes of the other operations.
        Some(_) if call.id == "setFence" => json!({ "fence": null }).to_string(),
        Some(json) => document.minimal_value(&json["schema"], "", call.id, caller).to_string(),
        None if call.id == "writeBatch" => {
            format!("{}\nx", json!({ "path": sample(call.id, "path", caller), "length": 1 }))
        }
        None if content.is_object() => "bytes".to_owned(),
        None => String::new(),
    };
    let path = if query.is_empty() { path } else { format!("{path}?{}", query.join("&")) };
    let path = path.replace("TRASH_ITEM", trash_item);
    let headers: Vec<_> = headers.iter().map(|(name, value)| (*name, value.as_str())).collect();
    api.send(call.method.clone(), &path, &headers, body).await
}

/// The response that the rules require for this caller.
fn expected_outcome(call: &Call<'_>, caller: usize) -> Outcome {
    let rule = RULES.iter().find(|(access, _)| *access == call.access);
    let (_, row) = rule.unwrap_or_else(|| panic!("{}: no rule for access level {:?}", call.id, call.access));
    // As in S3, a bucket's name is looked up in the caller's own tenant, whose users may know that it exists.
    match (call.path.contains("{bucket}"), CALLERS[caller]) {
        (true, "admin") => return E404,
        (true, "user") if call.id != "getBucket" => return E403,
        _ => {}
    }
    // The sample's directory has no fence to claim.
    if call.id == "claimFence" && row[caller] == Yes {
        return Outcome::Declined;
    }
    // A tenant's read-only key can list permissions but not grant them.
    let is_listing = call.access == "owner" && call.method == Method::GET && CALLERS[caller] == "reader";
    if is_listing { Yes } else { row[caller] }
}

/// Whether the response matches the expected class.
fn matches_outcome(response: &Response, expected_outcome: Outcome, call: &Call<'_>) -> bool {
    // Targets in the tree exist, so authorized calls on them must succeed.
    let is_in_tree = ["viewer", "editor", "owner"].contains(&call.access);
    // Only the caller that started an upload can access it.
    let is_upload = is_in_tree && call.path.contains("{id}");
    match expected_outcome {
        E401 => response.status == 401,
        _ if is_upload => [403, 404].contains(&response.status),
        E403 => response.status == 403,
        E404 => response.status == 404,
        Outcome::Declined => response.status == 412,
        Yes if is_in_tree => response.is_success(),
        Yes if EXPECTED_FAILURES.iter().any(|(id, status)| (*id, *status) == (call.id, response.status)) => {
            true
        }
        Yes => response.is_success() || [404, 409, 410, 412].contains(&response.status),
    }
}

/// Any caller may send a batch, but its file follows the rule of a PUT.
fn batch_file_violation(response: &Response, call: &Call<'_>, caller: usize) -> Option<String> {
    let put = Call { method: Method::PUT, access: "editor", ..*call };
    let status = match expected_outcome(&put, caller) {
        Yes => 201,
        E403 => 403,
        _ => 404,
    };
    let body = response.json();
    (body["results"][0]["status"] != status)
        .then(|| format!("{}: expected {status}, got {body}", CALLERS[caller]))
}

async fn post(api: &Api, path: &str, body: Value) -> Value {
    api.send(Method::POST, &format!("/api/nfs/{path}"), &[], body.to_string()).await.ok().json()
}

/// Creates a client for each of [`CALLERS`], with the tenants, grants and files that it needs.
async fn clients(admin: &Api) -> BTreeMap<&'static str, Api> {
    let key = async |tenant: &str, name: &str, extra_fields: Value| {
        let mut request = json!({ "tenant": tenant, "name": name, "access": "write" });
        request.as_object_mut().unwrap().extend(extra_fields.as_object().unwrap().clone());
        let created = post(admin, "keys", request).await;
        admin.with_token(Some(created["token"].as_str().expect("a token")))
    };
    let mut clients_by_caller = BTreeMap::from([
        ("anonymous", admin.with_token(None)),
        ("unknown", admin.with_token(Some("hay_unknown"))),
        ("admin", admin.clone()),
    ]);
    for (caller, tenant) in
        [("tenant", "a"), ("outsider", "b"), ("suspended", "c"), ("importer", "d"), ("member", "e")]
    {
        let tenant = format!("matrix-{tenant}");
        post(admin, "tenants", json!({ "name": tenant })).await;
        clients_by_caller.insert(caller, key(&tenant, "own", json!({})).await);
    }
    clients_by_caller.insert("reader", key("matrix-a", "reader", json!({ "access": "read" })).await);
    for user in ["user", "viewer", "editor", "owner", "manager"] {
        let role = if user == "manager" { user } else { "member" };
        post(admin, "users", json!({ "tenant": "matrix-a", "name": user, "role": role })).await;
        clients_by_caller.insert(user, key("matrix-a", user, json!({ "user": user })).await);
    }
    let (tenant_client, outsider) = (&clients_by_caller["tenant"], &clients_by_caller["outsider"]);
    tenant_client.put("common/file", "x").await.ok();
    outsider.put("open", "x").await.ok();
    post(outsider, "permissions", json!({ "path": "/open", "permission": "viewer", "to": "everybody" }))
        .await;
    for user in ["viewer", "editor", "owner"] {
        let request = json!({ "path": "/common", "permission": user, "to": format!("user:{user}") });
        post(tenant_client, "permissions", request).await;
    }
    for caller in CALLERS {
        tenant_client.put(&format!("common/gone-{caller}"), "x").await.ok();
        tenant_client.put(&format!("common/from-{caller}"), "x").await.ok();
        post(tenant_client, "snapshots", json!({ "name": format!("old-{caller}"), "path": "/common" })).await;
    }
    let share = post(tenant_client, "shares", json!({ "path": "/common/file" })).await;
    post(
        &clients_by_caller["importer"],
        "imports",
        json!({ "share_ref": share["share_ref"], "target_path": "/imported" }),
    )
    .await;
    let members = json!({ "path": "/shared/matrix", "members": ["tenant:matrix-a", "tenant:matrix-e"] });
    post(admin, "namespaces", members).await;
    post(admin, "tenants/matrix-c/suspend", json!({})).await;
    clients_by_caller
}

/// Moves a file to the tenant's trash, and returns the item's id.
async fn trash_item(tenant: &Api) -> String {
    tenant.send(Method::PUT, "/api/nfs/trash", &[], json!({ "period_s": "1d" }).to_string()).await.ok();
    tenant.put("common/trashed", "x").await.ok();
    tenant.delete("common/trashed").await.ok();
    tenant.send(Method::GET, "/api/nfs/trash", &[], "").await.ok().json()["items"][0]["id"].to_string()
}

#[tokio::test]
async fn matrix_every_operation_follows_its_access_rule() {
    let server = shared_server();
    let admin = server.api();
    let document = Document(admin.send(Method::GET, "/api/nfs/openapi.json", &[], "").await.ok().json());
    let (clients, calls) = (clients(&admin).await, calls(&document.0));
    let trash_item = trash_item(&clients["tenant"]).await;
    let (mut violations, mut checked) = (BTreeMap::<_, Vec<String>>::new(), 0);
    for (caller_index, caller) in CALLERS.iter().enumerate() {
        for call in &calls {
            let expected_outcome = expected_outcome(call, caller_index);
            let response = send(&document, call, caller, &clients[caller], &trash_item).await;
            checked += 1;
            let violations = violations.entry(call.id).or_default();
            if !matches_outcome(&response, expected_outcome, call) {
                let excerpt: String = response.text().chars().take(100).collect();
                violations.push(format!(
                    "{caller}: expected {expected_outcome:?}, got {} {excerpt}",
                    response.status
                ));
            }
            if call.id == "writeBatch" && response.is_success() {
                violations.extend(batch_file_violation(&response, call, caller_index));
            }
            let responses = &call.operation["responses"][response.status.to_string()]["content"];
            let schema = &responses["application/json"]["schema"];
            if response.is_success() && call.method != Method::HEAD && schema.is_object() {
                violations.extend(document.schema_violations(schema, &response.json(), ""));
            }
        }
    }
    for (id, found) in grpc::violations(&server, &document, &calls, &clients).await {
        violations.entry(id).or_default().extend(found);
    }
    violations.retain(|_, found| !found.is_empty());
    assert!(violations.is_empty(), "violations among {checked} responses: {violations:#?}");
    assert!(checked > 1_000, "{checked}");
}
