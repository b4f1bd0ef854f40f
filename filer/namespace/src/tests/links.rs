//! Tests of links between tenants: who may create them, and what access they give.
//!
//! Test content `n` has 100 + `n` bytes. Driver methods take the number of the acting tenant, or its token,
//! first. `TOKEN` is the administrator's token.
//!
//! `with_copy(content, copy_id)` is a content with a newly uploaded copy. `share_of(path, share_number)`
//! describes a share, and `driver.import(tenant, share_number, target)` imports it. `link(owner, owner_path,
//! link_path, id_seed)` creates a link to a path of the tenant `owner`. `resolved_size(tenant, tree, path)`
//! reads a path as that tenant. The flag of `delete` means recursive.

use std::collections::BTreeMap;

use hay_metadata::review::ReviewChange;
use hay_permissions::Relation;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::access::permissions::{Grantee, PermissionChange, SetPermission};
use crate::features::shares::{Sharing, SharingChange};
use crate::model::follower::Follower;
use crate::model::link_suite::{check_links, grant, link, revoke};
use crate::model::multi_tenant::{MultiTenant, code as with_error_code, share_of, tenant_id, token};
use crate::model::principal_suite::{create, create_user_key, permit, principal_id, user, user_token};
use crate::tree::follow::resolve_write_target;

mod renames;

const VIEWER: Relation = Relation::VIEWER;
const EDITOR: Relation = Relation::EDITOR;

fn rename(from: &str, to: &str, batch_size: u32) -> Action {
    Action::Rename(Rename {
        from: from.to_owned(),
        to: to.to_owned(),
        replace: false,
        condition: Condition::default(),
        directory_seed: 0x5000,
        batch_size,
        idempotency: None,
    })
}

fn new_file(path: &str, content: u64) -> Action {
    let id_seed = u128::from(content) << 110;
    let (entry_id, directory_seed) = (EntryId::from_random(id_seed), id_seed + 1);
    Action::PutFile(PutFile { entry_id, directory_seed, ..put(path, with_copy(content, content.into())) })
}

/// Tenant 1 has files. Tenant 2 has one link to a file and one to their directory.
fn with_links(rows: &mut MemoryRows) -> MultiTenant<'_> {
    let mut driver = MultiTenant::open(rows, 3);
    driver.put(1, "dir/f", with_copy(1, 100));
    driver.put(1, "dir/sub/g", with_copy(2, 101));
    driver.put(2, "own/x", NewContent::Empty);
    driver.act(1, grant("dir", 2, VIEWER)).unwrap();
    driver.act(2, link(1, "dir/f", "own/f", 1)).unwrap();
    driver.act(2, link(1, "dir", "own/dir", 2)).unwrap();
    driver
}

#[test]
fn link_conformance() {
    check_links(&mut MemoryRows::new());
}

#[test]
fn resolve_follows_link_and_reports_target() {
    let mut rows = MemoryRows::new();
    let driver = with_links(&mut rows);
    for (path, expected) in [
        ("own/f", Ok(101)),
        ("own/dir", Ok(0)),
        ("own/dir/", Ok(0)),
        ("own/dir/f", Ok(101)),
        ("own/dir/sub/g", Ok(102)),
        ("own/dir/nothing", Err(ErrorCode::NotFound)),
        ("own/dir/sub", Err(ErrorCode::IsDirectory)),
        ("own/dir/f/", Err(ErrorCode::NotDirectory)),
        ("own/f/below", Err(ErrorCode::NotDirectory)),
        ("own/x/below", Err(ErrorCode::NotFound)),
    ] {
        assert_eq!(driver.resolved_size(2, 2, path), expected, "{path}");
    }
    let found = query::resolve(&rows, &token(2), "own/dir/sub/g", ChunkRange::default()).unwrap().0;
    let write_target = found.link.unwrap();
    assert_eq!((found.path.as_str(), found.kind), ("own/dir/sub/g", EntryKind::File));
    assert_eq!(
        (write_target.tenant, write_target.tenant_name.as_str(), write_target.path.as_str()),
        (tenant_id(1), "t1", "dir/sub/g")
    );
    let caller = Caller::new(token(2), None);
    let write_target =
        |path| with_error_code(resolve_write_target(&rows, caller, path)).map(|(_, path)| path);
    assert_eq!(write_target("own/f"), Ok("dir/f".to_owned()));
    assert_eq!(
        (write_target("own/dir"), write_target("own/dir/")),
        (Ok("dir".to_owned()), Ok("dir/".to_owned()))
    );
    assert_eq!(write_target("own/dir/new/one"), Ok("dir/new/one".to_owned()), "the target need not exist");
    assert_eq!(write_target("own/x"), Err(ErrorCode::NotFound));
}

