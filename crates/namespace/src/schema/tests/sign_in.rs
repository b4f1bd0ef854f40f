//! Golden bytes of sign-ins.

use hay_common::identity::Identity;
use hay_metadata::principals::{RuleMatch, SignIn};

use super::s3_buckets::check_spaced;
use super::*;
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
