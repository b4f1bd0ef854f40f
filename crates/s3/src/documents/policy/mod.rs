//! The JSON form of a bucket policy.
//!
//! Anything that the evaluator would not honour is refused, because an ignored element could widen an Allow
//! or disable a Deny.

mod actions;
mod conditions;
pub mod session;

use std::fmt::Display;

use hay_common::error::Failure;
use hay_metadata::s3::{
    Effect, Member, NamedPrincipal, Pattern, Policy, PolicyDocument, Principal, S3Code, Selection, Statement,
    USER_NAME_VARIABLE,
};
use serde_json::{Map, Value};

use crate::limits::POLICY_BYTES_MAX;

type Object = Map<String, Value>;

const STATEMENT_ELEMENTS: [&str; 9] = [
    "Sid",
    "Effect",
    "Principal",
    "NotPrincipal",
    "Action",
    "NotAction",
    "Resource",
    "NotResource",
    "Condition",
];

/// Parses the policy of `bucket`.
pub fn parse(body: &[u8], bucket: &str) -> Result<PolicyDocument, Failure> {
    if body.len() > POLICY_BYTES_MAX {
        return Err(malformed(format!("the policy is longer than {POLICY_BYTES_MAX} bytes")));
    }
    let text = str::from_utf8(body).map_err(|_| malformed("the policy is not UTF-8"))?;
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let statements = each_statement(text, |json, has_variables| statement(json, bucket, has_variables))?;
    Ok(PolicyDocument { text: text.to_owned(), policy: Policy { bucket: bucket.to_owned(), statements } })
}

/// Returns the policy of `bucket` without the statements that allow something to everyone, or `None` if no other
/// remains. A policy that has none keeps its text.
pub fn without_public_allows(text: &str, bucket: &str) -> Result<Option<String>, Failure> {
    let all = each_statement(text, |json, has_variables| {
        let parsed = statement(json, bucket, has_variables)?;
        let is_public =
            parsed.effect == Effect::Allow && parsed.principals.items.contains(&Principal::Everyone);
        Ok((!is_public).then(|| json.clone()))
    })?;
    if all.iter().all(Option::is_some) {
        return Ok(Some(text.to_owned()));
    }
    let remaining: Vec<Value> = all.into_iter().flatten().collect();
    if remaining.is_empty() {
        return Ok(None);
    }
    let mut root: Object = serde_json::from_str(text).map_err(|error| malformed(error.to_string()))?;
    root.insert("Statement".to_owned(), Value::Array(remaining));
    Ok(Some(Value::Object(root).to_string()))
}

/// Calls `parse` with each statement, and whether the policy's version has variables.
fn each_statement<T>(
    text: &str,
    parse: impl Fn(&Value, bool) -> Result<T, Failure>,
) -> Result<Vec<T>, Failure> {
    let json: Value =
        serde_json::from_str(text).map_err(|error| malformed(format!("the policy is not JSON: {error}")))?;
    if has_repeated_name(&json, text) {
        return Err(malformed("a JSON object in the policy has the same name twice; merge the two values"));
    }
    // MinIO writes `ID`, and an empty version for a policy that had none. Variables work there in every policy.
    let root = object(&json, "the policy", &["Version", "Id", "ID", "Statement"])?;
    let has_variables = match root.get("Version").map(Value::as_str) {
        Some(Some("2012-10-17" | "")) => true,
        Some(Some("2008-10-17")) | None => false,
        Some(_) => return Err(malformed("Version must be 2012-10-17 or 2008-10-17")),
    };
    let statements = items(root.get("Statement").unwrap_or(&Value::Null), "Statement")?;
    statements.iter().map(|json| parse(json, has_variables)).collect()
}

fn effect(fields: &Object) -> Result<Effect, Failure> {
    match fields.get("Effect").and_then(Value::as_str) {
        Some("Allow") => Ok(Effect::Allow),
        Some("Deny") => Ok(Effect::Deny),
        _ => Err(malformed("Effect must be Allow or Deny")),
    }
}

