//! Tests of links between tenants: who may create them, and what access they give.

use std::collections::BTreeMap;

use hay_permissions::Relation;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::links::place_of;
use crate::model::follower::Follower;
use crate::model::linked::{grant, link, revoke, tenants_link};
use crate::model::market::{Market, code, of, share_of, token};
use crate::model::staff::{card, create, give, permit, person, user};
use crate::permissions::{Grantee, Permit, PermitChange};
use crate::shares::{Sharing, SharingChange};

const VIEWER: Relation = Relation::VIEWER;
const EDITOR: Relation = Relation::EDITOR;

fn rename(from: &str, to: &str, at_once: u32) -> Action {
    Action::Rename(Rename {
        from: from.to_owned(),
        to: to.to_owned(),
        replace: false,
        condition: Condition::default(),
        directory_seed: 0x5000,
        at_once,
        idempotency: None,
    })
}

fn new_file(path: &str, n: u64) -> Action {
    let ids = u128::from(n) << 110;
    let (entry_id, directory_seed) = (EntryId::from_random(ids), ids + 1);
    Action::PutFile(PutFile { entry_id, directory_seed, ..put(path, with_copy(n, n.into())) })
}

/// Tenant 1 has files. Tenant 2 has one link to a file and one to their directory.
fn linked(rows: &mut MemoryRows) -> Market<'_> {
    let mut market = Market::open(rows, 3);
    market.put(1, "dir/f", with_copy(1, 100));
    market.put(1, "dir/sub/g", with_copy(2, 101));
    market.put(2, "own/x", NewContent::Empty);
    market.act(1, grant("dir", 2, VIEWER)).unwrap();
    market.act(2, link(1, "dir/f", "own/f", 1)).unwrap();
    market.act(2, link(1, "dir", "own/dir", 2)).unwrap();
    market
}

#[test]
fn a_link_is_a_name_for_what_another_tenant_opens() {
    tenants_link(&mut MemoryRows::new());
}

#[test]
fn a_path_leads_through_a_link_and_says_where_it_ends() {
    let mut rows = MemoryRows::new();
    let market = linked(&mut rows);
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
        assert_eq!(market.finds(2, 2, path), expected, "{path}");
    }
    let found = query::resolve(&rows, &token(2), "own/dir/sub/g", WantedChunks::default()).unwrap().0;
    let place = found.link.unwrap();
    assert_eq!((found.path.as_str(), found.kind), ("own/dir/sub/g", EntryKind::File));
    assert_eq!((place.tenant, place.tenant_name.as_str(), place.path.as_str()), (of(1), "t1", "dir/sub/g"));
    let caller = Caller { token: token(2), tree: None };
    let place = |path| code(place_of(&rows, caller, path)).map(|(_, path)| path);
    assert_eq!(place("own/f"), Ok("dir/f".to_owned()));
    assert_eq!((place("own/dir"), place("own/dir/")), (Ok("dir".to_owned()), Ok("dir/".to_owned())));
    assert_eq!(place("own/dir/new/one"), Ok("dir/new/one".to_owned()), "nothing has to be there");
    assert_eq!(place("own/x"), Err(ErrorCode::NotFound));
}

