//! Tests that a content hash in an internal call gives no access to another tenant's content. Gateways hash
//! what clients send, so such a call would require deceiving a gateway.
//!
//! A *content* is a chunk of file data, and a *copy* is one stored instance of it. Test content `n` has 100 +
//! `n` bytes.

use hay_common::ids::TenantId;

use super::tenants::{code, tenant_id, token};
use super::*;

const OWNER: u8 = 1;
const OTHER: u8 = 2;

/// The owner has content 1 as a file, and contents 2 and 3 as the chunks of another.
fn world() -> World {
    let mut world = World::with_two_tenants();
    world.act_as(token(OWNER), Action::PutFile(put("secret", with_copy(1, 100)))).unwrap();
    let chunks = [2, 3].map(|n| ChunkRef { chunk: chunk(n), new_copy: Some(copy(u128::from(n) + 100)) });
    let add =
        AddReferences { manifest: manifest(), first_number: 0, first_offset: 0, chunks: chunks.to_vec() };
    world.act_as(token(OWNER), Action::AddReferences(add)).unwrap();
    let large = PutFile { entry_id: EntryId::from_random(0x9000), ..put("large", published()) };
    world.act_as(token(OWNER), Action::PutFile(large)).unwrap();
    world
}

fn manifest() -> ManifestId {
    ManifestId::from_random(55)
}

fn published() -> NewContent {
    NewContent::Manifest { id: manifest(), root: ContentHash([9; 32]), chunk_count: 2, size: 102 + 103 }
}

#[test]
fn hash_gives_no_access_to_foreign_content() {
    let mut world = world();
    let refused_with = |world: &mut World, action: Action, expected| {
        let before = world.rows.clone();
        assert_eq!(world.act_as(token(OTHER), action.clone()), Err(expected), "{action:?}");
        assert_eq!(world.rows, before);
    };
    for n in 1..=3 {
        let put = Action::PutFile(put("mine", without_copy(n)));
        refused_with(&mut world, put, ErrorCode::CopyGone);
        let chunks = vec![ChunkRef { chunk: chunk(n), new_copy: None }];
        let manifest = ManifestId::from_random(77);
        let add = AddReferences { manifest, first_number: 0, first_offset: 0, chunks };
        refused_with(&mut world, Action::AddReferences(add), ErrorCode::CopyGone);
    }
    refused_with(&mut world, Action::PutFile(put("mine", published())), ErrorCode::CopyGone);

    // Queries reveal nothing either.
    let caller = |tree: Option<TenantId>| Caller { token: token(OTHER), tree };
    let hashes = [1, 2, 3].map(|n| chunk(n).hash);
    for (tree, refused) in
        [(None, ErrorCode::NotFound), (Some(tenant_id(u128::from(OWNER))), ErrorCode::Forbidden)]
    {
        assert_eq!(query::contents_owned(&world.rows, caller(tree), &hashes).unwrap(), [false; 3]);
        let read = code(query::read_manifest(&world.rows, caller(tree), manifest(), 0, 9));
        assert_eq!(read, Err(refused));
    }
    for n in 1..=3 {
        let known = without_copy(n);
        let checked =
            query::check_put(&world.rows, caller(None), &put("mine", known), Some(&known), None).unwrap();
        assert!(!checked.needs_no_upload);
        // Nor can a damage report by hash affect the owner's copy.
        let report = report_damaged(n, 100 + u128::from(n) - u128::from(n == 1));
        let before = rows_of::<CopyRow>(&dump(&world.rows), keys::Family::Copy);
        assert_eq!(world.act_as(token(OTHER), report), Ok(Answer::Reported));
        assert_eq!(rows_of::<CopyRow>(&dump(&world.rows), keys::Family::Copy), before);
    }
}
