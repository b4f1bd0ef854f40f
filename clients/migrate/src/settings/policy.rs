//! Translates a bucket policy, so that it allows nothing here that it did not allow in the source.
//!
//! A policy with a statement that cannot be translated is left out whole, because that may be its `Deny`.
//!
//! MinIO evaluates a bucket policy only for unsigned requests, so each statement that is translated from it
//! requires that `aws:PrincipalArn` is absent.

use serde_json::{Map, Value, json};

use super::Dialect;
use crate::iam::translate_statement;

/// Returns `None` for a policy that the source ignores.
pub(super) fn translate(
    document: &[u8],
    dialect: Dialect,
    differences: &mut Vec<String>,
) -> Result<Option<String>, String> {
    let mut policy: Value = serde_json::from_slice(document).map_err(|error| error.to_string())?;
    let statements = items(policy.get("Statement"));
    match dialect {
        Dialect::Minio if !statements.iter().any(is_for_everyone) => {
            differences.push(
                "its policy is dropped: MinIO ignores it, since it names no unsigned requests".to_owned(),
            );
            return Ok(None);
        }
        Dialect::Minio => policy = for_unsigned_requests(statements)?,
        Dialect::Aws if statements.iter().any(depends_on_identity) => {
            return Err("it names accounts of the source".to_owned());
        }
        Dialect::Aws => {}
    }
    if items(policy.get("Statement")).iter().any(allows) {
        differences.push(
            "its policy admits unsigned requests, which a gateway accepts only with --s3-anonymous"
                .to_owned(),
        );
    }
    Ok(Some(policy.to_string()))
}

/// The same name may be another user's here.
fn depends_on_identity(statement: &Value) -> bool {
    let text = statement.to_string().to_ascii_lowercase();
    !is_for_everyone(statement) || text.contains("aws:username") || text.contains("aws:principalarn")
}

/// MinIO applies a bucket policy to unsigned requests alone. Here, those are the ones without an ARN.
fn for_unsigned_requests(statements: &[Value]) -> Result<Value, String> {
    let mut translated = Vec::new();
    for statement in statements.iter().filter(|statement| is_for_everyone(statement)) {
        for equivalent in translate_statement(statement)? {
            let mut elements = members(Some(&equivalent));
            let mut conditions = members(elements.get("Condition"));
            let mut absent = members(conditions.get("Null"));
            absent.insert("aws:PrincipalArn".to_owned(), json!("true"));
            conditions.insert("Null".to_owned(), absent.into());
            elements.insert("Condition".to_owned(), conditions.into());
            elements.insert("Principal".to_owned(), json!({"AWS": ["*"]}));
            translated.push(elements);
        }
    }
    if translated.is_empty() {
        return Err("it names no request that this store has".to_owned());
    }
    Ok(json!({"Version": "2012-10-17", "Statement": translated}))
}

fn members(object: Option<&Value>) -> Map<String, Value> {
    object.and_then(Value::as_object).cloned().unwrap_or_default()
}

fn allows(statement: &Value) -> bool {
    statement.get("Effect").is_some_and(|effect| effect == "Allow")
}

fn is_for_everyone(statement: &Value) -> bool {
    let principal = statement.get("Principal").map(|principal| principal.get("AWS").unwrap_or(principal));
    items(principal).iter().filter_map(Value::as_str).any(|name| name.bytes().all(|byte| byte == b'*'))
}

/// The items of an array, or a single value as one item.
fn items(value: Option<&Value>) -> &[Value] {
    match value {
        Some(Value::Array(items)) => items,
        Some(single) => std::slice::from_ref(single),
        None => &[],
    }
}