#[test]
fn pages_of_a_linked_directory_go_on_where_they_ended() {
    let mut rows = MemoryRows::new();
    linked(&mut rows);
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
fn what_is_not_open_stays_closed_whoever_made_the_link() {
    let mut rows = MemoryRows::new();
    let mut market = linked(&mut rows);
    // A restricted caller in the link's tree sees its name, but neither its target's path nor its content.
    market.act(2, grant("own", 3, VIEWER)).unwrap();
    for path in ["own/f", "own/dir/f", "own/dir/nothing", "own/f/below"] {
        assert_eq!(market.finds(3, 2, path), Err(ErrorCode::NotFound), "{path}");
    }
    let shown = market.shows(3, 2, "own/").unwrap();
    assert!(shown.contains(&("own/f".to_owned(), None)), "{shown:?}");
    let shown = market.shows(2, 2, "own/").unwrap();
    assert!(shown.contains(&("own/f".to_owned(), Some("t1:dir/f".to_owned()))), "{shown:?}");
    // Any caller with access to the target can read through the link, including the target's owner.
    market.act(1, grant("dir/f", 3, VIEWER)).unwrap();
    assert_eq!((market.finds(3, 2, "own/f"), market.finds(3, 2, "own/dir/f")), (Ok(101), Ok(101)));
    assert_eq!(market.finds(3, 2, "own/dir/sub/g"), Err(ErrorCode::NotFound));
    market.act(2, grant("own", 1, VIEWER)).unwrap();
    assert_eq!(market.finds(1, 2, "own/dir/sub/g"), Ok(102));
    // A link itself cannot be granted or shared.
    assert_eq!(market.act(2, grant("own/f", 3, VIEWER)), Err(ErrorCode::IsLink));
    assert_eq!(market.share(2, share_of("own/f", 1)), Err(ErrorCode::Forbidden));
}

#[test]
fn why_a_link_leads_nowhere_is_told_to_its_own_tenant() {
    let mut rows = MemoryRows::new();
    let mut market = linked(&mut rows);
    let told = |market: &Market<'_>| [market.finds(2, 2, "own/f"), market.finds(2, 2, "own/dir/sub/g")];
    let (revoked, dangling) = (Err(ErrorCode::LinkRevoked), Err(ErrorCode::LinkDangling));
    market.act(2, grant("own", 1, Relation::EDITOR)).unwrap();
    let visiting = Caller { token: token(1), tree: Some(of(2)) };
    let place = view(market.engine, |rows| code(place_of(rows, visiting, "own/dir/new")));
    assert_eq!(place, Err(ErrorCode::NotFound), "nobody is led from another's folder to files of his own");
    market.act(1, revoke("dir", 2)).unwrap();
    assert_eq!(told(&market), [revoked, revoked]);
    let caller = Caller { token: token(2), tree: None };
    let place = view(market.engine, |rows| code(place_of(rows, caller, "own/f")));
    assert_eq!(place, Err(ErrorCode::LinkRevoked));
    // A replacement of the link's original file is not revealed.
    market.act(1, delete("dir/f", false)).unwrap();
    assert_eq!(told(&market), [dangling, revoked]);
    market.act(1, new_file("dir/f", 7)).unwrap();
    assert_eq!(told(&market), [dangling, revoked]);
    // A link points to a path, so a caller with access sees whatever is there now.
    market.act(1, grant("dir", 2, VIEWER)).unwrap();
    assert_eq!(told(&market), [Ok(107), Ok(102)]);
    market.act(1, rename("dir/", "moved/", 1)).unwrap();
    assert_eq!(told(&market), [dangling, dangling]);
    for _ in 0..5 {
        market.op(Op::Carry { tenant: of(1), entries: 1 });
    }
    market.act(1, rename("moved/", "dir/", 100)).unwrap();
    assert_eq!(told(&market), [Ok(107), Ok(102)]);
    market.administer(Change::DeleteTenant { tenant: of(1) }).unwrap();
    assert_eq!(told(&market), [dangling, dangling]);
    market.sweep();
    assert_eq!(told(&market), [dangling, dangling]);
}

#[test]
fn nothing_is_stored_by_a_link_that_a_member_has_planted() {
    let mut rows = MemoryRows::new();
    let mut market = Market::open(&mut rows, 2);
    market.people(TOKEN, create(1, "ann", Sort::User(Role::Member))).unwrap();
    market.people(TOKEN, give(1, "ann", Access::Write)).unwrap();
    market.put(1, "in/x", NewContent::Empty);
    market.act(1, permit("in", Grantee::Named(user("ann")), EDITOR)).unwrap();
    market.put(2, "trap/x", NewContent::Empty);
    market.act(2, grant("trap", 1, EDITOR)).unwrap();
    let ann = Grantee::Key { tenant: of(1).to_string(), principal: person(1) };
    market.act(2, permit("trap", ann, EDITOR)).unwrap();
    market.by(card(1), link(2, "trap", "in/reports", 8)).unwrap();
    let place = |market: &Market<'_>, path: &str| {
        let caller = Caller { token: token(1), tree: None };
        view(market.engine, |rows| code(place_of(rows, caller, path))).map(|(_, path)| path)
    };
    assert_eq!(market.finds(1, 1, "in/reports/x"), Ok(0), "whoever may reads by it");
    for path in ["in/reports/new", "in/reports/x", "in/reports"] {
        assert_eq!(place(&market, path), Err(ErrorCode::IsLink), "{path}");
    }
    // Renaming the link changes nothing. A link that the tenant itself creates is writable.
    market.act(1, rename("in/reports", "in/other", 1)).unwrap();
    assert_eq!(place(&market, "in/other/new"), Err(ErrorCode::IsLink));
    market.act(1, link(2, "trap", "in/reports", 9)).unwrap();
    assert_eq!(place(&market, "in/reports/new"), Ok("trap/new".to_owned()));
}