#[test]
fn linked_directory_listing_paginates() {
    let mut rows = MemoryRows::new();
    with_links(&mut rows);
    for recursive in [false, true] {
        let (mut seen, mut after) = (Vec::new(), String::new());
        loop {
            let query = ListQuery {
                directory: "own/dir/".into(),
                recursive,
                limit: 1,
                after,
                ..ListQuery::default()
            };
            let (entries, more) = query::list(&rows, &token(2), &query).unwrap();
            assert_eq!(entries.len(), 1);
            after = entries[0].path["own/dir/".len()..].to_owned();
            seen.push(entries[0].path.clone());
            if !more {
                break;
            }
        }
        let all = ["own/dir/f", "own/dir/sub/", "own/dir/sub/g"];
        assert_eq!(seen, all[..if recursive { 3 } else { 2 }]);
    }
}

#[test]
fn link_grants_no_access() {
    let mut rows = MemoryRows::new();
    let mut driver = with_links(&mut rows);
    // A restricted caller in the link's tree sees its name, but neither its target's path nor its content.
    driver.act(2, grant("own", 3, VIEWER)).unwrap();
    for path in ["own/f", "own/dir/f", "own/dir/nothing", "own/f/below"] {
        assert_eq!(driver.resolved_size(3, 2, path), Err(ErrorCode::NotFound), "{path}");
    }
    let listing = driver.list_with_targets(3, 2, "own/").unwrap();
    assert!(listing.contains(&("own/f".to_owned(), None)), "{listing:?}");
    let listing = driver.list_with_targets(2, 2, "own/").unwrap();
    assert!(listing.contains(&("own/f".to_owned(), Some("t1:dir/f".to_owned()))), "{listing:?}");
    // Any caller with access to the target can read through the link, including the target's owner.
    driver.act(1, grant("dir/f", 3, VIEWER)).unwrap();
    assert_eq!(
        (driver.resolved_size(3, 2, "own/f"), driver.resolved_size(3, 2, "own/dir/f")),
        (Ok(101), Ok(101))
    );
    assert_eq!(driver.resolved_size(3, 2, "own/dir/sub/g"), Err(ErrorCode::NotFound));
    driver.act(2, grant("own", 1, VIEWER)).unwrap();
    assert_eq!(driver.resolved_size(1, 2, "own/dir/sub/g"), Ok(102));
    // A link itself cannot be granted or shared.
    assert_eq!(driver.act(2, grant("own/f", 3, VIEWER)), Err(ErrorCode::IsLink));
    assert_eq!(driver.share(2, share_of("own/f", 1)), Err(ErrorCode::Forbidden));
}

