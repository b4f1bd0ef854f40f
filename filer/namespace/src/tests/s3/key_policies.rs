//! The filer applies a key's policy, although the request says nothing about it.

use hay_common::ids::KeyId;
use hay_metadata::keys::{KeyPolicy, NewKey, NewSecret};

use super::*;

fn secret(number: u8) -> NewSecret {
    NewSecret {
        id: KeyId::from_random(number.into()),
        token: TokenHash([number; 32]),
        encrypted: EncryptedSecret(vec![number]),
    }
}

fn only<T>(item: T) -> Selection<T> {
    Selection { items: vec![item], is_negated: false }
}

fn administer(s3: &mut S3World, change: Change) {
    let command = s3.world.command(Action::Administer(Administer { change, idempotency: None }));
    assert!(matches!(s3.world.op(Op::Client(command)), Reply::Client(Ok(_))));
}

#[test]
fn policy_binds_every_secret_of_a_tenant_key_and_ends_with_it() {
    let mut s3 = S3World::new();
    let statement = Statement {
        effect: Effect::Allow,
        principals: only(Principal::Everyone),
        actions: only(Pattern("putobject".into())),
        resources: only(Pattern("bucket/open/*".into())),
        conditions: Vec::new(),
    };
    let key = NewKey {
        tenant: tenant(),
        name: "app".into(),
        user: None,
        principal: PrincipalId::from_random(50),
        access: Access::Write,
        secret: secret(51),
        ends_ms: None,
    };
    let policy = Box::new(KeyPolicy { text: "{}".into(), policy: SessionPolicy(vec![statement]) });
    administer(&mut s3, Change::MakeKeyWithPolicy { key, access_key_id: None, policy });
    administer(
        &mut s3,
        Change::RotateKey { tenant: tenant(), name: "app".into(), secret: secret(52), overlap_ms: 1_000 },
    );

    for token in [secret(51).token, secret(52).token] {
        for (key, expected) in [("open/a", Ok(())), ("closed", Err(S3Code::AccessDenied))] {
            let write = put_object(s3.new_object(key), NewContent::Empty);
            assert_eq!(s3.write_as(token, BUCKET, write).map(drop), expected);
        }
        assert_eq!(s3.create_bucket(token, "other"), Err(S3Code::AccessDenied));
        assert_eq!(
            multi_tenant::code(query::whoami(&s3.world.rows, &token)).err(),
            Some(ErrorCode::Forbidden)
        );
    }
    administer(&mut s3, Change::RevokeKey { tenant: tenant(), name: "app".into() });
    assert_eq!(s3.world.rows.range(keys::all(keys::Family::KeyPolicy)).count(), 0);
}