/// An administrator may write anywhere, so other tenants could otherwise redirect its writes by planting
/// links.
#[test]
fn an_administrator_stores_by_a_link_only_where_any_key_of_his_tenant_may() {
    let mut rows = MemoryRows::new();
    let mut market = Market::open(&mut rows, 2);
    market.put(2, "pub/x", with_copy(1, 100));
    market.act(2, grant("pub", 1, VIEWER)).unwrap();
    market.by(TOKEN, new_file("inbox/there", 3)).unwrap();
    market.by(TOKEN, grant("inbox", 1, EDITOR)).unwrap();
    let inbox = Caller { token: token(1), tree: Some(tenant()) };
    market.in_tree(inbox, link(2, "pub", "inbox/out", 4)).unwrap();
    let place = |market: &Market<'_>| {
        view(market.engine, |rows| code(place_of(rows, Caller::from(&TOKEN), "inbox/out/x")))
            .map(|(_, path)| path)
    };
    assert_eq!(place(&market), Err(ErrorCode::IsLink));
    let read = view(market.engine, |rows| {
        code(query::resolve(rows, &TOKEN, "inbox/out/x", WantedChunks::default()))
    });
    assert_eq!(read.map(|(entry, _)| entry.size), Ok(101), "he reads by it as ever");
    let his_tenant = Grantee::Tenant { name: tenant().to_string() };
    market.act(2, permit("pub", his_tenant, EDITOR)).unwrap();
    assert_eq!(place(&market), Ok("pub/x".to_owned()));
}

#[test]
fn only_who_may_gives_and_only_where_he_is_let() {
    let mut rows = MemoryRows::new();
    let mut market = linked(&mut rows);
    market.put(2, "own/there", NewContent::Empty);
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
        assert_eq!(market.act(2, link(1, source, target, 3)), Err(refused), "{source} {target}");
    }
    assert_eq!(market.act(2, link(2, "own/there", "new", 3)), Err(ErrorCode::InvalidArgument), "one tree");
    assert_eq!(market.act(2, link(9, "f", "new", 3)), Err(ErrorCode::NotFound), "nobody's tree");

    // A link cannot point to another link, so there are no cycles.
    market.act(2, grant("own", 1, EDITOR)).unwrap();
    for source in ["own/f", "own/dir", "own/dir/sub", "own/dir/sub/g"] {
        assert_eq!(market.act(1, link(2, source, "dir/back", 3)), Err(ErrorCode::IsLink), "{source}");
    }
    market.act(1, link(2, "own", "dir/back", 4)).unwrap();
    assert_eq!(market.finds(1, 1, "dir/back/there"), Ok(0));
    for path in ["own/dir/back", "own/dir/back/there", "own/dir/back/dir/back"] {
        assert_eq!(market.finds(2, 2, path), Err(ErrorCode::IsLink), "{path}");
    }
    let shown = market.shows(2, 2, "own/dir/").unwrap();
    assert_eq!(
        shown.iter().find(|(path, _)| path == "own/dir/back"),
        Some(&("own/dir/back".to_owned(), None))
    );

    // The requested relation is granted only if the caller may grant it.
    let editing = |from, source: &str, target: &str, n| {
        let Action::Sharing(Sharing { change: SharingChange::Link(mut link), .. }) =
            link(from, source, target, n)
        else {
            panic!("a link")
        };
        link.relation = EDITOR;
        Action::Sharing(Sharing { change: SharingChange::Link(link), idempotency: None })
    };
    assert_eq!(market.act(2, editing(1, "dir/f", "edited", 5)), Err(ErrorCode::Forbidden));
    assert_eq!(market.act_in(2, 1, new_file("dir/f", 21)), Err(ErrorCode::Forbidden));
    market.act_in(1, 2, editing(1, "dir/f", "own/edited", 6)).unwrap();
    market.act_in(2, 1, new_file("dir/f", 22)).unwrap();
    assert_eq!(market.act_in(2, 1, new_file("dir/sub/g", 23)), Err(ErrorCode::Forbidden));
    // A grant with an expiry does not prevent the link's permanent grant.
    let to = Grantee::Tenant { name: of(2).to_string() };
    let change = PermitChange::Grant { relation: VIEWER, expires_ms: Some(market.wall_ms + 5_000) };
    market.put(1, "late", with_copy(9, 900));
    market.act(1, Action::Permit(Permit { path: "late".into(), to, change, idempotency: None })).unwrap();
    market.act_in(1, 2, link(1, "late", "own/late", 7)).unwrap();
    market.wall_ms += 10_000;
    market.op(Op::Tick);
    assert_eq!(market.finds(2, 2, "own/late"), Ok(109));
}

