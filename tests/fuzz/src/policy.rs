//! Bucket policies. The first line of the input is a request's key and its values, and the rest is the policy.

use hay_metadata::s3::{ConditionKey, Effect, Policy, Request, Requester, S3Action};
use hay_s3::documents::policy::parse;

use crate::NOW_MS;

pub fn seeds() -> Vec<Vec<u8>> {
    let statements = [
        r#""Effect":"Allow","Principal":"*","Action":"s3:Get*","Resource":"arn:aws:s3:::b/1?.*""#,
        r#""Effect":"Deny","NotPrincipal":{"AWS":["arn:aws:iam::t:user/ann","t"]},"NotAction":["s3:PutObject"],
        "NotResource":"arn:aws:s3:::b/${aws:username}/${*}""#,
        r#""Effect":"Allow","Principal":"*","Action":"*","Resource":"*","Condition":{
        "IpAddress":{"aws:SourceIp":["10.0.0.0/8","::1"]},"DateLessThan":{"aws:CurrentTime":"2030-01-01"},
        "NumericNotEquals":{"s3:max-keys":1},"StringLikeIfExists":{"s3:prefix":"1*"},
        "Null":{"aws:Referer":true},"StringEqualsIgnoreCase":{"aws:username":"Ann"}}"#,
    ];
    let seed =
        |text| format!("10.0.0.1\n{{\"Version\":\"2012-10-17\",\"Statement\":[{{{text}}}]}}").into_bytes();
    statements.map(seed).into()
}

pub fn check(input: &[u8]) -> bool {
    let Some((key, text)) = str::from_utf8(input).ok().and_then(|text| text.split_once('\n')) else {
        return false;
    };
    let Ok(document) = parse(text.as_bytes(), "b") else { return false };
    assert_eq!(parse(document.text.as_bytes(), "b").unwrap(), document);
    let mut policy = document.policy;
    policy.named_principals_mut().for_each(|named| named.id = Some(1));
    assert_eq!(postcard::from_bytes::<Policy>(&postcard::to_vec(&policy).unwrap()).unwrap(), policy);
    let values = [ConditionKey::SourceIp, ConditionKey::Prefix, ConditionKey::MaxKeys]
        .map(|name| (name, key.to_owned()));
    let anonymous = Requester::default();
    let unnamed = Requester { tenant: Some(1), user: Some(1), ..anonymous };
    let ann = Requester { user_name: Some("ann"), arn: Some("arn:aws:iam::t:user/ann"), ..unnamed };
    // Each shortcut that spares an evaluation must agree with it.
    for action in [S3Action::GetObject, S3Action::ListBucket] {
        let request = Request {
            requester: ann,
            action,
            key: Some(key),
            values: &values,
            is_address_unknown: false,
            object_tags: &[],
            now_ms: NOW_MS,
        };
        let [for_ann, for_unnamed, for_anonymous] =
            [ann, unnamed, anonymous].map(|requester| policy.effect(&Request { requester, ..request }));
        assert!(policy.needs_names() || for_ann == for_unnamed);
        assert!(policy.admits_anonymous() || for_anonymous != Some(Effect::Allow));
        if for_ann == Some(Effect::Allow) {
            assert!(policy.may_apply_below(&ann, action, &key[..key.floor_char_boundary(key.len() / 2)]));
            assert_eq!(policy.clone().into_native_denials(true).effect(&request), None);
        }
    }
    true
}