#[test]
fn only_link_owner_learns_why_it_is_broken() {
    let mut rows = MemoryRows::new();
    let mut driver = with_links(&mut rows);
    let link_results = |driver: &MultiTenant<'_>| {
        [driver.resolved_size(2, 2, "own/f"), driver.resolved_size(2, 2, "own/dir/sub/g")]
    };
    let (revoked, dangling) = (Err(ErrorCode::LinkRevoked), Err(ErrorCode::LinkDangling));
    driver.act(2, grant("own", 1, Relation::EDITOR)).unwrap();
    let foreign_caller = Caller::new(token(1), Some(tenant_id(2)));
    let write_target = view(driver.engine, |rows| {
        with_error_code(resolve_write_target(rows, foreign_caller, "own/dir/new"))
    });
    assert_eq!(
        write_target,
        Err(ErrorCode::NotFound),
        "a link in another tenant's tree cannot redirect writes"
    );
    driver.act(1, revoke("dir", 2)).unwrap();
    assert_eq!(link_results(&driver), [revoked, revoked]);
    let caller = Caller::new(token(2), None);
    let write_target =
        view(driver.engine, |rows| with_error_code(resolve_write_target(rows, caller, "own/f")));
    assert_eq!(write_target, Err(ErrorCode::LinkRevoked));
    // A replacement of the link's original file is not revealed.
    driver.act(1, delete("dir/f", false)).unwrap();
    assert_eq!(link_results(&driver), [dangling, revoked]);
    driver.act(1, new_file("dir/f", 7)).unwrap();
    assert_eq!(link_results(&driver), [dangling, revoked]);
    // A link points to a path, so a caller with access sees whatever is there now.
    driver.act(1, grant("dir", 2, VIEWER)).unwrap();
    assert_eq!(link_results(&driver), [Ok(107), Ok(102)]);
    driver.act(1, rename("dir/", "moved/", 1)).unwrap();
    assert_eq!(link_results(&driver), [dangling, Ok(102)], "only a link to a directory follows a rename");
    for _ in 0..5 {
        driver.op(Op::MoveEntries { tenant: tenant_id(1), entries: 1 });
    }
    driver.act(1, rename("moved/", "dir/", 100)).unwrap();
    assert_eq!(link_results(&driver), [Ok(107), Ok(102)]);
    driver.administer(Change::DeleteTenant { tenant: tenant_id(1) }).unwrap();
    assert_eq!(link_results(&driver), [dangling, dangling]);
    driver.sweep();
    assert_eq!(link_results(&driver), [dangling, dangling]);
}

#[test]
fn link_by_ordinary_user_is_read_only() {
    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open(&mut rows, 2);
    driver.change_principals(TOKEN, create(1, "ann", PrincipalKind::User(Role::Member))).unwrap();
    driver.change_principals(TOKEN, create_user_key(1, "ann", Access::Write)).unwrap();
    driver.put(1, "in/x", NewContent::Empty);
    driver.act(1, permit("in", Grantee::Named(user("ann")), EDITOR)).unwrap();
    driver.put(2, "trap/x", NewContent::Empty);
    driver.act(2, grant("trap", 1, EDITOR)).unwrap();
    let ann = Grantee::Key { tenant: tenant_id(1).to_string(), principal: principal_id(1) };
    driver.act(2, permit("trap", ann, EDITOR)).unwrap();
    driver.act_as(user_token(1), link(2, "trap", "in/reports", 8)).unwrap();
    let write_target = |driver: &MultiTenant<'_>, path: &str| {
        let caller = Caller::new(token(1), None);
        view(driver.engine, |rows| with_error_code(resolve_write_target(rows, caller, path)))
            .map(|(_, path)| path)
    };
    assert_eq!(
        driver.resolved_size(1, 1, "in/reports/x"),
        Ok(0),
        "callers with access can read through the link"
    );
    for path in ["in/reports/new", "in/reports/x", "in/reports"] {
        assert_eq!(write_target(&driver, path), Err(ErrorCode::IsLink), "{path}");
    }
    // Renaming the link changes nothing. A link that the tenant itself creates is writable.
    driver.act(1, rename("in/reports", "in/other", 1)).unwrap();
    assert_eq!(write_target(&driver, "in/other/new"), Err(ErrorCode::IsLink));
    driver.act(1, link(2, "trap", "in/reports", 9)).unwrap();
    assert_eq!(write_target(&driver, "in/reports/new"), Ok("trap/new".to_owned()));
}

