//! Tests of what the filer refuses a provisioner by itself. A gateway would refuse most of it earlier.

use hay_metadata::keys::NewKey;
use hay_metadata::tenants::RateLimits;

use super::*;
use crate::access::authentication::refuse_privileged;
use crate::access::provisioning::tenants_of;
use crate::command::Bootstrap;
use crate::model::multi_tenant::{MultiTenant, code, tenant_id, token as tenant_token};
use crate::model::principal_suite::{add_identity, create, create_user_key, key, secret, user_token};

const PROVISIONER: u8 = 9;
const KEY: TokenHash = TokenHash([PROVISIONER; 32]);

/// Of two tenants, the first belongs to the provisioner.
fn open(rows: &mut MemoryRows) -> MultiTenant<'_> {
    let mut driver = MultiTenant::open(rows, 2);
    let tenant = tenant_id(PROVISIONER);
    let root = EntryId::from_random(99);
    driver.administer(Change::CreateProvisioner { name: "shop".into(), tenant, root }).unwrap();
    driver.administer(Change::MakeKey(NewKey { tenant, ..key(PROVISIONER, None, Access::Write) })).unwrap();
    driver.administer(Change::SetProvisioner { tenant: tenant_id(1), provisioner: Some(tenant) }).unwrap();
    driver
}

#[test]
fn provisioner_cannot_widen_its_role() {
    let mut rows = MemoryRows::new();
    let mut driver = open(&mut rows);
    driver.administer(create(1, "eve", PrincipalKind::User(Role::Manager))).unwrap();
    driver.administer(create_user_key(1, "eve", Access::Write)).unwrap();
    let own = tenant_id(PROVISIONER);
    let new_key = key(2, None, Access::Write);
    for change in [
        Change::CreateProvisioner { name: "b".into(), tenant: tenant_id(8), root: EntryId::from_random(98) },
        Change::SetProvisioner { tenant: tenant_id(2), provisioner: Some(own) },
        Change::MakeKey(NewKey { tenant: own, ..new_key.clone() }),
        Change::ImportKey { key: new_key.clone(), access_key_id: "id".into() },
        create(2, "ann", PrincipalKind::User(Role::Manager)),
        add_identity("eve", "subject"),
        create_user_key(2, "eve", Access::Write),
        Change::RotateKey { tenant: tenant_id(1), name: "token 1".into(), secret: secret(2), overlap_ms: 0 },
    ] {
        assert_eq!(driver.change_principals(KEY, change.clone()), Err(ErrorCode::Forbidden), "{change:?}");
    }
    for foreign in [tenant(), tenant_id(2), tenant_id(7)] {
        let change = Change::MakeKey(NewKey { tenant: foreign, ..new_key.clone() });
        assert_eq!(driver.change_principals(KEY, change), Err(ErrorCode::NotFound));
    }
    driver.change_principals(KEY, Change::MakeKey(new_key)).unwrap();

    let verdicts = [TOKEN, KEY, user_token(2), tenant_token(1), user_token(77)];
    assert_eq!(
        verdicts.map(|token| code(refuse_privileged(&rows, &token)).err()),
        [
            Some(ErrorCode::Forbidden),
            Some(ErrorCode::Forbidden),
            None,
            None,
            Some(ErrorCode::Unauthenticated)
        ]
    );
}

#[test]
fn suspension_and_rate_limits_hold_against_a_provisioner() {
    let mut rows = MemoryRows::new();
    let mut driver = open(&mut rows);
    let tenant = tenant_id(1);
    driver.administer(Change::SuspendTenant { tenant }).unwrap();
    for change in [
        Change::SuspendTenant { tenant },
        Change::ResumeTenant { tenant },
        Change::DeleteTenant { tenant },
        Change::RenameTenant { tenant, name: "other".into() },
        Change::SetRateLimits { tenant, limits: RateLimits::default() },
    ] {
        assert_eq!(driver.change_principals(KEY, change.clone()), Err(ErrorCode::Forbidden), "{change:?}");
    }
    driver.administer(Change::RenameTenant { tenant, name: "other".into() }).unwrap();
    driver.administer(Change::ResumeTenant { tenant }).unwrap();
    driver.change_principals(KEY, Change::DeleteTenant { tenant }).unwrap();
}

#[test]
fn tenant_that_gets_an_administrator_leaves_its_provisioner() {
    let mut rows = MemoryRows::new();
    let mut driver = open(&mut rows);
    driver.op(Op::Bootstrap(Bootstrap {
        tenant_name: "t1".into(),
        tenant: tenant_id(1),
        root: EntryId::from_random(97),
        principal: PrincipalId::from_random(96),
        token: user_token(5),
    }));
    let change = Change::MakeKey(key(2, None, Access::Write));
    assert_eq!(driver.change_principals(KEY, change), Err(ErrorCode::NotFound));
    assert!(tenants_of(&rows, tenant_id(PROVISIONER), None, 10).unwrap().is_empty());
}

#[test]
fn tenants_of_a_provisioner_come_in_pages_and_include_deleted_ones() {
    let mut rows = MemoryRows::new();
    let mut driver = open(&mut rows);
    let create =
        Change::CreateTenant { name: "t3".into(), tenant: tenant_id(3), root: EntryId::from_random(95) };
    driver.change_principals(KEY, create).unwrap();
    driver.change_principals(KEY, Change::DeleteTenant { tenant: tenant_id(1) }).unwrap();
    let page = |after| tenants_of(&rows, tenant_id(PROVISIONER), after, 1).unwrap();
    assert_eq!(page(None), [tenant_id(1)]);
    assert_eq!(page(Some(tenant_id(1))), [tenant_id(3)]);
    assert!(page(Some(tenant_id(3))).is_empty());
}
