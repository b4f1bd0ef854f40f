//! Session policies. The first line of the input is a request's key and its values, and the rest is the policy.

use hay_metadata::s3::{ConditionKey, Effect, Request, Requester, S3Action, SessionPolicy, Statement};
use hay_s3::documents::policy as bucket_policy;
use hay_s3::documents::policy::session::parse;
use serde_json::Value;

use crate::NOW_MS;

pub fn seeds() -> Vec<Vec<u8>> {
    let statements = [
        r#"{"Effect":"Allow","Action":"*","Resource":"*"},
        {"Effect":"Deny","Action":"s3:Get*","Resource":"arn:aws:s3:::b/1?.*"}"#,
        r#"{"Effect":"Allow","NotAction":["s3:PutObject"],"NotResource":"arn:aws:s3:::b/${aws:username}/${*}"}"#,
        r#"{"Sid":"a","Effect":"Deny","Action":"kms:*","Resource":"*"},
        {"Effect":"Allow","Action":["sts:*","s3:*"],"Resource":["arn:aws:kms:::k","arn:aws:s3:::b_s/*"]}"#,
        r#"{"Effect":"Allow","Action":"s3:List*","Resource":"*","Condition":{
        "IpAddress":{"aws:SourceIp":"10.0.0.0/8"},"StringLikeIfExists":{"s3:prefix":"1*"}}}"#,
    ];
    let seed = |text| format!("10.0.0.1\n{{\"Version\":\"2012-10-17\",\"Statement\":[{text}]}}").into_bytes();
    statements.map(seed).into()
}

pub fn check(input: &[u8]) -> bool {
    let Some((key, text)) = str::from_utf8(input).ok().and_then(|text| text.split_once('\n')) else {
        return false;
    };
    let Ok(policy) = parse(text) else { return false };
    let encoded = postcard::to_vec(&policy).unwrap();
    assert_eq!(postcard::from_bytes::<SessionPolicy>(&encoded).unwrap(), policy);
    compare_with_bucket_policy(text);
    let values = [ConditionKey::SourceIp, ConditionKey::Prefix, ConditionKey::MaxKeys]
        .map(|name| (name, key.to_owned()));
    let arn = Some("arn:aws:iam::t:user/ann");
    let requester = Requester { user_name: Some("ann"), arn, ..Requester::default() };
    for (action, key) in [(S3Action::GetObject, Some(key)), (S3Action::ListBucket, None)] {
        let request = Request {
            requester,
            action,
            key,
            values: &values,
            is_address_unknown: false,
            object_tags: &[],
            now_ms: NOW_MS,
        };
        check_decisions(&policy, &request);
    }
    true
}

/// Statements that are also valid in a bucket policy for everyone must mean the same there.
fn compare_with_bucket_policy(text: &str) {
    let mut json: Value = serde_json::from_str(text.trim_start_matches('\u{feff}')).unwrap();
    // Rewriting can round a number, so both parsers read rewritten text.
    let Ok(policy) = parse(&json.to_string()) else { return };
    let Some(statements) = json["Statement"].as_array_mut() else { return };
    for statement in statements {
        statement["Principal"] = Value::from("*");
    }
    let with_principals = json.to_string();
    assert!(parse(&with_principals).is_err(), "a principal is ignored");
    if let Ok(document) = bucket_policy::parse(with_principals.as_bytes(), "b") {
        assert_eq!(document.policy.statements, policy.0);
    }
}

fn check_decisions(policy: &SessionPolicy, request: &Request<'_>) {
    let unnamed = Request { requester: Requester::default(), ..*request };
    let is_denied = any_applies(policy, Effect::Deny, None, request);
    for snapshot in [None, Some("s")] {
        let is_allowed = policy.allows("b", snapshot, request);
        assert!(policy.needs_names() || is_allowed == policy.allows("b", snapshot, &unnamed));
        if is_allowed {
            assert!(any_applies(policy, Effect::Allow, snapshot, request), "no statement allows the request");
            assert!(!is_denied, "a Deny for the bucket is ignored");
        }
    }
}

/// Whether a statement with this effect applies to the request. Each is evaluated alone, as an Allow.
fn any_applies(
    policy: &SessionPolicy,
    effect: Effect,
    snapshot: Option<&str>,
    request: &Request<'_>,
) -> bool {
    policy.0.iter().filter(|statement| statement.effect == effect).any(|statement| {
        let alone = SessionPolicy(vec![Statement { effect: Effect::Allow, ..statement.clone() }]);
        alone.allows("b", snapshot, request)
    })
}
