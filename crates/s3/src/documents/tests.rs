//! Policies from their JSON text to the access decision.

use hay_metadata::s3::{
    Acl, AclGrant, AclGrantee, AclPermission, ConditionKey, Controls, Effect, Member, Pattern, Policy,
    PublicAccessBlock, Request, Requester, S3Action, S3Code, decide,
};
use proptest::prelude::*;
use serde_json::{Value, json};

use super::policy;

const TENANT: u128 = 1;
const ANN: Requester<'static> = Requester {
    tenant: Some(TENANT),
    user: Some(2),
    key: Some(3),
    second_arn: None,
    is_root: false,
    is_foreign: false,
    user_name: Some("ann"),
    arn: Some("arn:aws:iam::acme:user/ann"),
};

/// A statement that allows everything to everyone, with `changes` applied. A null removes an element.
fn statement(changes: Value) -> Value {
    let mut statement = json!({"Effect": "Allow", "Principal": "*", "Action": "s3:*", "Resource": "*"});
    let fields = statement.as_object_mut().unwrap();
    fields.extend(changes.as_object().unwrap().clone());
    fields.retain(|_, value| !value.is_null());
    statement
}

fn parse(text: &str) -> Result<Policy, S3Code> {
    let mut policy = policy::parse(text.as_bytes(), "photos").map_err(|error| S3Code::of(&error).0)?.policy;
    for named in policy.named_principals_mut() {
        named.id = match &named.member {
            Member::Root => Some(TENANT),
            Member::User(name) if name == "ann" => ANN.user,
            Member::Key(name) if name == "laptop" => ANN.key,
            _ => None,
        };
    }
    Ok(policy)
}

fn text_with(changes: Value) -> String {
    json!({"Version": "2012-10-17", "Statement": statement(changes)}).to_string()
}

fn policy_with(changes: Value) -> Policy {
    parse(&text_with(changes)).unwrap()
}

fn get(key: &str) -> Request<'_> {
    // 2030-01-01T00:00:00Z
    let now_ms = 1_893_456_000_000;
    Request {
        requester: ANN,
        action: S3Action::GetObject,
        key: Some(key),
        values: &[],
        is_address_unknown: false,
        object_tags: &[],
        now_ms,
    }
}

fn applies(changes: Value, request: &Request<'_>) -> bool {
    policy_with(changes).effect(request).is_some()
}

#[test]
fn principals_match_in_every_form() {
    let ann = "arn:aws:iam::acme:user/ann";
    for (principal, expected) in [
        (json!("*"), true),
        (json!(["*"]), true),
        (json!({"AWS": ["*"]}), true),
        (json!({"AWS": ann}), true),
        (json!({"AWS": ["arn:aws:iam::acme:user/bob", ann]}), true),
        (json!({"AWS": "arn:aws:iam::acme:key/laptop"}), true),
        (json!({"CanonicalUser": "acme/ann"}), true),
        (json!({"AWS": "arn:aws:iam::acme:user/bob"}), false),
        (json!({"AWS": "arn:aws:iam::acme:root"}), false),
    ] {
        assert_eq!(applies(json!({"Principal": principal}), &get("a")), expected, "{principal}");
    }
    let anonymous = Request { requester: Requester::default(), ..get("a") };
    assert!(!applies(json!({"Principal": {"AWS": "acme/bob"}}), &anonymous));
    assert!(applies(json!({"Effect": "Deny", "Principal": {"AWS": "acme"}}), &get("a")));
    let except = |name| json!({"Effect": "Deny", "Principal": null, "NotPrincipal": {"AWS": name}});
    assert!(!applies(except(ann), &get("a")));
    assert!(applies(except(ann), &anonymous));
    assert!(applies(except("acme"), &get("a")));
}

#[test]
fn actions_and_resources_match_with_wildcards_negation_and_variables() {
    for (changes, expected) in [
        (json!({"Action": "S3:get*"}), true),
        (json!({"Action": ["s3:RestoreObject", "s3:GetObjectAcl"]}), false),
        (json!({"Action": null, "NotAction": "s3:Put*"}), true),
        (json!({"Action": null, "NotAction": "s3:Get?bject"}), false),
        (json!({"Resource": "arn:aws:s3:::photos"}), false),
        (json!({"Resource": "arn:aws:s3:::pho*"}), true),
        (json!({"Resource": "arn:aws:s3:::photos/ANN/*"}), false),
        (json!({"Resource": "arn:aws:s3:::photos/${aws:username}/?${*}$"}), true),
        (json!({"Resource": "arn:aws:s3:::photos/${*}"}), false),
        (json!({"Resource": null, "NotResource": "arn:aws:s3:::photos/ann/*"}), false),
    ] {
        assert_eq!(applies(changes.clone(), &get("ann/é*$")), expected, "{changes}");
    }
    let home = json!({"Resource": "arn:aws:s3:::photos/${aws:username}*"});
    for user_name in [None, Some("*")] {
        let request = Request { requester: Requester { user_name, ..ANN }, ..get("ann/a") };
        assert!(!applies(home.clone(), &request));
    }
    let unversioned = parse(&json!({"Statement": [statement(home)]}).to_string()).unwrap();
    assert_eq!(unversioned.effect(&get("ann/a")), None);
    assert_eq!(unversioned.effect(&get("${aws:username}/a")), Some(Effect::Allow));
}