/// An administrator may write anywhere, so other tenants could otherwise redirect its writes by planting
/// links.
#[test]
fn administrator_write_through_link_needs_tenant_access() {
    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open(&mut rows, 2);
    driver.put(2, "pub/x", with_copy(1, 100));
    driver.act(2, grant("pub", 1, VIEWER)).unwrap();
    driver.act_as(TOKEN, new_file("inbox/there", 3)).unwrap();
    driver.act_as(TOKEN, grant("inbox", 1, EDITOR)).unwrap();
    let inbox = Caller::new(token(1), Some(tenant()));
    driver.in_tree(inbox, link(2, "pub", "inbox/out", 4)).unwrap();
    let accept = ReviewChange::AcceptLink {
        path: "inbox/out".into(),
        target_tree: tenant_id(2),
        target_path: "pub".into(),
    };
    driver.act_as(TOKEN, Action::Review(accept)).unwrap();
    let write_target = |driver: &MultiTenant<'_>| {
        view(driver.engine, |rows| {
            with_error_code(resolve_write_target(rows, Caller::from(&TOKEN), "inbox/out/x"))
        })
        .map(|(_, path)| path)
    };
    assert_eq!(write_target(&driver), Err(ErrorCode::IsLink));
    let read = view(driver.engine, |rows| {
        with_error_code(query::resolve(rows, &TOKEN, "inbox/out/x", ChunkRange::default()))
    });
    assert_eq!(read.map(|(entry, _)| entry.size), Ok(101), "reads through the link still work");
    let own_tenant = Grantee::Tenant { name: tenant().to_string() };
    driver.act(2, permit("pub", own_tenant, EDITOR)).unwrap();
    assert_eq!(write_target(&driver), Ok("pub/x".to_owned()));
}

#[test]
fn link_creation_requires_access_on_both_sides() {
    let mut rows = MemoryRows::new();
    let mut driver = with_links(&mut rows);
    driver.put(2, "own/there", NewContent::Empty);
    for (source, target, refused) in [
        ("dir/f", "own/there", ErrorCode::AlreadyExists),
        ("dir/f", "own", ErrorCode::AlreadyExists),
        ("dir/f", "own/f", ErrorCode::AlreadyExists),
        ("dir/f", "own/there/below", ErrorCode::NotDirectory),
        ("dir/f", "own/dir/below", ErrorCode::IsLink),
        ("dir/f", "", ErrorCode::InvalidPath),
        ("dir/f", "a/../b", ErrorCode::InvalidPath),
        ("dir/nothing", "new", ErrorCode::NotFound),
        ("secret", "new", ErrorCode::NotFound),
    ] {
        assert_eq!(driver.act(2, link(1, source, target, 3)), Err(refused), "{source} {target}");
    }
    assert_eq!(
        driver.act(2, link(2, "own/there", "new", 3)),
        Err(ErrorCode::InvalidArgument),
        "link within one tree"
    );
    assert_eq!(driver.act(2, link(9, "f", "new", 3)), Err(ErrorCode::NotFound), "nonexistent tree");

    // A link cannot point to another link, so there are no cycles.
    driver.act(2, grant("own", 1, EDITOR)).unwrap();
    for source in ["own/f", "own/dir", "own/dir/sub", "own/dir/sub/g"] {
        assert_eq!(driver.act(1, link(2, source, "dir/back", 3)), Err(ErrorCode::IsLink), "{source}");
    }
    driver.act(1, link(2, "own", "dir/back", 4)).unwrap();
    assert_eq!(driver.resolved_size(1, 1, "dir/back/there"), Ok(0));
    for path in ["own/dir/back", "own/dir/back/there", "own/dir/back/dir/back"] {
        assert_eq!(driver.resolved_size(2, 2, path), Err(ErrorCode::IsLink), "{path}");
    }
    let listing = driver.list_with_targets(2, 2, "own/dir/").unwrap();
    assert_eq!(
        listing.iter().find(|(path, _)| path == "own/dir/back"),
        Some(&("own/dir/back".to_owned(), None))
    );

    // The requested relation is granted only if the caller may grant it.
    let editor_link = |owner, source: &str, target: &str, id_seed| {
        let Action::Sharing(Sharing { change: SharingChange::Link(mut link), .. }) =
            link(owner, source, target, id_seed)
        else {
            panic!("expected a link")
        };
        link.relation = EDITOR;
        Action::Sharing(Sharing { change: SharingChange::Link(link), idempotency: None })
    };
    assert_eq!(driver.act(2, editor_link(1, "dir/f", "edited", 5)), Err(ErrorCode::Forbidden));
    assert_eq!(driver.act_in(2, 1, new_file("dir/f", 21)), Err(ErrorCode::Forbidden));
    driver.act_in(1, 2, editor_link(1, "dir/f", "own/edited", 6)).unwrap();
    driver.act_in(2, 1, new_file("dir/f", 22)).unwrap();
    assert_eq!(driver.act_in(2, 1, new_file("dir/sub/g", 23)), Err(ErrorCode::Forbidden));
    // A grant with an expiry does not prevent the link's permanent grant.
    let to = Grantee::Tenant { name: tenant_id(2).to_string() };
    let change = PermissionChange::Grant { relation: VIEWER, expires_ms: Some(driver.wall_ms + 5_000) };
    driver.put(1, "late", with_copy(9, 900));
    driver
        .act(1, Action::SetPermission(SetPermission { path: "late".into(), to, change, idempotency: None }))
        .unwrap();
    driver.act_in(1, 2, link(1, "late", "own/late", 7)).unwrap();
    driver.wall_ms += 10_000;
    driver.op(Op::Tick);
    assert_eq!(driver.resolved_size(2, 2, "own/late"), Ok(109));
}

