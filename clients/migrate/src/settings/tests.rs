use serde_json::json;

use super::*;

fn translated(kind: SettingKind, document: &str, dialect: Dialect) -> Bucket {
    let mut bucket = Bucket { name: "web".to_owned(), ..Bucket::default() };
    bucket.add_setting("setting", kind, document.as_bytes(), dialect).unwrap();
    bucket
}

#[test]
fn an_empty_ownership_is_no_setting() {
    for (value, copied, left_out) in [("", 0, 0), ("BucketOwnerEnforced", 1, 0), ("ObjectWriter", 0, 1)] {
        let rule = format!("<Rule><ObjectOwnership>{value}</ObjectOwnership></Rule>");
        let document = format!("<OwnershipControls>{rule}</OwnershipControls>");
        let bucket = translated(SettingKind::Ownership, &document, Dialect::Aws);
        assert_eq!((bucket.documents.len(), bucket.left_out.len()), (copied, left_out), "{value}");
    }
}

#[test]
fn a_policy_is_left_out_with_its_untranslatable_denial() {
    let allow = json!({"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::web/*"});
    for (dialect, element, value) in [
        (Dialect::Aws, "Principal", json!({"AWS": "arn:aws:iam::acme:user/ann"})),
        (Dialect::Aws, "Condition", json!({"StringNotEquals": {"aws:username": "ann"}})),
        (Dialect::Aws, "Condition", json!({"StringNotEquals": {"aws:SourceVpc": "vpc-1"}})),
        (Dialect::Minio, "Condition", json!({"StringLike": {"aws:UserAgent": "bot*"}})),
        (Dialect::Minio, "Resource", json!("arn:aws:s3:::web/${aws:username}*")),
        (Dialect::Minio, "NotAction", json!("s3:PutObject")),
    ] {
        let mut deny = allow.clone();
        deny["Effect"] = json!("Deny");
        let policy = json!({"Statement": [allow, deny]}).to_string();
        assert_eq!(translated(SettingKind::Policy, &policy, dialect).documents.len(), 1);
        deny[element] = value;
        let bucket =
            translated(SettingKind::Policy, &json!({"Statement": [allow, deny]}).to_string(), dialect);
        assert!(bucket.documents.is_empty(), "{deny}");
        assert!(bucket.left_out.last().unwrap().contains("is not copied"));
    }
}

#[test]
fn a_lifecycle_rule_loses_a_transition_but_never_a_filter() {
    let rule = |id: &str, rest: &str| {
        format!(
            "<Rule><ID>{id}</ID><Status>Enabled</Status><Expiration><Days>9</Days></Expiration>{rest}</Rule>"
        )
    };
    let tiered = rule("tiered", "<Prefix>a&amp;b/</Prefix><Transition><Days>1</Days></Transition>");
    let unknown = rule("unknown", "<Filter><Suffix>.log</Suffix></Filter>");
    let all = rule("all", "");
    let document = format!("<LifecycleConfiguration>{tiered}{unknown}{all}</LifecycleConfiguration>");
    let bucket = translated(SettingKind::Lifecycle, &document, Dialect::Aws);
    let text = &bucket.documents[0].text;
    assert!(text.contains("<Prefix>a&amp;b/</Prefix>") && !text.contains("unknown"), "{text}");
    assert!(text.contains("<ID>all</ID>") && !text.contains("<Filter"), "{text}");
    hay_s3::documents::lifecycle::require_filters(text.as_bytes()).unwrap();
    assert_eq!((bucket.differences.len(), bucket.left_out.len()), (1, 1));
}