#[test]
fn nothing_is_changed_by_way_of_a_link() {
    let mut rows = MemoryRows::new();
    let mut market = linked(&mut rows);
    market.act(1, grant("dir", 2, Relation::OWNER)).unwrap();
    let before = market.shows(1, 1, "");
    let make = |path: &str| {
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
        make("own/dir/"),
        make("own/dir/new/"),
        delete("own/dir/", true),
        delete("own/dir/f", false),
        delete("own/dir/sub/", true),
        rename("own/dir/", "other/", 10),
        rename("own/dir/f", "other", 10),
        rename("own/x", "own/dir/x", 10),
    ] {
        assert_eq!(market.act(2, action.clone()), Err(ErrorCode::IsLink), "{action:?}");
    }
    // A link can be renamed and replaced like any file.
    market.act(2, rename("own/f", "own/named", 10)).unwrap();
    market.act(2, rename("own/", "mine/", 10)).unwrap();
    assert_eq!((market.finds(2, 2, "mine/named"), market.finds(2, 2, "mine/dir/f")), (Ok(101), Ok(101)));
    let Action::Rename(over) = rename("mine/x", "mine/named", 10) else { panic!("a rename") };
    market.act(2, Action::Rename(Rename { replace: true, ..over })).unwrap();
    assert_eq!(market.finds(2, 2, "mine/named"), Ok(0));
    market.act(2, delete("mine/", true)).unwrap();
    assert_eq!(market.shows(1, 1, ""), before);
}

#[test]
fn links_in_a_shared_folder_stay_behind() {
    let mut rows = MemoryRows::new();
    let mut market = linked(&mut rows);
    market.share(2, share_of("own/", 1)).unwrap();
    let (sums, more) = market.import(3, 1, "in").unwrap();
    assert_eq!((sums.files, sums.left_out, more), (1, 2, false));
    assert_eq!(market.shows(3, 3, ""), Ok(vec![("in/".to_owned(), None), ("in/x".to_owned(), None)]));
    // A link cannot pass on a revocable file either.
    market.act(3, grant("in", 1, VIEWER)).unwrap();
    assert_eq!(market.act(1, link(3, "in/x", "x", 3)), Err(ErrorCode::Forbidden));
    market.act(1, link(3, "in", "in", 4)).unwrap();
    assert_eq!(market.finds(1, 1, "in/x"), Err(ErrorCode::Forbidden));
}

/// The reference model's view of an entry: a file's size, or a link's target.
#[derive(Debug, Clone, PartialEq)]
enum Known {
    File(u64),
    Link { from: u8, path: String, id: u64 },
}

#[derive(Default)]
struct Reference {
    entries: BTreeMap<(u8, String), (u64, Known)>,
    /// Grants as (file id, grantee). `directories` holds those on `d/` as (owner, grantee).
    files: Vec<(u64, u8)>,
    directories: Vec<(u8, u8)>,
}

impl Reference {
    fn is_open(&self, n: u8, (from, path): (u8, &str)) -> bool {
        let there = self.entries.get(&(from, path.to_owned()));
        n == from
            || (path.starts_with("d/") && self.directories.contains(&(from, n)))
            || there.is_some_and(|(id, _)| self.files.contains(&(*id, n)))
    }

    fn read(&self, n: u8, path: &str) -> Result<u64, ErrorCode> {
        match self.entries.get(&(n, path.to_owned())) {
            None => Err(ErrorCode::NotFound),
            Some((_, Known::File(bytes))) => Ok(*bytes),
            Some((_, Known::Link { from, path, id })) => {
                let there = self.entries.get(&(*from, path.clone()));
                match there {
                    _ if !self.is_open(n, (*from, path)) => match there {
                        Some((now, _)) if now == id => Err(ErrorCode::LinkRevoked),
                        _ => Err(ErrorCode::LinkDangling),
                    },
                    Some((_, Known::File(bytes))) => Ok(*bytes),
                    Some((_, Known::Link { .. })) => Err(ErrorCode::IsLink),
                    None => Err(ErrorCode::LinkDangling),
                }
            }
        }
    }
}

