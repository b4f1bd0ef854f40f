//! The JSON form of a session's or key's policy. It names no principals, and may name any bucket.

use hay_common::error::{ErrorCode, Failure};
use hay_metadata::s3::{Effect, Pattern, Principal, S3Code, Selection, SessionPolicy, Statement};
use serde_json::Value;

use super::{actions, conditions, each_statement, each_text, effect, malformed, object, pattern, selection};
use crate::limits::{POLICY_BYTES_MAX, SESSION_POLICY_BYTES_MAX};

const ELEMENTS: [&str; 7] = ["Sid", "Effect", "Action", "NotAction", "Resource", "NotResource", "Condition"];
/// Their actions and resources can allow nothing here. An unknown service may be a misspelt `s3`, and is refused.
const OTHER_SERVICES: [&str; 13] = [
    "admin",
    "athena",
    "dynamodb",
    "glue",
    "iam",
    "kms",
    "lakeformation",
    "logs",
    "s3express",
    "s3tables",
    "sns",
    "sqs",
    "sts",
];

/// # Errors
/// `MalformedPolicyDocument`, also for anything that the evaluator would not honour.
pub fn parse(text: &str) -> Result<SessionPolicy, Failure> {
    let code = S3Code::MalformedPolicyDocument;
    if text.len() > SESSION_POLICY_BYTES_MAX {
        return code.fail(format!("the session policy is longer than {SESSION_POLICY_BYTES_MAX} bytes; remove white space, or merge statements"));
    }
    statements(text).map_err(|failure| code.failure(S3Code::of(&failure).1))
}

/// Parses a key's policy. It may be longer than a session's, because no request carries it.
///
/// # Errors
/// `invalid_argument`, also for a policy that allows nothing, since it could not be corrected later.
pub fn parse_for_key(text: &str) -> Result<SessionPolicy, Failure> {
    let invalid =
        |cause: &str| Failure::new(ErrorCode::InvalidArgument, format!("invalid key policy: {cause}"));
    if text.len() > POLICY_BYTES_MAX {
        return Err(invalid(&format!(
            "it is longer than {POLICY_BYTES_MAX} bytes; remove white space, or merge statements"
        )));
    }
    let policy = statements(text).map_err(|failure| invalid(S3Code::of(&failure).1))?;
    if policy.0.iter().all(|statement| statement.effect == Effect::Deny) {
        return Err(invalid("it allows no S3 action; add an Allow statement"));
    }
    Ok(policy)
}

fn statements(text: &str) -> Result<SessionPolicy, Failure> {
    let statements = each_statement(text.trim_start_matches('\u{feff}'), statement)?;
    Ok(SessionPolicy(statements.into_iter().flatten().collect()))
}

/// Returns `None` for a statement about other services.
fn statement(json: &Value, has_variables: bool) -> Result<Option<Statement>, Failure> {
    let fields = object(json, "a statement", &ELEMENTS)?;
    let effect = effect(fields)?;
    let actions = selection(fields, "Action", |json| items_of_s3(json, "Action", actions::parse))?;
    if actions.items.is_empty() && !actions.is_negated {
        return Ok(None);
    }
    let resources = selection(fields, "Resource", |json| {
        items_of_s3(json, "Resource", |arn| resource(arn, has_variables))
    })?;
    if resources.items.is_empty() && !resources.is_negated && effect == Effect::Deny {
        return Err(malformed("a Deny of S3 actions names no S3 resource; use * or arn:aws:s3:::BUCKET/KEY"));
    }
    let conditions =
        fields.get("Condition").map(|json| conditions::parse(json, has_variables)).transpose()?;
    let principals = Selection { items: vec![Principal::Everyone], is_negated: false };
    Ok(Some(Statement { effect, principals, actions, resources, conditions: conditions.unwrap_or_default() }))
}

/// Parses the actions or resources that do not belong to another service.
fn items_of_s3(
    json: &Value,
    what: &str,
    parse: impl Fn(&str) -> Result<Pattern, Failure>,
) -> Result<Vec<Pattern>, Failure> {
    let items = each_text(json, what, |text| {
        let (service, _) = text.trim_start_matches("arn:aws:").split_once(':').unwrap_or_default();
        let is_other = OTHER_SERVICES.iter().any(|other| other.eq_ignore_ascii_case(service));
        (!is_other).then(|| parse(text)).transpose()
    })?;
    Ok(items.into_iter().flatten().collect())
}

fn resource(arn: &str, has_variables: bool) -> Result<Pattern, Failure> {
    let path = if arn == "*" { Some(arn) } else { arn.strip_prefix("arn:aws:s3:::") };
    let path = path.filter(|path| !path.is_empty() && !path.starts_with('/'));
    let invalid = || malformed(format!("resource {arn:?} is invalid; use * or arn:aws:s3:::BUCKET/KEY"));
    pattern(path.ok_or_else(invalid)?, true, has_variables)
}
