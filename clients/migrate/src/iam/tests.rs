use hay_metadata::s3::{Pattern, Request, Requester, S3Action};
use hay_s3::documents::policy::session::parse_for_key;
use proptest::prelude::*;

use super::actions::Holder;
use super::*;

/// The file `a` with 1,000 times `x`, from Python's `zipfile`.
const ARCHIVE: &str = "\
    504b030414000000080000002100e6c9413b0b000000e80300000100000061aba81805a360140c770000504b010214031400\
    0000080000002100e6c9413b0b000000e803000001000000000000000000000080010000000061504b050600000000010001\
    002f0000002a0000000000";

#[test]
fn damaged_or_oversized_archive_yields_no_wrong_bytes() {
    let archive = hex::decode(ARCHIVE).unwrap();
    assert_eq!(zip::unpack(&archive, 1_000).unwrap()["a"], [b'x'; 1_000]);
    assert_eq!(zip::unpack(&archive, 999), None);
    for at in 0..archive.len() {
        let mut damaged = archive.clone();
        damaged[at] ^= 0x55;
        for bytes in [&damaged[..], &archive[..at]] {
            assert!(zip::unpack(bytes, 2_000).iter().flatten().all(|(_, content)| *content == [b'x'; 1_000]));
        }
    }
}

fn export(service_accounts: &Value) -> Result<Export, String> {
    let files = [
        ("policies", json!({})),
        ("users", json!({ "ann": { "secretKey": "s", "status": "enabled" } })),
        ("groups", json!({})),
        ("svcaccts", service_accounts.clone()),
        ("user_mappings", json!({ "ann": { "policy": "deleted" } })),
        ("group_mappings", json!({ "cn=staff": { "policy": "readwrite" } })),
        ("stsuser_mappings", json!({ "uid=bob": { "policy": "readwrite" } })),
    ];
    Export::from_files(
        &files.map(|(name, json)| (format!("iam-assets/{name}.json"), json.to_string().into())).into(),
    )
}

#[test]
fn accounts_without_known_access_are_reported_and_left_out() {
    let account = |field: &str, value: Value| {
        let mut account = json!({ "parent": "root", "secretKey": "s", "status": "on" });
        account["claims"] = json!({ "sa-policy": "inherited-policy" });
        account["expiration"] = json!("1970-01-01T00:00:00Z");
        account[field] = value;
        account
    };
    let accounts = json!({
        "good": account("expiration", json!("0001-01-01T00:00:00Z")),
        "expired": account("expiration", json!("1970-01-01T00:00:01Z")),
        "ldap": account("claims", json!({ "sa-policy": "inherited-policy", "ldapUser": "uid=bob" })),
        "oidc": account("claims", json!({ "sa-policy": "inherited-policy", "sub": "7" })),
        "old": account("expiration", Value::Null),
        "orphan": account("parent", json!("former-root")),
        "unknown": account("claims", json!({ "sa-policy": "embedded-policy" })),
        "../up": account("status", json!("on")),
    });
    let context = Context {
        tenant: "t",
        buckets: &[],
        source_key_id: "root",
        now_ms: 1_000,
        check_key: &|_, _| Ok(()),
    };
    let translation = translate_export(&export(&accounts).unwrap(), &context);
    assert_eq!(translation.secrets, [("secrets/1-good".to_owned(), "s".to_owned())]);
    assert!(translation.left_out.iter().any(|note| note.text.contains("whether it expires")));
    let left_out = translation.left_out.iter();
    assert_eq!(
        left_out.map(|note| note.subject.trim_start_matches("key ")).collect::<Vec<_>>().join(", "),
        "ann, ../up, expired, ldap, oidc, old, orphan, unknown, user uid=bob, group cn=staff"
    );
}

#[test]
fn invalid_export_is_refused_without_quoting_it() {
    let error = export(&json!({ "id": "top-secret" })).err().unwrap();
    assert!(error.contains("svcaccts.json") && !error.contains("top-secret"), "{error}");
    assert_eq!(Export::from_files(&[].into()).err().unwrap(), "it lacks iam-assets/policies.json");
}

/// A statement about all actions.
#[derive(Debug)]
struct Rule {
    allows: bool,
    is_negated: bool,
    resource: String,
}

fn rules() -> impl Strategy<Value = Vec<Rule>> {
    let parts = (prop::bool::weighted(0.85), prop::bool::weighted(0.15), "[ab*]{1,2}(/[ab*]{0,2})?");
    prop::collection::vec(
        parts.prop_map(|(allows, is_negated, resource)| Rule { allows, is_negated, resource }),
        1..4,
    )
}

fn translated(rules: &[Rule]) -> Policy {
    let mut policy = Policy::default();
    for rule in rules {
        let effect = if rule.allows { "Allow" } else { "Deny" };
        let element = if rule.is_negated { "NotResource" } else { "Resource" };
        let arn = format!("arn:aws:s3:::{}", rule.resource);
        let json = json!({ "Statement": [{ "Effect": effect, "Action": "s3:*", element: arn }] });
        policy.add(&json, "ann", Holder::User).unwrap();
    }
    policy
}

fn minio_allows(rules: &[Rule], path: &str) -> bool {
    let matches = |rule: &Rule| {
        rule.resource == path.trim_end_matches('/') || Pattern(rule.resource.clone()).matches(path)
    };
    let applied: Vec<_> = rules.iter().filter(|rule| matches(rule) != rule.is_negated).collect();
    !applied.is_empty() && applied.iter().all(|rule| rule.allows)
}

proptest! {
    #[test]
    fn combined_policy_allows_exactly_what_both_do_in_minio(user in rules(), own in rules()) {
        let Ok(both) = translated(&user).intersect(&translated(&own)) else { return Ok(()) };
        let policy = both.to_text().ok().map(|text| parse_for_key(&text).unwrap());
        for bucket in ["a", "b", "ab", "ba"] {
            for key in [None, Some("a"), Some("b"), Some("a/"), Some("ab"), Some("b/a")] {
                let action = if key.is_some() { S3Action::GetObject } else { S3Action::ListBucket };
                let requester = Requester::default();
                let request = Request { requester, action, key, values: &[], is_address_unknown: false, object_tags: &[], now_ms: 0 };
                let is_allowed = policy.as_ref().is_some_and(|policy| policy.allows(bucket, None, &request));
                let path = format!("{bucket}/{}", key.unwrap_or_default());
                prop_assert_eq!(is_allowed, minio_allows(&user, &path) && minio_allows(&own, &path), "{}", path);
            }
        }
    }
}