#[test]
fn commands_do_not_follow_links() {
    let mut rows = MemoryRows::new();
    let mut driver = with_links(&mut rows);
    driver.act(1, grant("dir", 2, Relation::OWNER)).unwrap();
    let listing_before = driver.list_with_targets(1, 1, "");
    let make_directory = |path: &str| {
        let (entry_id, directory_seed) = (EntryId::from_random(0x7000), 0x8000);
        let path = path.to_owned();
        Action::MakeDirectory(MakeDirectory {
            path,
            entry_id,
            directory_seed,
            exist_ok: true,
            idempotency: None,
        })
    };
    for action in [
        new_file("own/f", 31),
        new_file("own/dir/new", 31),
        new_file("own/dir/f", 31),
        new_file("own/dir/sub/deep/new", 31),
        make_directory("own/dir/"),
        make_directory("own/dir/new/"),
        delete("own/dir/", true),
        delete("own/dir/f", false),
        delete("own/dir/sub/", true),
        rename("own/dir/", "other/", 10),
        rename("own/dir/f", "other", 10),
        rename("own/x", "own/dir/x", 10),
    ] {
        assert_eq!(driver.act(2, action.clone()), Err(ErrorCode::IsLink), "{action:?}");
    }
    // A link can be renamed and replaced like any file.
    driver.act(2, rename("own/f", "own/named", 10)).unwrap();
    driver.act(2, rename("own/", "mine/", 10)).unwrap();
    assert_eq!(
        (driver.resolved_size(2, 2, "mine/named"), driver.resolved_size(2, 2, "mine/dir/f")),
        (Ok(101), Ok(101))
    );
    let Action::Rename(overwrite) = rename("mine/x", "mine/named", 10) else { panic!("expected a rename") };
    driver.act(2, Action::Rename(Rename { replace: true, ..overwrite })).unwrap();
    assert_eq!(driver.resolved_size(2, 2, "mine/named"), Ok(0));
    driver.act(2, delete("mine/", true)).unwrap();
    assert_eq!(driver.list_with_targets(1, 1, ""), listing_before);
}

