//! Tests of tenants and keys: authorisation, and cleanup after deletion.
//!
//! Test content `n` has 100 + `n` bytes. `TOKEN` is the administrator's token.
//!
//! `with_copy(content, copy_id)` is a content with a newly uploaded copy. `without_copy(content)` names a
//! content by its hash only. The flag of `delete` means recursive.

use std::collections::BTreeMap;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::features::tenants::query::{TenantInfo, TenantSelector, tenant_keys, tenants};

pub(super) fn tenant_id(tenant_number: u128) -> TenantId {
    TenantId::from_random(tenant_number << 64)
}

pub(super) fn token(key_number: u8) -> TokenHash {
    TokenHash([key_number; 32])
}

pub(super) fn change(change: Change) -> Action {
    Action::Administer(Administer { change, idempotency: None })
}

pub(super) fn create(name: &str, tenant_number: u128) -> Action {
    change(Change::CreateTenant {
        name: name.to_owned(),
        tenant: tenant_id(tenant_number),
        root: EntryId::from_random(tenant_number << 8),
    })
}

pub(super) fn create_key(tenant: TenantId, name: &str, key_number: u8, access: Access) -> Action {
    let principal = PrincipalId::from_random(u128::from(key_number) << 8);
    change(Change::CreateKey { tenant, name: name.to_owned(), principal, token: token(key_number), access })
}

pub(super) fn revoke(tenant: TenantId, name: &str) -> Action {
    change(Change::RevokeKey { tenant, name: name.to_owned() })
}

pub(super) fn delete_tenant(tenant: TenantId) -> Action {
    change(Change::DeleteTenant { tenant })
}

impl World {
    /// Like [`World::act`], with another token.
    pub(super) fn act_as(&mut self, token: TokenHash, action: Action) -> Result<Answer, ErrorCode> {
        let command = ClientCommand { token, ..self.command(action) };
        let result = self.send(&command);
        check_invariants(&self.rows);
        result
    }

    /// Applies an action in another tenant's tree.
    pub(super) fn act_in(
        &mut self,
        token: TokenHash,
        tree: TenantId,
        action: Action,
    ) -> Result<Answer, ErrorCode> {
        let command = ClientCommand { token, ..self.command(action) };
        let reply = self.op(Op::ClientInTree { tree, command });
        check_invariants(&self.rows);
        match reply {
            Reply::Client(result) => result.map_err(|failure| failure.code),
            other => panic!("{other:?}"),
        }
    }

    /// Two tenants, `a` with key 1 and `b` with key 2.
    pub(super) fn with_two_tenants() -> Self {
        let mut world = Self::new();
        for (name, tenant_number) in [("a", 1), ("b", 2)] {
            assert_eq!(
                world.act(create(name, tenant_number)),
                Ok(Answer::Tenant { id: tenant_id(tenant_number) })
            );
            world
                .act(create_key(tenant_id(tenant_number), "first", tenant_number as u8, Access::Write))
                .unwrap();
        }
        world
    }

    fn readable_size(&self, token: TokenHash, path: &str) -> Result<u64, ErrorCode> {
        self.reads_in(Caller::new(token, None), path)
    }

    /// The size of the entry at `path`, as read by `caller`.
    pub(super) fn reads_in(&self, caller: Caller, path: &str) -> Result<u64, ErrorCode> {
        with_error_code(
            query::resolve(&self.rows, caller, path, ChunkRange::default()).map(|(entry, _)| entry.size),
        )
    }

    fn tenants(&self, selector: TenantSelector) -> Vec<TenantInfo> {
        tenants(&self.rows, &TOKEN, &selector).unwrap().0
    }

    /// Runs the background cleanup until no work is left. Returns the number of rounds.
    pub(super) fn sweep(&mut self) -> usize {
        for count in 1.. {
            let drained = self.op(Op::Drain);
            check_invariants(&self.rows);
            let cleared = self.op(Op::ClearTenants);
            check_invariants(&self.rows);
            let idle = Reply::Progress { done: 0, more: false };
            if drained == idle && cleared == idle {
                return count;
            }
            assert!(count < 10_000, "the sweep never ends");
        }
        unreachable!()
    }
}

