//! The limits and the cleanup of public links. `tests/system/test_public_links.py` tests their use.

use hay_metadata::presigned::{
    LinkCreators, PresignedEvent, PresignedMethod, PublicLinkQuery, PublicLinkSelector,
};
use hay_metadata::tenants::{Administer, Change};

use super::tenants::{delete_tenant, tenant_id, token};
use super::*;
use crate::access::link_policy::{DEFAULT_SINCE, load};
use crate::features::public_links::query::{check, list};
use crate::schema::keys::Family;
use crate::schema::public_links::{PublicLinkRow, SINCE, TERMS_SINCE, link, link_policy};

fn world() -> World {
    let mut world = World::with_two_tenants();
    world.op(Op::ActivateVersion { version: SINCE });
    world
}

/// Link `id` expires after `id` seconds.
fn create(id: u64) -> Action {
    let (method, expires_ms) = (PresignedMethod::Upload, START_MS + id * 1_000);
    let event = PresignedEvent { id, path: "a".into(), method, expires_ms, is_use: false };
    Action::CreatePublicLink { event, label: String::new(), idempotency: None }
}

/// The numbers of link rows and expiry rows.
fn stored(world: &World) -> [usize; 2] {
    let rows = dump(&world.rows);
    [Family::PublicLink, Family::PublicLinkExpiry]
        .map(|family| rows.keys().filter(|key| key[0] == family as u8).count())
}

#[test]
fn expiry_revocation_and_tenant_deletion_leave_no_rows() {
    let mut world = world();
    for id in 1..=3 {
        world.act_in(TOKEN, tenant_id(1), create(id)).unwrap();
    }
    assert_eq!(world.act(create(1)), Err(ErrorCode::AlreadyExists));
    assert_eq!(stored(&world), [6, 3]);
    world.advance(1_000);
    world.op(Op::Expire);
    assert_eq!(stored(&world), [4, 2]);
    world.act_as(token(1), Action::RevokePublicLink { id: 2, idempotency: None }).unwrap();
    assert_eq!(stored(&world), [2, 1]);
    world.act(delete_tenant(tenant_id(1))).unwrap();
    world.sweep();
    assert_eq!(stored(&world), [0, 0]);
}

/// Stores `count` copies of link 1 of tenant `a` there, with the given creator.
fn repeat(world: &mut World, count: usize, home: TenantId, creator: Option<PrincipalId>) {
    let mut row = PublicLinkRow::decode(&dump(&world.rows)[&link(tenant_id(1), 1)]).unwrap();
    (row.home, row.creator) = (home, creator.unwrap_or(row.creator));
    for id in (100..).take(count) {
        row.url.id = id;
        world.rows.insert(link(tenant_id(1), id), row.encode());
    }
}

#[test]
fn creators_tenants_and_other_tenants_have_separate_limits() {
    let other = Some(PrincipalId::from_random(5));
    let (done, refused) = (Ok(Answer::Done), Err(ErrorCode::TooLarge));
    for (count, home, creator, own, foreign) in [
        (PUBLIC_LINKS_PER_CREATOR_MAX - 2, 1, None, done, done),
        (PUBLIC_LINKS_PER_CREATOR_MAX - 1, 1, None, refused, done),
        (PUBLIC_LINKS_PER_TENANT_MAX - 1, 1, other, refused, done),
        (PUBLIC_LINKS_PER_TENANT_MAX, 2, other, done, refused),
    ] {
        let mut world = world();
        world.act_as(token(1), create(1)).unwrap();
        repeat(&mut world, count, tenant_id(home), creator);
        assert_eq!(world.act_as(token(1), create(2)), own, "{count}");
        assert_eq!(world.act_in(TOKEN, tenant_id(1), create(3)), foreign, "{count}");
    }
}

#[test]
fn pages_continue_among_links_of_one_instant() {
    let mut world = world();
    world.act_as(token(1), create(1)).unwrap();
    repeat(&mut world, PUBLIC_LINKS_PAGE_MAX, tenant_id(1), None);
    let page = |after| {
        let query = PublicLinkQuery { selector: PublicLinkSelector::All, after };
        list(&world.rows, Caller::new(token(1), None), &query, None).unwrap().0
    };
    let first = page(None);
    let last = page(first.next);
    assert_eq!((first.links.len(), last.links[0].url.id, last.next), (PUBLIC_LINKS_PAGE_MAX, 1, None));
}

#[test]
fn labels_of_earlier_versions_stay_private() {
    let mut world = world();
    for (id, shown) in [(1, ""), (2, "note")] {
        let Action::CreatePublicLink { event, idempotency, .. } = create(id) else { unreachable!() };
        let expires_ms = event.expires_ms;
        world.act(Action::CreatePublicLink { event, label: "note".into(), idempotency }).unwrap();
        world.op(Op::ActivateVersion { version: TERMS_SINCE });
        assert_eq!(check(&world.rows, Caller::new(TOKEN, None), id, expires_ms).unwrap().label, shown);
    }
}

#[test]
fn policy_binds_the_commands_of_older_gateways_and_ends_with_its_tenant() {
    let mut world = world();
    world.op(Op::ActivateVersion { version: TERMS_SINCE });
    let tenant = tenant_id(1);
    let change = Change::SetLinkPolicy { tenant, creators: Some(LinkCreators::Nobody), lifetime_s_max: None };
    world.act(Action::Administer(Administer { change, idempotency: None })).unwrap();
    assert_eq!(world.act_as(token(1), create(1)), Err(ErrorCode::Forbidden));
    assert_eq!(stored(&world), [0, 0]);
    for (lifetime_s, expected) in [(900, Ok(Answer::Done)), (3_600, Err(ErrorCode::Forbidden))] {
        let Action::CreatePublicLink { event, .. } = create(lifetime_s) else { unreachable!() };
        assert_eq!(world.act_as(token(1), Action::Presigned(event)), expected);
    }
    world.act(delete_tenant(tenant)).unwrap();
    world.sweep();
    assert!(!dump(&world.rows).contains_key(&link_policy(tenant)));
}

#[test]
fn upgrade_keeps_viewers_only_where_they_were_chosen() {
    let viewers = Some(LinkCreators::Viewers);
    for (changes, expected) in [
        (vec![], LinkCreators::Default),
        (vec![(None, Some(60))], LinkCreators::Default),
        (vec![(viewers, None)], LinkCreators::Viewers),
        (vec![(viewers, None), (None, Some(60))], LinkCreators::Viewers),
    ] {
        let mut world = world();
        world.op(Op::ActivateVersion { version: TERMS_SINCE });
        let tenant = tenant_id(1);
        for (creators, lifetime_s_max) in changes {
            let change = Change::SetLinkPolicy { tenant, creators, lifetime_s_max };
            world.act(Action::Administer(Administer { change, idempotency: None })).unwrap();
        }
        assert_eq!(load(&world.rows, tenant).unwrap().creators, LinkCreators::Viewers);
        world.op(Op::ActivateVersion { version: DEFAULT_SINCE });
        assert_eq!(load(&world.rows, tenant).unwrap().creators, expected);
    }
}