#[test]
fn import_skips_links() {
    let mut rows = MemoryRows::new();
    let mut driver = with_links(&mut rows);
    driver.share(2, share_of("own/", 1)).unwrap();
    let (totals, more) = driver.import(3, 1, "in").unwrap();
    assert_eq!((totals.files, totals.skipped, more), (1, 2, false));
    assert_eq!(
        driver.list_with_targets(3, 3, ""),
        Ok(vec![("in/".to_owned(), None), ("in/x".to_owned(), None)])
    );
    // A link cannot pass on a revocable file either.
    driver.act(3, grant("in", 1, VIEWER)).unwrap();
    assert_eq!(driver.act(1, link(3, "in/x", "x", 3)), Err(ErrorCode::Forbidden));
    driver.act(1, link(3, "in", "in", 4)).unwrap();
    assert_eq!(driver.resolved_size(1, 1, "in/x"), Err(ErrorCode::Forbidden));
}

/// The reference model's view of an entry: a file's size, or a link's target.
#[derive(Debug, Clone, PartialEq)]
enum EntryModel {
    File(u64),
    Link { from: u8, path: String, id: u64 },
}

#[derive(Default)]
struct LinkModel {
    /// Maps (tenant, path) to the id and model of the entry.
    entries: BTreeMap<(u8, String), (u64, EntryModel)>,
    /// Grants as (file id, grantee). `directory_grants` holds those on `d/` as (owner, grantee).
    file_grants: Vec<(u64, u8)>,
    directory_grants: Vec<(u8, u8)>,
}

impl LinkModel {
    fn can_read(&self, reader: u8, owner: u8, path: &str) -> bool {
        let existing = self.entries.get(&(owner, path.to_owned()));
        reader == owner
            || (path.starts_with("d/") && self.directory_grants.contains(&(owner, reader)))
            || existing.is_some_and(|(id, _)| self.file_grants.contains(&(*id, reader)))
    }

    fn read(&self, reader: u8, path: &str) -> Result<u64, ErrorCode> {
        match self.entries.get(&(reader, path.to_owned())) {
            None => Err(ErrorCode::NotFound),
            Some((_, EntryModel::File(bytes))) => Ok(*bytes),
            Some((_, EntryModel::Link { from, path, id })) => {
                let existing = self.entries.get(&(*from, path.clone()));
                match existing {
                    _ if !self.can_read(reader, *from, path) => match existing {
                        Some((current_id, _)) if current_id == id => Err(ErrorCode::LinkRevoked),
                        _ => Err(ErrorCode::LinkDangling),
                    },
                    Some((_, EntryModel::File(bytes))) => Ok(*bytes),
                    Some((_, EntryModel::Link { .. })) => Err(ErrorCode::IsLink),
                    None => Err(ErrorCode::LinkDangling),
                }
            }
        }
    }
}

