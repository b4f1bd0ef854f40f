//! Tests that a content hash in an internal call gives no access to another tenant's content. Gateways hash
//! what clients send, so such a call would require deceiving a gateway.
//!
//! Test content `n` has 100 + `n` bytes.
//!
//! `with_copy(content, copy_id)` is a content with a newly uploaded copy. `without_copy(content)` names a
//! content by its hash only.

use hay_common::ids::TenantId;

use super::tenants::{tenant_id, token, with_error_code};
use super::*;

const OWNER: u8 = 1;
const OTHER: u8 = 2;

/// The owner has content 1 as a file, and contents 2 and 3 as the chunks of another.
fn world() -> World {
    let mut world = World::with_two_tenants();
    world.act_as(token(OWNER), Action::PutFile(put("secret", with_copy(1, 100)))).unwrap();
    let chunks = [2, 3]
        .map(|content| ChunkRef { chunk: chunk(content), new_copy: Some(copy(u128::from(content) + 100)) });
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

/// The content of a file that consists of the chunks of [`manifest`].
fn published() -> NewContent {
    NewContent::Manifest { id: manifest(), root: ContentHash([9; 32]), chunk_count: 2, size: 102 + 103 }
}

#[test]
fn hash_gives_no_access_to_foreign_content() {
    let mut world = world();
    let refused_with = |world: &mut World, action: Action, expected| {
        let rows_before = world.rows.clone();
        assert_eq!(world.act_as(token(OTHER), action.clone()), Err(expected), "{action:?}");
        assert_eq!(world.rows, rows_before);
    };
    for content in 1..=3 {
        let put = Action::PutFile(put("mine", without_copy(content)));
        refused_with(&mut world, put, ErrorCode::CopyGone);
        let chunks = vec![ChunkRef { chunk: chunk(content), new_copy: None }];
        let manifest = ManifestId::from_random(77);
        let add = AddReferences { manifest, first_number: 0, first_offset: 0, chunks };
        refused_with(&mut world, Action::AddReferences(add), ErrorCode::CopyGone);
    }
    refused_with(&mut world, Action::PutFile(put("mine", published())), ErrorCode::CopyGone);

    // Queries reveal nothing either.
    let caller = |tree: Option<TenantId>| Caller::new(token(OTHER), tree);
    let hashes = [1, 2, 3].map(|content| chunk(content).hash);
    for (tree, refused) in
        [(None, ErrorCode::NotFound), (Some(tenant_id(u128::from(OWNER))), ErrorCode::Forbidden)]
    {
        assert_eq!(query::contents_owned(&world.rows, caller(tree), &hashes).unwrap(), [false; 3]);
        let read = with_error_code(query::read_manifest(&world.rows, caller(tree), manifest(), 0, 9));
        assert_eq!(read, Err(refused));
    }
    for content in 1..=3 {
        let hash_only = without_copy(content);
        let checked =
            query::check_put(&world.rows, caller(None), &put("mine", hash_only), Some(&hash_only), None)
                .unwrap();
        assert!(!checked.needs_no_upload);
        // Nor can a damage report by hash affect the owner's copy.
        // The owner's copies of contents 1, 2 and 3 have the ids 100, 102 and 103.
        let report = report_damaged(content, 100 + u128::from(content) - u128::from(content == 1));
        let rows_before = rows_of::<CopyRow>(&dump(&world.rows), keys::Family::Copy);
        assert_eq!(world.act_as(token(OTHER), report), Ok(Answer::Reported));
        assert_eq!(rows_of::<CopyRow>(&dump(&world.rows), keys::Family::Copy), rows_before);
    }
}
