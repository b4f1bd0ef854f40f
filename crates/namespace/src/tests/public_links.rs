//! The limits and the cleanup of public links. `tests/s3/test_public_links.py` tests their use.

use hay_metadata::presigned::{PresignedEvent, PresignedMethod, PublicLinkQuery, PublicLinkSelector};

use super::tenants::{delete_tenant, tenant_id, token};
use super::*;
use crate::features::public_links::query::list;
use crate::schema::keys::Family;
use crate::schema::public_links::{PublicLinkRow, SINCE, link};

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
        list(&world.rows, Caller::new(token(1), None), &query, None).unwrap()
    };
    let first = page(None);
    let last = page(first.next);
    assert_eq!((first.links.len(), last.links[0].url.id, last.next), (PUBLIC_LINKS_PAGE_MAX, 1, None));
}
