//! The lengths, ranges and patterns that the server enforces on request fields and parameters.
//!
//! A constraint must admit every value that the server accepts. It may admit more: the server counts bytes
//! where JSON Schema counts characters. Patterns avoid lookahead, which some generators cannot compile.

use hay_common::limits::{
    BATCH_COPY_FILES_MAX, COMPOSED_PARTS_MAX, CONTENT_TYPE_BYTES_MAX, DELTA_PARTS_MAX, FILE_BYTES_MAX,
    IDEMPOTENCY_KEY_BYTES_MAX, IDENTITY_BYTES_MAX, PATH_BYTES_MAX, SEGMENT_BYTES_MAX,
    SHARE_PASSWORD_BYTES_MAX, UPLOAD_PIECE_BYTES_MAX, UPLOAD_PIECE_BYTES_MIN, UPLOAD_TTL_MAX,
    USER_METADATA_PAIRS_MAX,
};
use serde_json::{Value, json};

use crate::limits::{
    BATCH_PATHS_MAX, NARROW_TOKEN_TTL_MAX, PRESIGNED_TTL_MAX, PUBLIC_LINK_TTL_MAX, SHARE_TENANTS_MAX,
};

// The filer enforces this limit. An end-to-end test checks that the document matches the filer.
const NAMESPACE_MEMBERS_MAX: usize = 100;

const CONTROLS: &str = r"\x00-\x1f\x7f-\x9f";
const PERMISSION: &str = "^(viewer|editor|owner)$";
const SHA256: &str = "^[0-9a-fA-F]{64}$";

fn pattern(pattern: &str) -> Value {
    json!({ "pattern": pattern })
}

/// A path with an optional tenant prefix. Its segments are not empty, `.` or `..`, and contain no NUL.
fn path() -> Value {
    let (any, no_dot, max) = (r"[^/\x00]", r"[^/\x00.]", SEGMENT_BYTES_MAX);
    let (max_after_one_char, max_after_two_chars) = (max - 1, max - 2);
    let segment = format!(
        r"({no_dot}{any}{{0,{max_after_one_char}}}|\.{no_dot}{any}{{0,{max_after_two_chars}}}|\.\.{any}{{1,{max_after_two_chars}}})"
    );
    json!({
        "maxLength": "/tenant:/".len() + max + PATH_BYTES_MAX,
        "pattern": format!("^/?(tenant:{any}{{1,{max}}}/?)?({segment}/)*{segment}?$"),
    })
}

/// The name of a new tenant, key, user or group.
fn name() -> Value {
    let pattern = format!("^[^/ {CONTROLS}]([^/{CONTROLS}]*[^/ {CONTROLS}])?$");
    json!({ "minLength": 1, "maxLength": SEGMENT_BYTES_MAX, "pattern": pattern })
}

