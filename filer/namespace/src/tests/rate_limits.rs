//! Tests of storing rate limits, and of the queries with which gateways enforce them.

use hay_metadata::tenants::{RateLimits, TENANT_STATES_MAX, TenantState};

use super::tenants::{change, delete_tenant, tenant_id, token, with_error_code};
use super::*;
use crate::features::tenants::rate_limits::{SINCE, bucket_owner, tenant_states};
use crate::features::tenants::weights;
use crate::schema::s3::buckets::{PublicNameRow, public_name};

const NONE: RateLimits = RateLimits { requests_per_s: None, read_bytes_per_s: None, write_bytes_per_s: None };
const LIMITS: RateLimits = RateLimits { requests_per_s: Some(1), read_bytes_per_s: Some(1_024), ..NONE };

fn set(tenant_number: u128, limits: RateLimits) -> Action {
    change(Change::SetRateLimits { tenant: tenant_id(tenant_number), limits })
}

fn two_tenants() -> World {
    let mut world = World::with_two_tenants();
    world.op(Op::ActivateVersion { version: SINCE });
    world
}

/// The suspension and the limits of the tenants 1 and 2.
fn states(world: &World) -> Vec<(bool, RateLimits)> {
    let states = tenant_states(&world.rows, &[tenant_id(1), tenant_id(2)]).unwrap();
    states.into_iter().map(|TenantState { is_suspended, limits, .. }| (is_suspended, limits)).collect()
}

#[test]
fn limits_follow_their_tenant() {
    let mut world = two_tenants();
    world.act(set(2, LIMITS)).unwrap();
    world.act(change(Change::RenameTenant { tenant: tenant_id(2), name: "c".into() })).unwrap();
    world.act(change(Change::SuspendTenant { tenant: tenant_id(2) })).unwrap();
    assert_eq!(states(&world), [(false, NONE), (true, LIMITS)]);
    world.act(change(Change::ResumeTenant { tenant: tenant_id(2) })).unwrap();
    assert_eq!(states(&world), [(false, NONE), (false, LIMITS)]);
    world.act(delete_tenant(tenant_id(2))).unwrap();
    assert_eq!(states(&world), [(false, NONE), (true, NONE)]);
    world.sweep();
    assert_eq!(
        states(&world),
        [(false, NONE), (true, NONE)],
        "its transfers end even if it is purged at once"
    );
    assert_eq!(world.act(set(2, LIMITS)), Err(ErrorCode::NotFound));
}

#[test]
fn only_administrators_set_limits_and_only_sensible_ones() {
    let mut world = two_tenants();
    world.act(set(1, LIMITS)).unwrap();
    assert_eq!(world.act_as(token(1), set(1, NONE)), Err(ErrorCode::Forbidden));
    for limits in [
        RateLimits { requests_per_s: Some(0), ..NONE },
        RateLimits { requests_per_s: Some(10_000_001), ..NONE },
        RateLimits { read_bytes_per_s: Some(1_023), ..NONE },
        RateLimits { read_bytes_per_s: Some(u64::MAX), ..NONE },
        RateLimits { write_bytes_per_s: Some(0), ..NONE },
        RateLimits { write_bytes_per_s: Some((1 << 40) + 1), ..NONE },
    ] {
        assert_eq!(world.act(set(1, limits)), Err(ErrorCode::InvalidArgument), "{limits:?}");
    }
    assert_eq!(states(&world)[0], (false, LIMITS));
    world.act(set(1, NONE)).unwrap();
    assert_eq!(states(&world)[0], (false, NONE));
}

#[test]
fn only_administrators_set_and_list_weights() {
    let mut world = two_tenants();
    let weigh = |weight| change(Change::SetWeight { tenant: tenant_id(1), weight });
    let stored = |world: &World| tenant_states(&world.rows, &[tenant_id(1)]).unwrap()[0].weight;
    world.act(weigh(Some(0))).unwrap();
    world.act(set(1, LIMITS)).unwrap();
    assert_eq!(world.act(weigh(Some(65))), Err(ErrorCode::InvalidArgument));
    assert_eq!(world.act_as(token(1), weigh(Some(64))), Err(ErrorCode::Forbidden));
    assert_eq!(stored(&world), Some(0));
    let listed = weights::list(&world.rows, &TOKEN).unwrap();
    assert_eq!(Vec::from_iter(listed.iter().map(|row| (row.tenant, row.weight))), [(tenant_id(1), 0)]);
    assert_eq!(with_error_code(weights::list(&world.rows, &token(1))), Err(ErrorCode::Forbidden));
    world.act(weigh(None)).unwrap();
    assert_eq!((stored(&world), states(&world)[0]), (None, (false, LIMITS)));
}

#[test]
fn shared_namespace_has_no_state() {
    let mut world = two_tenants();
    let name = "shared/lab".to_owned();
    world.rows.insert(keys::tenant(tenant_id(1)), TenantRow::new(&name, 0).encode());
    let command = world.command(set(1, LIMITS));
    assert_eq!(world.send(&command), Err(ErrorCode::NotFound));
    world.rows.remove(&keys::tenant(tenant_id(1)));
    let deleted = DeletedTenantRow { name, created_ms: 0, deleted_ms: 0 };
    world.rows.insert(keys::deleted_tenant(tenant_id(1)), deleted.encode());
    assert_eq!(states(&world)[0], (false, NONE));
}

#[test]
fn query_of_states_is_bounded() {
    let world = two_tenants();
    let count = |ids| with_error_code(tenant_states(&world.rows, &vec![tenant(); ids])).map(|all| all.len());
    assert_eq!(count(TENANT_STATES_MAX), Ok(TENANT_STATES_MAX));
    assert_eq!(count(TENANT_STATES_MAX + 1), Err(ErrorCode::InvalidArgument));
}

#[test]
fn bucket_belongs_to_the_existing_tenant_that_claimed_its_name() {
    let mut world = two_tenants();
    world.rows.insert(public_name("site"), PublicNameRow { tenant: tenant_id(2) }.encode());
    let owners = |world: &World| ["site", "other", ""].map(|name| bucket_owner(&world.rows, name).unwrap());
    assert_eq!(owners(&world), [Some(tenant_id(2)), None, None]);
    world.act(delete_tenant(tenant_id(2))).unwrap();
    assert_eq!(owners(&world), [None; 3]);
}
