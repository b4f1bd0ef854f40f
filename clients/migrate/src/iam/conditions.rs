//! The values and conditions of MinIO's statements that mean the same here.

use std::collections::BTreeMap;

use serde_json::Value;

use super::patterns::{Patterns, covers, intersection};

/// The values of each key under each operator.
pub(super) type Conditions = BTreeMap<String, BTreeMap<String, Patterns>>;

/// Bounds the work of comparing each value with each other.
const VALUES_MAX: usize = 500;

/// Reads one value or a list, and fills in the user's name.
pub(super) fn values(json: &Value, user: Option<&str>) -> Result<Patterns, String> {
    let items = json.as_array().map_or(std::slice::from_ref(json), Vec::as_slice);
    if items.len() > VALUES_MAX {
        return Err(format!("a list has more than {VALUES_MAX} values"));
    }
    items.iter().map(|item| value(item, user)).collect()
}

fn value(json: &Value, user: Option<&str>) -> Result<String, String> {
    let mut text = match json {
        Value::String(text) => text.clone(),
        Value::Bool(_) | Value::Number(_) => json.to_string(),
        _ => return Err(format!("{json} is not text")),
    };
    if let Some(user) = user {
        text = text.replace("${aws:username}", user).replace("${aws:userid}", user);
    }
    if text.contains("${") {
        return Err(format!("{text:?} has an unsupported variable"));
    }
    if text.contains('?') {
        return Err(format!("the ? in {text:?} matches a byte in MinIO, but a character here"));
    }
    Ok(text)
}

pub(super) fn parse(json: &Value, user: Option<&str>) -> Result<Conditions, String> {
    let invalid = "a Condition is not an object";
    let mut conditions = Conditions::new();
    for (operator, tests) in json.as_object().ok_or(invalid)? {
        for (key, listed) in tests.as_object().ok_or(invalid)? {
            let listed = values(listed, user)?;
            if !means_the_same(operator, key, &listed) {
                return Err(format!("the condition {operator} on {key} has no equivalent here"));
            }
            conditions.entry(operator.clone()).or_default().insert(key.clone(), listed);
        }
    }
    Ok(conditions)
}

/// Tags are not listed, because MinIO tests them for other requests than S3 does.
fn means_the_same(operator: &str, key: &str, values: &Patterns) -> bool {
    let is_text = operator.starts_with("String");
    match key {
        "aws:SourceIp" => matches!(operator, "IpAddress" | "NotIpAddress"),
        "aws:SecureTransport" => operator == "Bool",
        "aws:CurrentTime" => operator.starts_with("Date"),
        // MinIO takes a missing header for an empty one.
        "aws:Referer" => is_text && !values.iter().any(|pattern| covers(pattern, "")),
        // In MinIO, a missing number fails even a negated test.
        "s3:max-keys" => operator.starts_with("Numeric") && !operator.contains("Not"),
        "s3:prefix" | "s3:delimiter" | "s3:x-amz-server-side-encryption" => is_text || operator == "Null",
        _ => false,
    }
}

/// The conditions that hold if both sets do. `None` if they exclude each other.
pub(super) fn both(left: &Conditions, right: &Conditions) -> Result<Option<Conditions>, String> {
    let mut all = left.clone();
    for (operator, tests) in right {
        for (key, added) in tests {
            let values = all.entry(operator.clone()).or_default().entry(key.clone());
            let values = values.or_insert_with(|| added.clone());
            *values = match operator.as_str() {
                _ if values == added => continue,
                "StringEquals" => &*values & added,
                "StringLike" => intersection(values, added)?,
                "StringNotEquals" | "StringNotLike" | "NotIpAddress" => &*values | added,
                _ => return Err(format!("both test {key} with {operator}")),
            };
            if values.is_empty() {
                return Ok(None);
            }
        }
    }
    Ok(Some(all))
}