/// Returns each constraint with the fields that it applies to, as `Schema.field`. The schema names are the
/// released ones: `Joining` is `ConcatRequest`, `JoinedPart` is `ConcatPart`, and `NewName` renames a tenant.
fn fields() -> Vec<(&'static str, Value)> {
    let paths = "Archiving.path Joining.path JoinedPart.path NewChunking.path NewEncryption.path NewGrant.path \
                 NewImport.target_path NewLink.source NewLink.target NewShare.path NewUpload.path \
                 NarrowTokenRequest.path PresignRequest.path PublicLinkRequest.path Renaming.from Renaming.to";
    vec![
        (paths, path()),
        ("NewTenant.name NewName.name NewKey.name NewUser.name NewGroup.name", name()),
        (
            "NewIdentity.issuer NewIdentity.subject",
            json!({ "minLength": 1, "maxLength": IDENTITY_BYTES_MAX, "pattern": format!("^[^{CONTROLS}]*$") }),
        ),
        ("NewNamespace.path", pattern(&format!("^/?shared/[^/{CONTROLS}]{{1,{SEGMENT_BYTES_MAX}}}/?$"))),
        ("NewNamespace.members", json!({ "maxItems": NAMESPACE_MEMBERS_MAX })),
        ("NewNamespace.default_permission", pattern("^(viewer|editor)$")),
        ("NewGrant.permission NewNamespaceMember.permission", pattern(PERMISSION)),
        (
            "NewLink.permissions",
            json!({ "minItems": 1, "items": { "type": "string", "pattern": PERMISSION } }),
        ),
        (
            "NewShare.permissions",
            json!({ "minItems": 1, "maxItems": 1, "items": { "type": "string", "pattern": "^viewer$" } }),
        ),
        ("NewShare.allowed_tenants", json!({ "minItems": 1, "maxItems": SHARE_TENANTS_MAX })),
        ("NewShare.max_imports", json!({ "minimum": 1 })),
        (
            "NewShare.password NewImport.password PublicLinkRequest.password",
            json!({ "minLength": 1, "maxLength": SHARE_PASSWORD_BYTES_MAX }),
        ),
        ("Joining.parts", json!({ "maxItems": COMPOSED_PARTS_MAX })),
        ("Joining.content_type NewUpload.content_type", json!({ "maxLength": CONTENT_TYPE_BYTES_MAX })),
        (
            "Joining.metadata MetadataUpdate.set NewUpload.metadata",
            json!({ "maxProperties": USER_METADATA_PAIRS_MAX }),
        ),
        (
            "JoinedPart.zeros NarrowTokenRequest.max_size NewUpload.total_size",
            json!({ "maximum": FILE_BYTES_MAX }),
        ),
        (
            "NewUpload.chunk_size",
            json!({ "minimum": UPLOAD_PIECE_BYTES_MIN, "maximum": UPLOAD_PIECE_BYTES_MAX }),
        ),
        ("NewUpload.ttl", json!({ "minimum": 1, "maximum": UPLOAD_TTL_MAX.as_secs() })),
        ("NarrowTokenRequest.expires_in", json!({ "minimum": 1, "maximum": NARROW_TOKEN_TTL_MAX.as_secs() })),
        ("PresignRequest.expires_in", json!({ "minimum": 1, "maximum": PRESIGNED_TTL_MAX.as_secs() })),
        (
            "PublicLinkRequest.expires_in LinkPolicyChange.max_lifetime",
            json!({ "minimum": 1, "maximum": PUBLIC_LINK_TTL_MAX.as_secs() }),
        ),
        ("NewUpload.sha256", pattern(SHA256)),
        ("BatchCopyRequest.files", json!({ "minItems": 1, "maxItems": BATCH_COPY_FILES_MAX })),
        ("DeltaRequest.parts", json!({ "minItems": 1, "maxItems": DELTA_PARTS_MAX })),
        ("RangesRequest.ranges", json!({ "minItems": 1, "maxItems": hay_blocks::RANGES_MAX })),
        ("FileRange.length", json!({ "minimum": 1, "maximum": hay_blocks::RANGES_READ_BYTES_MAX })),
        (
            "LabelsRequest.paths",
            json!({ "maxItems": hay_cluster_client::filer::labels::LABELS_QUERY_PATHS_MAX }),
        ),
        ("BatchReadRequest.paths", json!({ "minItems": 1, "maxItems": BATCH_PATHS_MAX })),
        (
            "BatchReadRequest.cached",
            json!({ "maxItems": BATCH_PATHS_MAX, "items": { "type": "string", "pattern": SHA256 } }),
        ),
    ]
}

/// Returns the JSON pointer of a field's schema, given as `Schema.field`.
fn pointer(field: &str) -> String {
    format!("/components/schemas/{}", field.replace('.', "/properties/"))
}

/// Adds the constraints of request bodies to the finished document.
pub(super) fn constrain_fields(document: &mut Value) {
    for (names, constraint) in fields() {
        for field in names.split(' ') {
            if let Some(schema) = document.pointer_mut(&pointer(field)) {
                merge(schema, &constraint);
            }
        }
    }
}

/// Returns the schema of a parameter that its handler parses from text. `location` is `path`, `query` or `header`.
pub(super) fn parameter_schema(operation: &str, location: &str, name: &str) -> Value {
    let constraint = match (operation, location, name) {
        // This filter takes any prefix.
        ("listAudit", _, "path") => Value::Null,
        (_, _, "path") | ("listChanges", _, "prefix") => path(),
        (_, "path", "hash") | (_, _, "X-Haystore-Sha256") => pattern(SHA256),
        // Responses have these values as numbers, and a client passes them back.
        (_, "path", "number" | "item" | "job")
        | (_, _, "volume" | "Upload-Length" | "Upload-Offset")
        | ("listFileChunks" | "listChunks" | "getUpload" | "listVolumes", _, "after") => {
            json!({ "type": "integer", "format": "int64", "minimum": 0 })
        }
        (_, _, "Idempotency-Key") => {
            json!({ "minLength": 1, "maxLength": IDEMPOTENCY_KEY_BYTES_MAX, "pattern": r"^[\t -~]+$" })
        }
        (_, _, "Content-Type") => json!({ "maxLength": CONTENT_TYPE_BYTES_MAX }),
        (_, _, "Tus-Resumable") => pattern(r"^1\.0\.0$"),
        (_, _, "Upload-Defer-Length") => pattern("^1$"),
        (_, _, "Upload-Complete") => pattern(r"^\?[01]$"),
        ("checkPermission", _, "permission") => pattern(PERMISSION),
        ("createVolumes", _, "class") => pattern("^(small|large)$"),
        ("getUsageReport" | "exportUsage", _, "format") => pattern("^(json|csv)$"),
        _ => Value::Null,
    };
    let mut schema = json!({ "type": "string" });
    merge(&mut schema, &constraint);
    schema
}

/// Copies the fields of the object `from` into the object `into`.
pub(super) fn merge(into: &mut Value, from: &Value) {
    if let (Value::Object(into), Value::Object(from)) = (into, from) {
        into.extend(from.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_constrained_field_exists() {
        let document = crate::routes::openapi::document();
        for field in fields().iter().flat_map(|(names, _)| names.split(' ')) {
            assert!(document.pointer(&pointer(field)).is_some(), "{field}");
        }
    }
}
