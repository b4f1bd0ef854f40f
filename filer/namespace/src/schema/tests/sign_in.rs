//! Golden bytes of sign-ins.

use hay_common::identity::Identity;
use hay_metadata::keys::KeyUse;
use hay_metadata::principals::{IssuedSession, RuleMatch, SignIn, TokenSignIn};
use hay_metadata::s3::{ConditionKey, Effect, Principal, Selection, SessionPolicy, Statement};

use super::events::check_bytes;
use super::s3_buckets::check_spaced;
use super::*;
use crate::schema::credentials::{Credential, CredentialRow, LastSignInRow, credential, last_sign_in};
use crate::schema::principals::IdentityRow;

#[test]
fn golden_sign_in_command_and_token_hash() {
    let (identity, user) =
        (Identity { issuer: "i".into(), subject: "s".into() }, PrincipalId::from_slice(&[7; 16]).unwrap());
    let row = IdentityRow { user, identity: identity.clone(), created_ms: 300 };
    assert_eq!(
        hex(&row.sign_in_token().0),
        "66c931f2060a64f0038906c61f0c7d76f9c347571dc0fecfd7ef079f33f7b0b6"
    );
    let rule = RuleMatch {
        role: "r".into(),
        tenant: "t".into(),
        groups: vec!["g".into()],
        claimed_groups: Vec::new(),
    };
    let op = Op::SignIn { request: Box::new(SignIn { identity, rule: Some(rule) }), new_user: user };
    let expected = format!("01 05 25 0169 0173 01 0172 0174 010167 00 10{}", "07".repeat(16));
    check_spaced(Proposal { wall_ms: 5, op }, &expected);
}

#[test]
fn golden_credential_rows() {
    let (user, token, id) = (sample_id(PrincipalId::from_random), TokenHash([0xab; 32]), [7; 16]);
    let (h, id_hex) = (hex(&token.0), hex(&id));
    assert_eq!(hex(&last_sign_in(tenant(), user)), format!("c8{T}{M}"));
    assert_eq!(hex(&credential(tenant(), user, &id)), format!("c9{T}{M}{id_hex}"));
    check_spaced(
        LastSignInRow { issued_ms: 2, seen_ms: 3, removals: vec![(user, 4)] },
        &format!("01 02 03 01 10{M} 04"),
    );
    check_spaced(
        CredentialRow { token, groups: vec![user], outlives_token: true, since_ms: 2, until_ms: 3 },
        &format!("01 {h} 0110{M} 01 02 03"),
    );
    let row = TokenRow { user: Some(Role::Member), ..TokenRow::new(user, tenant(), Access::Write) };
    let head = format!("03 10{M} 10{T} 00 01 0100 00 00");
    check_spaced(TokenRow { is_disabled: true, ..row }, &format!("{head} 01 00"));
    check_spaced(
        TokenRow { credential: Some(Credential { id, parent: token }), ..row },
        &format!("{head} 00 01 {id_hex} {h}"),
    );
}

#[test]
fn golden_credential_commands() {
    let sign_in = SignIn { identity: Identity { issuer: "i".into(), subject: "s".into() }, rule: None };
    let request = TokenSignIn { sign_in, issued_ms: 2, until_ms: 3, outlives_token: true };
    let new_user = sample_id(PrincipalId::from_random);
    let op = Op::TokenSignIn { tenant: tenant(), request: Box::new(request), new_user };
    check_spaced(Proposal { wall_ms: 5, op }, &format!("01 05 2c 10{T} 0169 0173 00 02 03 01 10{M}"));
    check_bytes(&PrincipalChange::SetDisabled { user: "a".into(), is_disabled: true }, "07 0161 01");
}

#[test]
fn golden_session_record_and_policy() {
    let session =
        IssuedSession { access_key_id: "a".into(), name: "n".into(), expires_ms: 5, has_policy: true };
    check_bytes(&Action::RecordSession(session), "16 0161 016e 05 01");
    let statement = Statement {
        effect: Effect::Deny,
        principals: Selection { items: vec![Principal::Everyone], is_negated: false },
        actions: Selection { items: Vec::new(), is_negated: true },
        resources: Selection { items: Vec::new(), is_negated: false },
        conditions: Vec::new(),
    };
    check_bytes(&ConditionKey::Session(SessionPolicy(vec![statement])), "17 01 01 010000 0001 0000 00");
}

#[test]
fn golden_key_state_commands() {
    let change = hay_metadata::tenants::Change::SetKeyDisabled {
        tenant: tenant(),
        name: "a".into(),
        is_disabled: true,
    };
    check_bytes(&change, &format!("17 10{T} 0161 01"));
    let used = KeyUse { tenant: tenant(), name: "a".into(), token: TokenHash([0xab; 32]), used_ms: 3 };
    let op = Op::RecordKeyUses(vec![used]);
    check_spaced(Proposal { wall_ms: 5, op }, &format!("01 05 2f 01 10{T} 0161 {} 03", "ab".repeat(32)));
}