/// Reduces a refusal to its error code.
pub(super) fn with_error_code<T>(result: Result<T, Refusal>) -> Result<T, ErrorCode> {
    match result {
        Ok(value) => Ok(value),
        Err(Refusal::Failure(failure)) => Err(failure.code),
        Err(Refusal::Rows(error)) => panic!("{error}"),
    }
}

#[test]
fn administrator_tenant_is_protected_without_named_key() {
    let mut world = World::with_two_tenants();
    assert_eq!(world.act(delete_tenant(tenant())), Err(ErrorCode::PreconditionFailed));
    // Simulate metadata from before keys had names.
    let names = keys::tenant_keys(tenant());
    world.rows.retain(|key, _| !names.contains(key));
    assert_eq!(world.act(delete_tenant(tenant())), Err(ErrorCode::PreconditionFailed));
    world.act(delete_tenant(tenant_id(1))).unwrap();
}

#[test]
fn tenant_trees_are_isolated() {
    let mut world = World::with_two_tenants();
    world.act_as(token(1), Action::PutFile(put("f", with_copy(1, 100)))).unwrap();
    world.act_as(token(2), Action::PutFile(put("f", with_copy(2, 200)))).unwrap();
    assert_eq!(world.readable_size(token(1), "f"), Ok(101));
    assert_eq!(world.readable_size(token(2), "f"), Ok(102));
    assert_eq!(world.readable_size(TOKEN, "f"), Err(ErrorCode::NotFound));
    // Knowing the hash of another tenant's content gives no access to it.
    let claim = put("g", without_copy(1));
    assert_eq!(world.act_as(token(2), Action::PutFile(claim)), Err(ErrorCode::CopyGone));
    world.act_as(token(2), delete("f", false)).unwrap();
    assert_eq!(world.readable_size(token(1), "f"), Ok(101));
}

#[test]
fn tenant_management_requires_administrator() {
    let mut world = World::with_two_tenants();
    for action in [
        create("c", 3),
        delete_tenant(tenant_id(2)),
        delete_tenant(tenant_id(1)),
        create_key(tenant_id(1), "more", 9, Access::Write),
        revoke(tenant_id(1), "first"),
    ] {
        assert_eq!(world.act_as(token(1), action), Err(ErrorCode::Forbidden));
    }
    let all = TenantSelector::All { after: String::new(), limit: 0 };
    for selector in [all, TenantSelector::Named("a".into()), TenantSelector::Deleted] {
        assert_eq!(with_error_code(tenants(&world.rows, &token(1), &selector)), Err(ErrorCode::Forbidden));
    }
    assert_eq!(
        with_error_code(tenant_keys(&world.rows, &token(1), tenant_id(1), "", 0)),
        Err(ErrorCode::Forbidden)
    );
    let own = tenants(&world.rows, &token(1), &TenantSelector::Own).unwrap().0;
    assert_eq!(own[0].name, "a");

    let file = || Action::PutFile(put("f", with_copy(1, 100)));
    // Only administrators learn whether a tenant exists.
    for tree in [tenant_id(2), tenant_id(7)] {
        assert_eq!(world.act_in(token(1), tree, file()), Err(ErrorCode::NotFound));
        assert_eq!(world.reads_in(Caller::new(token(1), Some(tree)), ""), Err(ErrorCode::NotFound));
    }
    world.act_in(token(1), tenant_id(1), file()).unwrap();
    world.act_in(TOKEN, tenant_id(2), file()).unwrap();
    assert_eq!(world.act_in(TOKEN, tenant_id(7), file()), Err(ErrorCode::NotFound));
    assert_eq!(world.readable_size(token(2), "f"), Ok(101));
    assert_eq!(world.reads_in(Caller::new(TOKEN, Some(tenant_id(2))), "f"), Ok(101));
    assert_eq!(world.tenants(TenantSelector::Named("b".into()))[0].usage.files, 1);
}