#[test]
fn condition_operators_test_present_and_absent_values() {
    let values = [
        (ConditionKey::Prefix, "Ann/x".to_owned()),
        (ConditionKey::MaxKeys, "10".to_owned()),
        (ConditionKey::SourceIp, "::ffff:10.1.2.3".to_owned()),
        (ConditionKey::SecureTransport, "false".to_owned()),
    ];
    let tags = [("Team".to_owned(), "red".to_owned())];
    let request = Request { values: &values, object_tags: &tags, ..get("a") };
    assert!(!applies(json!({"Condition": {"StringLike": {"s3:prefix": "*"}}}), &request));
    let request = Request { action: S3Action::ListBucket, ..request };
    for (operator, key, value, expected) in [
        ("StringEquals", "s3:prefix", json!(["b", "Ann/x"]), true),
        ("StringEquals", "s3:prefix", json!("Ann/*"), false),
        ("StringNotEquals", "s3:prefix", json!(["b", "Ann/x"]), false),
        ("StringEqualsIgnoreCase", "S3:Prefix", json!("${aws:username}/X"), true),
        ("StringLike", "s3:prefix", json!("Ann/*"), true),
        ("StringLike", "aws:Referer", json!("*"), false),
        ("StringLikeIfExists", "aws:Referer", json!("a"), true),
        ("StringLikeIfExists", "s3:prefix", json!("a"), false),
        ("StringNotLike", "aws:Referer", json!("*"), true),
        ("StringEquals", "s3:ExistingObjectTag/Team", json!("red"), true),
        ("NumericLessThan", "s3:max-keys", json!(10), false),
        ("NumericLessThanEquals", "s3:max-keys", json!("10"), true),
        ("NumericNotEquals", "s3:max-keys", json!(9), true),
        ("DateGreaterThan", "aws:CurrentTime", json!("2030-01-01T00:59:59+01:00"), true),
        ("DateEquals", "aws:CurrentTime", json!("2030-01-01"), true),
        ("DateLessThan", "aws:EpochTime", json!(1_893_456_000), false),
        ("Bool", "aws:SecureTransport", json!(false), true),
        ("Bool", "aws:SecureTransport", json!("true"), false),
        ("IpAddress", "aws:SourceIp", json!("10.0.0.0/8"), true),
        ("NotIpAddress", "aws:SourceIp", json!(["10.1.2.4", "::1"]), true),
        ("ArnLike", "aws:PrincipalArn", json!("arn:aws:iam::acme:user/*"), true),
        ("ArnNotEquals", "aws:PrincipalArn", json!("arn:aws:iam::acme:user/ann"), false),
        ("Null", "s3:x-amz-acl", json!("true"), true),
        ("Null", "s3:prefix", json!(true), false),
    ] {
        let changes = json!({"Condition": {operator: {key: value}}});
        assert_eq!(applies(changes.clone(), &request), expected, "{changes}");
    }
}

#[test]
fn policy_that_cannot_be_honoured_is_refused() {
    let changes = [
        json!({"Effect": "allow"}),
        json!({"Conditions": {}}),
        json!({"Principal": null}),
        json!({"Principal": {}}),
        json!({"Principal": {"Service": "logging.s3.amazonaws.com"}}),
        json!({"Principal": {"AWS": "arn:aws:iam::acme:user/*"}}),
        json!({"Principal": {"AWS": "arn:aws:iam::acme:role/a"}}),
        json!({"Principal": null, "NotPrincipal": {"AWS": "acme"}}),
        json!({"Action": "s3:GetObjcet"}),
        json!({"Action": "iam:*"}),
        json!({"Action": []}),
        json!({"NotAction": "s3:GetObject"}),
        json!({"Resource": "arn:aws:s3:::photos2/*"}),
        json!({"Resource": "photos/*"}),
        json!({"Resource": "arn:aws:s3:::photos/${aws:userid}"}),
        json!({"Resource": "arn:aws:s3:::photos/${aws:username"}),
        json!({"Condition": {"StringEquals": {"aws:SourceVpc": "a"}}}),
        json!({"Condition": {"ForAllValues:StringEquals": {"s3:prefix": "a"}}}),
        json!({"Condition": {"NumericNotLessThan": {"s3:max-keys": 1}}}),
        json!({"Condition": {"IpAddress": {"aws:SourceIp": "10.0.0.0/33"}}}),
        json!({"Condition": {"DateLessThan": {"aws:CurrentTime": "soon"}}}),
        json!({"Condition": {"Bool": {"aws:SecureTransport": "no"}}}),
        json!({"Sid": "a".repeat(20 * 1024)}),
    ];
    let repeated = text_with(json!({})).replace("\"Effect\"", "\"Effect\":\"Deny\",\"Effect\"");
    for text in changes.map(text_with).into_iter().chain([repeated, "{}".to_owned(), "[".repeat(10_000)]) {
        assert_eq!(parse(&text), Err(S3Code::MalformedPolicy), "{text}");
    }
    assert!(parse(&format!("\u{feff}{}", text_with(json!({"Sid": "a\\\":"})))).is_ok());
}