fn statement(json: &Value, bucket: &str, has_variables: bool) -> Result<Statement, Failure> {
    let fields = object(json, "a statement", &STATEMENT_ELEMENTS)?;
    let effect = effect(fields)?;
    let principals = selection(fields, "Principal", principals)?;
    if principals.is_negated && effect == Effect::Allow {
        return Err(malformed("NotPrincipal can be used only with Deny"));
    }
    let actions = selection(fields, "Action", |json| each_text(json, "Action", actions::parse))?;
    let resources = selection(fields, "Resource", |json| {
        each_text(json, "Resource", |arn| resource(arn, bucket, has_variables))
    })?;
    let conditions =
        fields.get("Condition").map(|json| conditions::parse(json, has_variables)).transpose()?;
    Ok(Statement { effect, principals, actions, resources, conditions: conditions.unwrap_or_default() })
}

/// Parses the element `name` or its negation, of which a statement has exactly one.
fn selection<T>(
    fields: &Object,
    name: &str,
    parse: impl Fn(&Value) -> Result<Vec<T>, Failure>,
) -> Result<Selection<T>, Failure> {
    match (fields.get(name), fields.get(&format!("Not{name}"))) {
        (Some(json), None) => Ok(Selection { items: parse(json)?, is_negated: false }),
        (None, Some(json)) => Ok(Selection { items: parse(json)?, is_negated: true }),
        _ => Err(malformed(format!("a statement needs exactly one of {name} and Not{name}"))),
    }
}

fn principals(json: &Value) -> Result<Vec<Principal>, Failure> {
    if !json.is_object() {
        return each_text(json, "Principal", principal);
    }
    let mut all = Vec::new();
    for names in object(json, "Principal", &["AWS", "CanonicalUser"])?.values() {
        all.extend(each_text(names, "Principal", principal)?);
    }
    if all.is_empty() { Err(malformed("Principal is empty")) } else { Ok(all) }
}

/// Parses `*`, an ARN, or a canonical id.
fn principal(text: &str) -> Result<Principal, Failure> {
    if text == "*" {
        return Ok(Principal::Everyone);
    }
    let named = match (text.strip_prefix("arn:aws:iam::"), text.split_once('/')) {
        (Some(rest), _) => rest.split_once(':').and_then(|(tenant, member)| match member.split_once('/') {
            None if member == "root" => Some((tenant, Member::Root)),
            Some(("user", name)) => Some((tenant, Member::User(name.to_owned()))),
            Some(("key", name)) => Some((tenant, Member::Key(name.to_owned()))),
            _ => None,
        }),
        (None, Some((tenant, user))) => Some((tenant, Member::User(user.to_owned()))),
        (None, None) => Some((text, Member::Root)),
    };
    match named.filter(|(tenant, _)| !tenant.is_empty() && !tenant.contains(':') && !text.contains('*')) {
        Some((tenant, member)) => {
            Ok(Principal::Named(NamedPrincipal { tenant: tenant.to_owned(), member, id: None }))
        }
        None => Err(malformed(format!(
            "principal {text:?} is invalid; use \"*\" or arn:aws:iam::TENANT: with root, user/NAME or key/NAME"
        ))),
    }
}

fn resource(arn: &str, bucket: &str, has_variables: bool) -> Result<Pattern, Failure> {
    let path = if arn == "*" { Some(arn) } else { arn.strip_prefix("arn:aws:s3:::") };
    let is_in_bucket = |path: &&str| {
        let name = path.split_once('/').map_or(*path, |(name, _)| name);
        Pattern(name.to_owned()).matches(bucket)
    };
    let path = path.filter(is_in_bucket).ok_or_else(|| {
        malformed(format!("resource {arn:?} is not in this bucket; start it with arn:aws:s3:::{bucket}"))
    })?;
    pattern(path, true, has_variables)
}