#[test]
fn key_access_holds_until_revoked() {
    let mut world = World::with_two_tenants();
    world.act(create_key(tenant_id(1), "reader", 3, Access::Read)).unwrap();
    world.act_as(token(1), Action::PutFile(put("f", with_copy(1, 100)))).unwrap();
    assert_eq!(world.readable_size(token(3), "f"), Ok(101));
    let file = || Action::PutFile(put("g", with_copy(1, 100)));
    assert_eq!(world.act_as(token(3), file()), Err(ErrorCode::Forbidden));

    let names = |world: &World| {
        let keys = tenant_keys(&world.rows, &TOKEN, tenant_id(1), "", 0).unwrap().0;
        keys.into_iter().map(|key| key.name).collect::<Vec<_>>()
    };
    assert_eq!(names(&world), ["first", "reader"]);
    assert_eq!(tenant_keys(&world.rows, &TOKEN, tenant_id(1), "", 1).unwrap().0.len(), 1);
    assert_eq!(tenant_keys(&world.rows, &TOKEN, tenant_id(1), "first", 1).unwrap().0[0].name, "reader");
    for (request, refused) in [
        (create_key(tenant_id(1), "first", 9, Access::Read), ErrorCode::AlreadyExists),
        (create_key(tenant_id(1), "other", 2, Access::Read), ErrorCode::AlreadyExists),
        (create_key(tenant_id(1), "a/b", 9, Access::Read), ErrorCode::InvalidArgument),
        (create_key(tenant_id(7), "first", 9, Access::Read), ErrorCode::NotFound),
        (revoke(tenant_id(1), "nobody"), ErrorCode::NotFound),
        (revoke(tenant_id(7), "first"), ErrorCode::NotFound),
    ] {
        assert_eq!(world.act(request), Err(refused));
    }
    let first = world.command(revoke(tenant_id(1), "first"));
    assert_eq!(world.send(&first), Ok(Answer::Done));
    assert_eq!(world.act_as(token(1), file()), Err(ErrorCode::Unauthenticated));
    assert_eq!(world.readable_size(token(1), "f"), Err(ErrorCode::Unauthenticated));
    assert_eq!(world.readable_size(token(3), "f"), Ok(101));
    // The name is free again, and a retry of the revocation does not affect the new key.
    world.act(create_key(tenant_id(1), "first", 4, Access::Write)).unwrap();
    assert_eq!(world.send(&first), Ok(Answer::Done));
    assert_eq!(world.readable_size(token(4), "f"), Ok(101));
}

#[test]
fn administrator_cannot_lock_itself_out() {
    let mut world = World::new();
    let keys = tenant_keys(&world.rows, &TOKEN, tenant(), "", 0).unwrap().0;
    assert!(keys.len() == 1 && keys[0].administrator && keys[0].name.starts_with("administrator-"));
    assert_eq!(world.act(revoke(tenant(), &keys[0].name)), Err(ErrorCode::PreconditionFailed));
    assert_eq!(world.act(delete_tenant(tenant())), Err(ErrorCode::PreconditionFailed));
    // A second administrator key, as created by `--new-token`, can revoke the first.
    let Op::Bootstrap(first) = bootstrap().op else { panic!() };
    let second = Bootstrap { principal: PrincipalId::from_random(0x55), token: token(5), ..first };
    assert!(matches!(world.op(Op::Bootstrap(second)), Reply::Bootstrapped(Ok(_))));
    assert_eq!(world.act_as(token(5), revoke(tenant(), &keys[0].name)), Ok(Answer::Done));
    assert_eq!(world.readable_size(TOKEN, ""), Err(ErrorCode::Unauthenticated));
}