/// Three tenants store, remove, rename, grant, revoke and link in random order. Reads must match the
/// reference model, and a feed follower must match its tree.
#[test]
fn random_links_agree_with_a_reference() {
    const PATHS: [&str; 4] = ["a", "b", "d/a", "d/b"];
    let mut read = BTreeMap::new();
    for seed in 0..8 {
        println!("seed {seed}");
        let mut rng = StdRng::seed_from_u64(seed);
        let mut rows = MemoryRows::new();
        let mut market = Market::open(&mut rows, 3);
        let mut known = Reference::default();
        for n in 1..=3 {
            market.put(n, "d/stays", NewContent::Empty);
        }
        let mut follower = Follower::begin(market.engine, token(1));
        for step in 1..300u64 {
            let (n, other) = (rng.random_range(1..=3), rng.random_range(1..=3));
            let path = PATHS[rng.random_range(0..4)];
            let to = PATHS[rng.random_range(0..4)];
            let (at, there) = ((n, path.to_owned()), (other, to.to_owned()));
            match rng.random_range(0..12) {
                0..=2 => {
                    let put = market.act(n, new_file(path, step)).map(drop);
                    let is_link = matches!(known.entries.get(&at), Some((_, Known::Link { .. })));
                    assert_eq!(put, if is_link { Err(ErrorCode::IsLink) } else { Ok(()) });
                    if !is_link {
                        // A replaced file keeps its id.
                        let id = known.entries.get(&at).map_or(step, |(id, _)| *id);
                        known.entries.insert(at, (id, Known::File(100 + step)));
                    }
                }
                3 => assert_eq!(
                    market.act(n, delete(path, false)).is_ok(),
                    known.entries.remove(&at).is_some()
                ),
                4 => {
                    let named = (n, to.to_owned());
                    let may = known.entries.contains_key(&at) && !known.entries.contains_key(&named);
                    assert_eq!(market.act(n, rename(path, to, 10)).is_ok(), may);
                    if may {
                        let entry = known.entries.remove(&at).unwrap();
                        known.entries.insert(named, entry);
                    }
                }
                5 if n != other => {
                    let is_file = matches!(known.entries.get(&at), Some((_, Known::File(_))));
                    assert_eq!(market.act(n, grant(path, other, VIEWER)).is_ok(), is_file);
                    known
                        .files
                        .extend(known.entries.get(&at).filter(|_| is_file).map(|(id, _)| (*id, other)));
                }
                6 if n != other => {
                    let id = known.entries.get(&at).map(|(id, _)| *id);
                    let before = known.files.len();
                    known.files.retain(|(file, to)| Some(*file) != id || *to != other);
                    assert_eq!(market.act(n, revoke(path, other)).is_ok(), known.files.len() < before);
                }
                7 if n != other => {
                    market.act(n, grant("d", other, VIEWER)).unwrap();
                    known.directories.push((n, other));
                }
                8 if n != other => {
                    let before = known.directories.len();
                    known.directories.retain(|one| *one != (n, other));
                    assert_eq!(market.act(n, revoke("d", other)).is_ok(), known.directories.len() < before);
                }
                _ if n != other => {
                    let made = market.act(n, link(other, to, path, step)).is_ok();
                    let source = known.entries.get(&there).filter(|_| known.is_open(n, (other, to)));
                    let may = matches!(source, Some((_, Known::File(_)))) && !known.entries.contains_key(&at);
                    assert_eq!(made, may, "{n} {path} to {there:?}");
                    if may {
                        let id = source.unwrap().0;
                        known
                            .entries
                            .insert(at, (step, Known::Link { from: other, path: to.to_owned(), id }));
                    }
                }
                _ => {
                    market.sweep();
                    market.op(Op::Expire);
                }
            }
            for (n, path) in (1..=3).flat_map(|n| PATHS.map(|path| (n, path))) {
                let expected = known.read(n, path);
                assert_eq!(market.finds(n, n, path), expected, "step {step}: {n} {path}");
                *read.entry(expected.map(drop).map_err(|code| code.as_str())).or_insert(0) += 1;
            }
            follower.catch_up(market.engine, 7).unwrap();
            follower.check(market.engine);
        }
    }
    // The histories must cover found, missing, revoked and dangling results.
    assert!(read.len() >= 4, "{read:?}");
}