/// Converts policy text to a pattern, escaping the characters that have no special meaning in this place.
fn pattern(text: &str, has_wildcards: bool, has_variables: bool) -> Result<Pattern, Failure> {
    let mut pattern = String::with_capacity(text.len());
    let mut chars = text.chars();
    while let Some(next) = chars.next() {
        if next == '$' && has_variables && chars.as_str().starts_with('{') {
            let (name, rest) = chars.as_str().split_once('}').unwrap_or_default();
            let variable = format!("${}}}", name.to_ascii_lowercase());
            if !matches!(variable.as_str(), "${*}" | "${?}" | "${$}" | USER_NAME_VARIABLE) {
                return Err(malformed(format!(
                    "{text:?} has an unsupported variable; only {USER_NAME_VARIABLE} is available"
                )));
            }
            pattern.push_str(&variable);
            chars = rest.chars();
        } else if next == '$' || (matches!(next, '*' | '?') && !has_wildcards) {
            pattern.extend(['$', '{', next, '}']);
        } else {
            pattern.push(next);
        }
    }
    Ok(Pattern(pattern))
}

fn object<'a>(json: &'a Value, what: &str, known: &[&str]) -> Result<&'a Object, Failure> {
    let fields = json.as_object().ok_or_else(|| malformed(format!("{what} must be a JSON object")))?;
    match fields.keys().find(|name| !known.contains(&name.as_str())) {
        Some(name) => {
            Err(malformed(format!("{what} has the element {name:?}; use only {}", known.join(", "))))
        }
        None => Ok(fields),
    }
}

/// Returns the items of an array, or a single value as one item.
fn items<'a>(json: &'a Value, what: &str) -> Result<&'a [Value], Failure> {
    match json {
        Value::Array(items) if !items.is_empty() => Ok(items),
        Value::Array(_) | Value::Null => Err(malformed(format!("{what} needs at least one value"))),
        single => Ok(std::slice::from_ref(single)),
    }
}

/// Parses each item. Numbers and booleans count as their text.
fn each_text<T>(
    json: &Value,
    what: &str,
    parse: impl Fn(&str) -> Result<T, Failure>,
) -> Result<Vec<T>, Failure> {
    let parse_item = |item: &Value| match item {
        Value::String(text) => parse(text),
        Value::Bool(_) | Value::Number(_) => parse(&item.to_string()),
        _ => Err(malformed(format!("{what} must be a string or an array of strings"))),
    };
    items(json, what)?.iter().map(parse_item).collect()
}

/// Whether an object in `text`, which was parsed into `json`, has the same name twice.
pub(super) fn has_repeated_name(json: &Value, text: &str) -> bool {
    members_in(json) != members_written(text)
}

/// Counts the members of all objects. The JSON parser keeps only the last of those with one name.
fn members_in(json: &Value) -> usize {
    match json {
        Value::Object(fields) => fields.len() + fields.values().map(members_in).sum::<usize>(),
        Value::Array(items) => items.iter().map(members_in).sum(),
        _ => 0,
    }
}

/// Counts the members of all objects in valid JSON text, by the colons outside strings.
fn members_written(text: &str) -> usize {
    let (mut count, mut is_in_string) = (0, false);
    let mut bytes = text.bytes();
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => _ = bytes.next(),
            b'"' => is_in_string = !is_in_string,
            b':' if !is_in_string => count += 1,
            _ => {}
        }
    }
    count
}

fn malformed(message: impl Display) -> Failure {
    S3Code::MalformedPolicy.failure(message)
}

/// Whether an ARN's account is empty, or the twelve digits that some tools insist on.
pub(crate) fn is_placeholder_account(account: &str) -> bool {
    matches!(account.len(), 0 | 12) && account.bytes().all(|byte| byte.is_ascii_digit())
}