#[test]
fn bootstrap_names_legacy_key() {
    let mut world = World::new();
    let key = world.rows.keys().find(|key| key[0] == keys::Family::TenantKey as u8).cloned().unwrap();
    let row = world.rows.remove(&key).unwrap();
    world.op(bootstrap().op);
    assert_eq!(world.rows.get(&key), Some(&row));
}

#[test]
fn tenant_names_are_validated() {
    let mut world = World::new();
    let long = "n".repeat(SEGMENT_BYTES_MAX + 1);
    for name in ["", ".", "..", "a/b", "a\nb", " a", "a ", long.as_str()] {
        assert_eq!(world.act(create(name, 1)), Err(ErrorCode::InvalidArgument), "{name:?}");
    }
    assert_eq!(world.act(create("default", 1)), Err(ErrorCode::AlreadyExists));
    for (index, name) in ["b", "Größe & Co.", "a"].into_iter().enumerate() {
        world.act(create(name, index as u128 + 1)).unwrap();
    }
    let page = |after: &str| {
        let selector = TenantSelector::All { after: after.into(), limit: 2 };
        let (page, more) = tenants(&world.rows, &TOKEN, &selector).unwrap();
        (page.into_iter().map(|info| info.name).collect::<Vec<_>>(), more)
    };
    assert_eq!(page(""), (vec!["Größe & Co.".to_owned(), "a".to_owned()], true));
    assert_eq!(page("a"), (vec!["b".to_owned(), "default".to_owned()], false));
}

#[test]
fn tenant_deletion_is_immediate_with_batched_cleanup() {
    let mut world = World::with_two_tenants();
    let files = DELETE_BATCH_MAX + 30;
    for file_number in 0..files {
        let file = put(
            &format!("d{}/f{file_number}", file_number % 7),
            with_copy(file_number as u64 % 5, 0x100 + file_number as u128),
        );
        let command = ClientCommand { token: token(1), ..world.command(Action::PutFile(file)) };
        world.send(&command).unwrap();
    }
    world.act_as(token(2), Action::PutFile(put("f", with_copy(1, 1)))).unwrap();
    let add = AddReferences {
        manifest: ManifestId::from_random(1),
        first_number: 0,
        first_offset: 0,
        chunks: vec![ChunkRef { chunk: chunk(9), new_copy: Some(copy(9)) }],
    };
    world.act_as(token(1), Action::AddReferences(add)).unwrap();

    let command = world.command(delete_tenant(tenant_id(1)));
    assert_eq!(world.send(&command), Ok(Answer::Tenant { id: tenant_id(1) }));
    assert_eq!(world.readable_size(token(1), "d1/f1"), Err(ErrorCode::Unauthenticated));
    assert_eq!(world.reads_in(Caller::new(TOKEN, Some(tenant_id(1))), ""), Err(ErrorCode::NotFound));
    let deleted = world.tenants(TenantSelector::Deleted);
    assert_eq!((deleted[0].name.as_str(), deleted[0].usage.files), ("a", files as u64));
    // The name can be reused immediately, but only with a new id.
    assert_eq!(world.act(create("a", 1)), Err(ErrorCode::InvalidArgument));
    world.act(create("a", 3)).unwrap();
    world.act(create_key(tenant_id(3), "first", 3, Access::Write)).unwrap();
    assert_eq!(world.readable_size(token(3), "d1/f1"), Err(ErrorCode::NotFound));
    // A retry of the deletion does not affect the new tenant.
    assert_eq!(world.send(&command), Ok(Answer::Tenant { id: tenant_id(1) }));
    assert_eq!(world.act(delete_tenant(tenant_id(1))), Err(ErrorCode::NotFound));

    assert_eq!(world.op(Op::ClearTenants), Reply::Progress { done: DELETE_BATCH_MAX as u64, more: true });
    assert!(world.sweep() > 3);
    assert!(world.tenants(TenantSelector::Deleted).is_empty());
    let mentions_tenant = |key: &&Vec<u8>| key.windows(16).any(|part| part == tenant_id(1).as_bytes());
    assert_eq!(world.rows.keys().find(mentions_tenant), None, "the deleted tenant must leave no rows");
    assert_eq!(world.readable_size(token(2), "f"), Ok(101));
    assert_eq!(world.readable_size(token(3), ""), Ok(0));
    assert_eq!(world.counters().references, 1);
}