#[test]
fn policy_for_everyone_is_public_unless_a_condition_fixes_the_callers() {
    for (operator, network, expected) in [
        ("IpAddress", "10.0.0.0/8", false),
        ("IpAddress", "0.0.0.0/1", true),
        ("IpAddress", "2001::/16", true),
        ("IpAddressIfExists", "10.0.0.0/8", true),
        ("NotIpAddress", "10.0.0.0/8", true),
    ] {
        let policy = policy_with(json!({"Condition": {operator: {"aws:SourceIp": network}}}));
        assert_eq!((policy.is_public(), policy.admits_anonymous()), (expected, true), "{operator} {network}");
    }
    assert!(policy_with(json!({"Condition": {"StringEquals": {"aws:Referer": "a"}}})).is_public());
    assert!(!policy_with(json!({"Effect": "Deny"})).is_public());
    assert!(!policy_with(json!({"Principal": {"AWS": "acme/ann"}})).is_public());
}

#[test]
fn deny_overrides_every_allow_except_the_right_to_manage_the_policy() {
    let text = json!({"Statement": [statement(json!({})), statement(json!({"Effect": "Deny"}))]});
    let policy = parse(&text.to_string()).unwrap();
    let controls = Controls { policy: Some(&policy), ..Controls::default() };
    for &action in S3Action::ALL {
        let request = Request { action, ..get("a") };
        assert_eq!(decide(&controls, &request, true), action.name().ends_with("BucketPolicy"), "{action:?}");
        assert!(!decide(&controls, &request, false));
    }
}

#[test]
fn public_access_block_ownership_and_links_limit_what_allows() {
    let anonymous = Request { requester: Requester::default(), ..get("a") };
    let foreign = Request { requester: Requester { is_foreign: true, ..ANN }, ..get("a") };
    let allowed = |controls| [anonymous, get("a"), foreign].map(|request| decide(&controls, &request, false));
    let acl = |grantee| Acl(Some(vec![AclGrant { grantee, permission: AclPermission::Read }]));
    let (policy, all, signed) =
        (policy_with(json!({})), acl(AclGrantee::AllUsers), acl(AclGrantee::AuthenticatedUsers));
    let block =
        PublicAccessBlock { ignore_public_acls: true, restrict_public_buckets: true, ..Default::default() };
    let none = Controls::default();
    assert_eq!(allowed(none), [false; 3]);
    assert_eq!(allowed(Controls { policy: Some(&policy), ..none }), [true, true, false]);
    assert_eq!(allowed(Controls { policy: Some(&policy), block, ..none }), [false, true, false]);
    assert_eq!(allowed(Controls { object_acl: Some(&all), ..none }), [true, true, false]);
    assert_eq!(allowed(Controls { object_acl: Some(&signed), ..none }), [false, true, false]);
    assert_eq!(allowed(Controls { bucket_acl: Some(&all), ..none }), [false; 3]);
    assert_eq!(allowed(Controls { object_acl: Some(&all), block, ..none }), [false; 3]);
    assert_eq!(allowed(Controls { object_acl: Some(&all), ignores_acls: true, ..none }), [false; 3]);
}

#[test]
fn request_that_exhausts_the_matching_steps_is_denied() {
    let slow = format!("arn:aws:s3:::photos/*{}b", "a".repeat(500));
    let policy = policy_with(json!({"Resource": null, "NotResource": slow}));
    assert_eq!(policy.effect(&get("a")), Some(Effect::Allow));
    assert_eq!(policy.effect(&get(&format!("{}b", "a".repeat(1000)))), Some(Effect::Deny));
}

fn matches_by_recursion(pattern: &[u8], text: &[u8]) -> bool {
    match (pattern, text) {
        ([b'*', rest @ ..], _) => (0..=text.len()).any(|skip| matches_by_recursion(rest, &text[skip..])),
        ([first, rest @ ..], [next, text @ ..]) => {
            (*first == b'?' || first == next) && matches_by_recursion(rest, text)
        }
        _ => pattern.is_empty() && text.is_empty(),
    }
}

proptest! {
    #[test]
    fn wildcards_match_as_by_exhaustive_search(pattern in "[ab*?]{0,6}", text in "[ab]{0,6}") {
        let expected = matches_by_recursion(pattern.as_bytes(), text.as_bytes());
        prop_assert_eq!(Pattern(pattern).matches(&text), expected);
    }
}
