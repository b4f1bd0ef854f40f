//! Compares cached permission decisions with uncached checks.

use hay_common::ids::EntryId;
use hay_common::random::SeededRandom;
use hay_metadata::undo::Address;
use hay_namespace::model::multi_tenant::{MultiTenant, code, tenant_id, token};
use hay_namespace::model::principal_suite::{
    add, create, create_user_key, delete_principal, group, remove, set_role, user, user_token,
};
use hay_namespace::permissions::{Grantee, PermissionChange, SetPermission, identify};
use hay_namespace::rows::ClockedRows;
use hay_permissions::Relation;

use super::*;

const PATHS: [&str; 9] = ["", "a", "d/", "d/one", "d/sub/", "d/sub/two", "e/sub/two", "e/", "nowhere/x"];

fn grantee(choice: u64) -> Grantee {
    match choice % 6 {
        0 => Grantee::Everybody,
        1 | 2 => Grantee::Tenant { name: "t2".to_owned() },
        3 => Grantee::Named(group("staff")),
        _ => Grantee::Named(user("ann")),
    }
}

/// Applies a random command that may change permissions.
fn change(driver: &mut MultiTenant<'_>, random_below: &dyn Fn(u64) -> u64) {
    let path = PATHS[random_below(PATHS.len() as u64) as usize].to_owned();
    let permit = |path, change| {
        Action::SetPermission(SetPermission { path, to: grantee(random_below(6)), change, idempotency: None })
    };
    let _ = match random_below(14) {
        0..4 => {
            let relation = [Relation::VIEWER, Relation::EDITOR, Relation::OWNER][random_below(3) as usize];
            let expires_ms = (random_below(3) == 0).then_some(driver.wall_ms + 2_000);
            driver.act(1, permit(path, PermissionChange::Grant { relation, expires_ms }))
        }
        4 | 5 => driver.act(1, permit(path, PermissionChange::Revoke { relation: None })),
        6 => {
            let (from, to) = if random_below(2) == 0 { ("d/", "e/") } else { ("e/", "d/") };
            let (from, to, batch_size) =
                (from.to_owned(), to.to_owned(), if random_below(2) == 0 { 1 } else { 1_000 });
            let directory_seed = u128::from(random_below(u64::MAX)) << 40;
            let (condition, idempotency) = (Condition::default(), None);
            let rename = Rename {
                from,
                to,
                replace: random_below(2) == 0,
                condition,
                directory_seed,
                batch_size,
                idempotency,
            };
            driver.act(1, Action::Rename(rename))
        }
        7 => {
            driver.op(Op::MoveEntries { tenant: tenant_id(1), entries: 1 });
            Ok(Answer::Done)
        }
        8 => {
            let delete = Delete { path, condition: Condition::default(), recursive: true, idempotency: None };
            driver.act(1, Action::Delete(delete))
        }
        9 => driver.change_principals(TOKEN, add("staff", user("ann"))),
        10 => driver.change_principals(TOKEN, remove("staff", user("ann"))),
        11 => driver.change_principals(TOKEN, delete_principal(group("staff"))).and_then(|_| {
            driver
                .change_principals(TOKEN, create(50 + random_below(200) as u8, "staff", PrincipalKind::Group))
        }),
        12 => driver.change_principals(
            TOKEN,
            set_role("ann", if random_below(2) == 0 { Role::Manager } else { Role::Member }),
        ),
        _ => driver.administer(Change::SuspendTenant { tenant: tenant_id(1) }),
    };
    // Keep the tenant active and its files present most of the time.
    if random_below(3) > 0 {
        let _ = driver.administer(Change::ResumeTenant { tenant: tenant_id(1) });
    }
    for (path, content) in [("a", 1), ("d/one", 2), ("d/sub/two", 3)] {
        if random_below(3) == 0 {
            let ids = u128::from(random_below(u64::MAX)) << 50;
            let file = put(path, with_copy(content, ids + 1));
            let file = PutFile { entry_id: EntryId::from_random(ids + 2), directory_seed: ids + 3, ..file };
            let _ = driver.act(1, Action::PutFile(file));
        }
    }
    driver.wall_ms += random_below(1_000);
    driver.op(Op::Tick);
}

#[test]
fn cached_decisions_match_uncached_checks() {
    let (mut cache_hits, mut refused) = (0, 0);
    for seed in 0..4 {
        let random = SeededRandom::shared(seed);
        let random_below = |below: u64| random.u64() % below;
        let dir = tempfile::tempdir().unwrap();
        let mut engine = TestStore::open(&dir.path().join("filer"));
        let shared = engine.shared();
        let mut driver = MultiTenant::open(&mut engine, 2);
        driver.change_principals(TOKEN, create(1, "ann", PrincipalKind::User(Role::Member))).unwrap();
        driver.change_principals(TOKEN, create_user_key(1, "ann", Access::Write)).unwrap();
        driver.change_principals(TOKEN, create(2, "staff", PrincipalKind::Group)).unwrap();
        for step in 0..80 {
            change(&mut driver, &random_below);
            let clock_ms = driver.wall_ms;
            for (reader, tree) in [(user_token(1), None), (token(2), Some(tenant_id(1))), (token(1), None)] {
                let caller = Caller::new(reader, tree);
                for path in PATHS {
                    let query = |rows: &dyn Rows| {
                        code(query::resolve(
                            &ClockedRows { rows, clock_ms },
                            caller,
                            path,
                            ChunkRange::default(),
                        ))
                    };
                    // The first lookup fills the cache for the second.
                    let [first, next] = [(); 2].map(|()| {
                        let view = shared.view();
                        let rows = SnapshotRows::new(&view, ReadMode::Disk);
                        let identified = identify(&rows, caller);
                        let is_cached = identified.is_ok_and(|requester| {
                            requester.restricted_home.is_some()
                                && requester.has_cached_access(&rows, &Address::parse(path))
                        });
                        cache_hits += u32::from(is_cached);
                        query(&rows)
                    });
                    let uncached = query(&shared.db().latest());
                    refused += u32::from(uncached.is_err());
                    assert_eq!(
                        (&first, &next),
                        (&uncached, &uncached),
                        "seed {seed}, step {step}, {path:?} by {caller:?}"
                    );
                }
            }
        }
    }
    assert!(cache_hits > 100 && refused > 100, "{cache_hits} {refused}");
}