/// The reference model's view of one tenant.
#[derive(Default)]
struct TenantModel {
    id: u128,
    files: BTreeMap<String, u64>,
}

/// Tenants are created and deleted at random, and each sees only its own files.
#[test]
fn random_tenants_stay_isolated() {
    for seed in 0..12 {
        println!("seed {seed}");
        let mut rng = StdRng::seed_from_u64(seed);
        let mut world = World::new();
        let mut model: BTreeMap<u8, TenantModel> = BTreeMap::new();
        for step in 1..400u128 {
            let tenant_number = rng.random_range(1..5u8);
            let action = match rng.random_range(0..12) {
                0 => {
                    let created = world.act(create(&format!("t{tenant_number}"), step));
                    assert_eq!(created.is_ok(), !model.contains_key(&tenant_number));
                    if created.is_ok() {
                        world.act(create_key(tenant_id(step), "k", tenant_number, Access::Write)).unwrap();
                        model.insert(tenant_number, TenantModel { id: step, ..TenantModel::default() });
                    }
                    continue;
                }
                1 if rng.random_range(0..3) == 0 => {
                    if let Some(removed) = model.remove(&tenant_number) {
                        world.act(delete_tenant(tenant_id(removed.id))).unwrap();
                    }
                    continue;
                }
                2 | 3 => {
                    let op = if rng.random() { Op::Drain } else { Op::ClearTenants };
                    world.op(op);
                    continue;
                }
                4 | 5 => delete(&format!("f{}", rng.random_range(0..4)), false),
                _ => {
                    let content = with_copy(rng.random_range(0..5), rng.random());
                    Action::PutFile(put(&format!("f{}", rng.random_range(0..4)), content))
                }
            };
            let result = world.act_as(token(tenant_number), action.clone());
            let Some(tenant) = model.get_mut(&tenant_number) else {
                assert_eq!(result, Err(ErrorCode::Unauthenticated));
                continue;
            };
            match action {
                Action::PutFile(PutFile { path, content: NewContent::Chunk(request), .. }) => {
                    result.unwrap();
                    tenant.files.insert(path, u64::from(request.chunk.size));
                }
                Action::Delete(removed) => {
                    assert_eq!(result.is_ok(), tenant.files.remove(&removed.path).is_some())
                }
                other => panic!("{other:?}"),
            }
            for (tenant_number, tenant) in &model {
                let (entries, _) =
                    query::list(&world.rows, &token(*tenant_number), &ListQuery::default()).unwrap();
                let seen: BTreeMap<_, _> =
                    entries.into_iter().map(|entry| (entry.path, entry.size)).collect();
                assert_eq!(seen, tenant.files, "files visible to tenant {tenant_number}");
            }
        }
        for tenant in model.into_values() {
            world.act(delete_tenant(tenant_id(tenant.id))).unwrap();
        }
        world.sweep();
        assert_eq!(world.counters().references, 0);
    }
}

/// A client that deletes a tenant by name cannot resolve the same id again for a retry.
#[test]
fn retried_delete_returns_original_tenant() {
    let mut world = World::with_two_tenants();
    let delete_idempotently = |tenant| {
        let idempotency = Some(Idempotency { key: "k".to_owned(), fingerprint: [1; 32] });
        Action::Administer(Administer { change: Change::DeleteTenant { tenant }, idempotency })
    };
    for target in [tenant_id(1), tenant_id(7), tenant_id(2)] {
        assert_eq!(world.act(delete_idempotently(target)), Ok(Answer::Tenant { id: tenant_id(1) }));
    }
    assert_eq!(world.readable_size(token(2), ""), Ok(0), "another tenant still exists");
}
