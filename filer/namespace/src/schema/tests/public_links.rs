//! Golden bytes of public links.

use hay_metadata::presigned::{LinkBinding, LinkCreators, LinkPolicy, PresignedEvent, PresignedMethod};
use hay_metadata::shares::SecretHash;

use super::s3_buckets::check_spaced;
use super::*;
use crate::schema::public_links::{PublicLinkRow, link_policy};

#[test]
fn golden_public_link_rows_and_commands() {
    let method = PresignedMethod::Upload;
    let event = PresignedEvent { id: 3, path: "a".into(), method, expires_ms: 300, is_use: false };
    let row = PublicLinkRow {
        url: event.clone(),
        label: "b".into(),
        tree: tenant(),
        home: sample_id(TenantId::from_random),
        creator: sample_id(PrincipalId::from_random),
        token: TokenHash([0xab; 32]),
        created_ms: 5,
        shows_label: false,
        password: None,
        binding: LinkBinding::Unbound,
    };
    assert_eq!(row.keys().map(|key| hex(&key)), [T, M].map(|tenant| format!("c0{tenant}0000000000000003")));
    assert_eq!(hex(&row.expiry_key()), format!("c1000000000000012c{T}0000000000000003"));
    assert_eq!(hex(&row.file_key()), format!("c3{T}61000000000000000003"));
    check_spaced(
        crate::schema::public_links::LinkedFileRow {
            directory: sample_id(EntryId::from_random),
            version_number: 5,
            left_ms: Some(6),
        },
        &format!("01 10{M} 05 0106"),
    );
    let fields = format!("03016101ac0200 0162 10{T} 10{M} 10{M} {} 05", "ab".repeat(32));
    check_spaced(row.clone(), &format!("01 {fields}"));
    for (binding, bytes) in [
        (LinkBinding::Name, "01".to_owned()),
        (LinkBinding::Directory(None), "02 00".to_owned()),
        (LinkBinding::Directory(Some(sample_id(EntryId::from_random))), format!("02 0110{M}")),
        (LinkBinding::File, "03".to_owned()),
    ] {
        check_spaced(
            PublicLinkRow { shows_label: true, binding, ..row.clone() },
            &format!("03 {fields} 01 00 {bytes}"),
        );
    }
    let password = SecretHash([0xcd; 32]);
    let hash = hex(&password.0);
    check_spaced(
        PublicLinkRow { shows_label: true, password: Some(password), ..row },
        &format!("02 {fields} 01 01{hash}"),
    );
    let protected =
        Action::CreateProtectedLink { event: event.clone(), label: "b".into(), password, idempotency: None };
    assert_eq!(hex(&postcard::to_vec(&protected).unwrap()), format!("1703016101ac02000162{hash}00"));
    for (action, expected) in [
        (Action::CreatePublicLink { event, label: "b".into(), idempotency: None }, "1303016101ac0200016200"),
        (Action::RevokePublicLink { id: 3, idempotency: None }, "140300"),
    ] {
        assert_eq!(hex(&postcard::to_vec(&action).unwrap()), expected);
    }
}

#[test]
fn golden_link_policy() {
    assert_eq!(hex(&link_policy(tenant())), format!("c2{T}"));
    check_spaced(LinkPolicy { creators: LinkCreators::Nobody, lifetime_s_max: Some(300) }, "01 04 01ac02");
    let change = Change::SetLinkPolicy {
        tenant: tenant(),
        creators: Some(LinkCreators::Editors),
        lifetime_s_max: None,
    };
    assert_eq!(hex(&postcard::to_vec(&change).unwrap()), format!("1610{T}010100"));
}