/// Three tenants store, remove, rename, grant, revoke and link in random order. Reads must match the
/// reference model, and a feed follower must match its tree.
#[test]
fn random_links_match_model() {
    const PATHS: [&str; 4] = ["a", "b", "d/a", "d/b"];
    let mut outcome_counts = BTreeMap::new();
    for seed in 0..8 {
        println!("seed {seed}");
        let mut rng = StdRng::seed_from_u64(seed);
        let mut rows = MemoryRows::new();
        let mut driver = MultiTenant::open(&mut rows, 3);
        let mut model = LinkModel::default();
        for tenant in 1..=3 {
            driver.put(tenant, "d/stays", NewContent::Empty);
        }
        let mut follower = Follower::begin(driver.engine, token(1));
        for step in 1..300u64 {
            let (tenant, other_tenant) = (rng.random_range(1..=3), rng.random_range(1..=3));
            let path = PATHS[rng.random_range(0..4)];
            let second_path = PATHS[rng.random_range(0..4)];
            let (entry_key, other_entry_key) =
                ((tenant, path.to_owned()), (other_tenant, second_path.to_owned()));
            match rng.random_range(0..12) {
                0..=2 => {
                    let put = driver.act(tenant, new_file(path, step)).map(drop);
                    let is_link = matches!(model.entries.get(&entry_key), Some((_, EntryModel::Link { .. })));
                    assert_eq!(put, if is_link { Err(ErrorCode::IsLink) } else { Ok(()) });
                    if !is_link {
                        // A replaced file keeps its id.
                        let id = model.entries.get(&entry_key).map_or(step, |(id, _)| *id);
                        model.entries.insert(entry_key, (id, EntryModel::File(100 + step)));
                    }
                }
                3 => assert_eq!(
                    driver.act(tenant, delete(path, false)).is_ok(),
                    model.entries.remove(&entry_key).is_some()
                ),
                4 => {
                    let destination = (tenant, second_path.to_owned());
                    let should_succeed =
                        model.entries.contains_key(&entry_key) && !model.entries.contains_key(&destination);
                    assert_eq!(driver.act(tenant, rename(path, second_path, 10)).is_ok(), should_succeed);
                    if should_succeed {
                        let entry = model.entries.remove(&entry_key).unwrap();
                        model.entries.insert(destination, entry);
                    }
                }
                5 if tenant != other_tenant => {
                    let is_file = matches!(model.entries.get(&entry_key), Some((_, EntryModel::File(_))));
                    assert_eq!(driver.act(tenant, grant(path, other_tenant, VIEWER)).is_ok(), is_file);
                    model.file_grants.extend(
                        model.entries.get(&entry_key).filter(|_| is_file).map(|(id, _)| (*id, other_tenant)),
                    );
                }
                6 if tenant != other_tenant => {
                    let id = model.entries.get(&entry_key).map(|(id, _)| *id);
                    let grants_before = model.file_grants.len();
                    model.file_grants.retain(|(file, grantee)| Some(*file) != id || *grantee != other_tenant);
                    assert_eq!(
                        driver.act(tenant, revoke(path, other_tenant)).is_ok(),
                        model.file_grants.len() < grants_before
                    );
                }
                7 if tenant != other_tenant => {
                    driver.act(tenant, grant("d", other_tenant, VIEWER)).unwrap();
                    model.directory_grants.push((tenant, other_tenant));
                }
                8 if tenant != other_tenant => {
                    let grants_before = model.directory_grants.len();
                    model
                        .directory_grants
                        .retain(|owner_and_grantee| *owner_and_grantee != (tenant, other_tenant));
                    assert_eq!(
                        driver.act(tenant, revoke("d", other_tenant)).is_ok(),
                        model.directory_grants.len() < grants_before
                    );
                }
                _ if tenant != other_tenant => {
                    let is_created = driver.act(tenant, link(other_tenant, second_path, path, step)).is_ok();
                    let source = model
                        .entries
                        .get(&other_entry_key)
                        .filter(|_| model.can_read(tenant, other_tenant, second_path));
                    let should_succeed = matches!(source, Some((_, EntryModel::File(_))))
                        && !model.entries.contains_key(&entry_key);
                    assert_eq!(is_created, should_succeed, "{tenant} {path} to {other_entry_key:?}");
                    if should_succeed {
                        let id = source.unwrap().0;
                        model.entries.insert(
                            entry_key,
                            (step, EntryModel::Link { from: other_tenant, path: second_path.to_owned(), id }),
                        );
                    }
                }
                _ => {
                    driver.sweep();
                    driver.op(Op::Expire);
                }
            }
            for (tenant, path) in (1..=3).flat_map(|tenant| PATHS.map(|path| (tenant, path))) {
                let expected = model.read(tenant, path);
                assert_eq!(
                    driver.resolved_size(tenant, tenant, path),
                    expected,
                    "step {step}: {tenant} {path}"
                );
                *outcome_counts.entry(expected.map(drop).map_err(|code| code.as_str())).or_insert(0) += 1;
            }
            follower.catch_up(driver.engine, 7).unwrap();
            follower.check(driver.engine);
        }
    }
    // The histories must cover found, missing, revoked and dangling results.
    assert!(outcome_counts.len() >= 4, "{outcome_counts:?}");
}
