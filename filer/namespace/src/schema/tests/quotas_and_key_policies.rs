//! The encodings of directories' quotas, loans and keys' policies.

use hay_metadata::keys::KeyPolicy;
use hay_metadata::s3::{ConditionKey, SessionPolicy};

use super::*;
use crate::schema::directory_quotas::{QuotaRow, in_family, quota};
use crate::schema::key_policies;
use crate::schema::loans::{LoanRow, loan};

fn encoded(value: &impl serde::Serialize) -> String {
    hex(&postcard::to_vec(value).unwrap())
}

#[test]
fn loans() {
    let upload = sample_id(hay_common::ids::UploadId::from_random);
    assert_eq!(hex(&loan(tenant(), upload)), format!("e0{T}{M}"));
    let row = LoanRow { upload: vec![0x80], path: "a".into(), manifests: vec![manifest()] };
    check(row, &format!("01018001610110{M}"));
}

#[test]
fn directory_quotas() {
    let key = quota(tenant(), sample_id(EntryId::from_random), b"a/");
    assert_eq!(hex(&key), format!("cc{T}{M}612f"));
    assert_eq!(hex(&in_family(Family::QuotaScan, &key)), format!("cd{T}{M}612f"));
    check(
        QuotaRow { path: "a/".into(), limit_bytes: 300, bytes: 5, next: Some(vec![0x20]) },
        "0102612fac0205010120",
    );
    check(
        TenantRow { quota_depth_max: 2, ..TenantRow::new("a", 5) },
        &format!("09016105{}02", "00".repeat(12)),
    );
    let change = Change::SetDirectoryQuota { tenant: tenant(), path: "a/".into(), limit_bytes: Some(5) };
    assert_eq!(encoded(&change), format!("1910{T}02612f0105"));
    assert_eq!(encoded(&Op::CountQuota { tenant: tenant(), rows: 5 }), format!("3010{T}05"));
}

#[test]
fn key_policies() {
    let id = sample_id(KeyId::from_random);
    let principal = sample_id(PrincipalId::from_random);
    assert_eq!(hex(&key_policies::policy(id)), format!("ca{M}00"));
    assert_eq!(hex(&key_policies::text(id)), format!("ca{M}01"));
    check(SessionPolicy(Vec::new()), "0100");
    let token = TokenRow { policy: Some(id), ..TokenRow::new(principal, tenant(), Access::Read) };
    check(token, &format!("0510{M}10{T}{}0110{M}", "00".repeat(8)));

    let secret = NewSecret { id, token: TokenHash([0xab; 32]), encrypted: EncryptedSecret(Vec::new()) };
    let key = NewKey {
        tenant: tenant(),
        name: "a".into(),
        user: None,
        principal,
        access: Access::Read,
        secret,
        ends_ms: None,
    };
    let with_user = Change::MakeUserWithKey { key: key.clone(), policy: None };
    assert_eq!(encoded(&with_user), format!("1e{}00", encoded(&key)));
    let expected = format!("18{}010162016300", encoded(&key));
    let policy = Box::new(KeyPolicy { text: "c".into(), policy: SessionPolicy(Vec::new()) });
    assert_eq!(
        encoded(&Change::MakeKeyWithPolicy { key, access_key_id: Some("b".into()), policy }),
        expected
    );
}

#[test]
fn original_time() {
    let time = ConditionKey::OriginalTime { modified_ms: 300, administrator: [0xab; 32] };
    assert_eq!(encoded(&time), format!("18ac02{}", "ab".repeat(32)));
}
