//! Random histories of files, grants, shares and namespaces. The expected index comes from the permission
//! model: every tenant tries to read every file and to import every share.

use hay_common::ids::{ImportId, PrincipalId};
use hay_namespace::model::multi_tenant::{code, share_id};
use hay_namespace::model::namespace_suite::{
    NAMESPACE, add_member, change_namespace, create, join, remove_member,
};
use hay_namespace::query::{ChunkRange, resolve};
use hay_namespace::rows::{ClockedRows, Order, TreeView, Walk};
use hay_namespace::schema::shares::{SecretHash, SharingAnswer};
use hay_namespace::shared_namespaces::NamespaceOp;
use hay_namespace::shares::{ImportShared, Sharing, SharingChange};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::*;

const TENANTS: u8 = 4;
/// A tenant that is never named, and so has access only to what is public.
const OUTSIDER: u8 = TENANTS + 1;
const DIRECTORIES: [&str; 5] = ["", "a/", "a/b/", "c/", "c/a/"];

/// The token and the principal of a tenant's second key.
fn second_key(n: u8) -> (TokenHash, PrincipalId) {
    (TokenHash([n + 50; 32]), PrincipalId::from_random(u128::from(n) << 20))
}

fn entries(rows: &dyn Rows, tree: u8) -> Vec<(String, EntryRow)> {
    let (mut found, all) = (Vec::new(), keys::under(keys::entry(tenant_id(tree), b"")));
    let mut visit = |key: &[u8], value: &[u8]| {
        found.push((String::from_utf8(keys::entry_path(key).to_vec()).unwrap(), EntryRow::decode(value)?));
        Ok(Walk::Continue)
    };
    TreeView::new(rows, tenant_id(tree)).unwrap().walk(&all, Order::Forward, &mut visit).unwrap();
    found
}

struct History<'e> {
    driver: MultiTenant<'e>,
    random: StdRng,
    /// The owner of each share, by number.
    shares: Vec<u8>,
    unfinished_imports: Vec<(u8, ImportId)>,
    has_namespace: bool,
}

impl History<'_> {
    fn tenant(&mut self) -> u8 {
        self.random.random_range(1..=TENANTS)
    }

    fn existing(&mut self, tree: u8) -> String {
        let all = view(self.driver.engine, |rows| entries(rows, tree));
        all.choose(&mut self.random).map(|(path, _)| path.clone()).unwrap_or_default()
    }

    fn new_path(&mut self) -> String {
        format!("{}{}", DIRECTORIES.choose(&mut self.random).unwrap(), self.random.random_range(0..3))
    }

    fn expiry(&mut self) -> Option<u64> {
        self.random.random_ratio(1, 4).then(|| self.driver.wall_ms + self.random.random_range(1..60_000))
    }

    fn grantee(&mut self) -> Grantee {
        let n = self.tenant();
        match self.random.random_range(0..6) {
            0 => Grantee::Everybody,
            1 => Grantee::Key { tenant: tenant_id(n).to_string(), principal: second_key(n).1 },
            _ => tenant_named(n),
        }
    }

    /// Changes a file, directory or grant. Many commands are refused, which must change nothing.
    fn change_tree(&mut self, step: u64) {
        let n = self.tenant();
        let tree = if self.random.random_ratio(1, 5) { NAMESPACE } else { n };
        let (path, ids) = (self.existing(tree), u128::from(step) << 104);
        let action = match self.random.random_range(0..14) {
            0..=5 => {
                let path = if self.random.random_ratio(1, 4) { path } else { self.new_path() };
                let file = put(&path, with_copy(self.random.random_range(0..25), ids));
                Action::PutFile(PutFile {
                    entry_id: EntryId::from_random(ids),
                    directory_seed: ids + 1,
                    ..file
                })
            }
            6 => delete(&path, true),
            7 | 8 => Action::Rename(Rename {
                to: if path.ends_with('/') { format!("{}d/", self.new_path()) } else { self.new_path() },
                from: path,
                replace: true,
                condition: Condition::default(),
                directory_seed: ids,
                batch_size: *[1, 100].choose(&mut self.random).unwrap(),
                idempotency: None,
            }),
            9 | 10 => {
                let change =
                    PermissionChange::Grant { relation: Relation::VIEWER, expires_ms: self.expiry() };
                Action::SetPermission(SetPermission { path, to: self.grantee(), change, idempotency: None })
            }
            _ => {
                let granted = view(self.driver.engine, |rows| entries(rows, tree));
                let granted: Vec<_> = granted.into_iter().filter(|(_, entry)| entry.has_grants()).collect();
                let Some((path, _)) = granted.choose(&mut self.random) else { return };
                for _ in 0..3 {
                    let action = revoke(path.trim_end_matches('/'), self.grantee());
                    let _ = self.driver.act_in(n, tree, action);
                }
                return;
            }
        };
        let _ = self.driver.act_in(n, tree, action);
    }

    fn change_shares(&mut self, step: u64) {
        let n = self.tenant();
        let share =
            self.random.random_range(self.shares.len().saturating_sub(4)..self.shares.len().max(1)) as u8;
        match self.random.random_range(0..7) {
            0 | 1 => {
                let request = CreateShare {
                    allowed: (0..self.random.random_range(0..3))
                        .map(|_| format!("t{}", self.tenant()))
                        .collect(),
                    expires_ms: self.expiry(),
                    max_imports: self.random.random_ratio(1, 3).then_some(1),
                    keep: self.random.random_ratio(1, 5),
                    ..share_of(&self.existing(n), self.shares.len() as u8)
                };
                self.shares.extend(self.driver.share(n, request).ok().map(|()| n));
            }
            2..=4 => {
                let target = format!("{}i{step}", DIRECTORIES.choose(&mut self.random).unwrap());
                if let Ok((import, _, true)) = self.driver.import_by(n, share, &target, None, 3) {
                    self.unfinished_imports.push((n, import));
                }
            }
            5 => drop(self.unfinished_imports.pop().map(|(n, import)| self.driver.resume(n, import, 100))),
            _ => drop(self.shares.get(usize::from(share)).map(|owner| self.driver.revoke(*owner, share))),
        }
    }

    fn change_tenants(&mut self, step: u64) {
        let (n, is_late) = (self.tenant(), step > 120);
        let administer = |change| Action::Administer(Administer { change, idempotency: None });
        let (token, action) = match self.random.random_range(0..14) {
            _ if !self.has_namespace => {
                (token(1), create("lab", tenant_id(NAMESPACE), &[(2, None), (3, None)], step))
            }
            0..=2 => (token(1), add_member("lab", n, Some(Relation::EDITOR), step)),
            3..=5 => (token(n), join("lab", step)),
            6 => (token(1), remove_member("lab", n)),
            7 => (TOKEN, administer(Change::SuspendTenant { tenant: tenant_id(2) })),
            8 => (TOKEN, administer(Change::RevokeKey { tenant: tenant_id(n), name: "second".to_owned() })),
            9 if is_late => (TOKEN, administer(Change::DeleteTenant { tenant: tenant_id(TENANTS) })),
            10 if is_late => (token(1), change_namespace("lab", NamespaceOp::Delete)),
            _ => (TOKEN, administer(Change::ResumeTenant { tenant: tenant_id(2) })),
        };
        self.has_namespace = true;
        let _ = self.driver.act_as(token, action);
    }

    fn act(&mut self, step: u64) {
        match self.random.random_range(0..20) {
            0..=10 => self.change_tree(step),
            11..=15 => self.change_shares(step),
            16 | 17 => self.change_tenants(step),
            18 => {
                let tenant = tenant_id(self.tenant());
                self.driver.op(Op::MoveEntries { tenant, entries: 2 });
            }
            _ => {
                self.driver.wall_ms += self.random.random_range(0..30_000);
                if self.random.random() {
                    self.driver.op(Op::Tick);
                    self.driver.op(Op::Expire);
                }
            }
        }
    }

    /// Returns the contents, with their owners, that tenant `n` can read or import.
    fn reachable(&mut self, rows: &MemoryRows, n: u8) -> BTreeSet<(String, TenantId)> {
        let (mut found, wall_ms) = (BTreeSet::new(), self.driver.wall_ms);
        for tree in (1..=TENANTS).chain([NAMESPACE]) {
            for (path, entry) in entries(rows, tree) {
                let can_read = |token| {
                    let caller = Caller::new(token, Some(tenant_id(tree)));
                    code(resolve(
                        &ClockedRows { rows, clock_ms: wall_ms },
                        caller,
                        &path,
                        ChunkRange::default(),
                    ))
                    .is_ok()
                };
                let from =
                    (0..).zip(&self.shares).find(|(share, _)| Some(share_id(*share)) == entry.source_share());
                let owner = tenant_id(from.map_or(tree, |(_, owner)| *owner));
                // A tenant's own files do not count, nor do imports from a deleted tenant.
                let is_shared = (tree != n || from.is_some()) && rows.contains_key(&keys::tenant(owner));
                if is_shared && (can_read(token(n)) || can_read(second_key(n).0)) {
                    found.extend(entry.content.hash().map(|hash| (hash.to_string(), owner)));
                }
            }
        }
        for (share, owner) in (0..).zip(self.shares.clone()) {
            let (import, reference) = (ImportId::from_random(u128::MAX / 3), SecretHash([share; 32]));
            let request = ImportShared {
                import,
                reference,
                password: None,
                target: "probe".to_owned(),
                batch_size: 1_000,
            };
            let action =
                Action::Sharing(Sharing { change: SharingChange::Import(request), idempotency: None });
            let command = ClientCommand { token: token(n), ..self.driver.command(action) };
            let mut trial = rows.clone();
            let reply = Engine::apply(&mut trial, &[Proposal { wall_ms, op: Op::Client(command) }]).remove(0);
            if matches!(reply, Reply::Client(Ok(Answer::Sharing(SharingAnswer::Imported { .. })))) {
                let imported = entries(&trial, n).into_iter().filter(|(path, _)| path.starts_with("probe"));
                found
                    .extend(imported.filter_map(|(_, entry)| {
                        Some((entry.content.hash()?.to_string(), tenant_id(owner)))
                    }));
            }
        }
        found
    }

    /// Compares the index with the permission model, and returns the share types in it.
    fn check(&mut self, index: &Index) -> Vec<String> {
        let (rows, indexed) = (dump(self.driver.engine), index.rows());
        // Suspended and deleted tenants can try nothing.
        let is_active = |n: &u8| {
            read::<TenantRow>(&rows, &keys::tenant(tenant_id(*n)))
                .unwrap()
                .is_some_and(|row| row.suspended_ms.is_none())
        };
        for n in (1..=OUTSIDER).filter(is_active) {
            let shared_with_tenant = indexed.iter().filter(|((_, owner), (share_type, tenants))| {
                *owner != tenant_id(n) && (share_type == "public" || tenants.contains(&tenant_id(n)))
            });
            assert_eq!(
                shared_with_tenant.map(|(key, _)| key.clone()).collect::<BTreeSet<_>>(),
                self.reachable(&rows, n),
                "t{n}"
            );
        }
        for ((_, owner), (share_type, tenants)) in &indexed {
            assert_eq!(share_type == "consortium", *owner == tenant_id(NAMESPACE));
            assert!(!tenants.contains(owner) && (share_type == "public" || !tenants.is_empty()));
        }
        indexed.into_values().map(|(share_type, _)| share_type).collect()
    }
}

/// Runs one history, and returns the share types that occurred.
fn run(seed: u64) -> BTreeSet<String> {
    let (mut engine, index) = database(seed % 3 == 2);
    let (mut driver, mut share_types) = (MultiTenant::open(&mut engine, OUTSIDER), BTreeSet::new());
    for n in 1..=TENANTS {
        let ((token, principal), name) = (second_key(n), "second".to_owned());
        driver
            .administer(Change::CreateKey {
                tenant: tenant_id(n),
                name,
                principal,
                token,
                access: Access::Read,
            })
            .unwrap();
    }
    let random = StdRng::seed_from_u64(seed);
    let mut history =
        History { driver, random, shares: Vec::new(), unfinished_imports: Vec::new(), has_namespace: false };
    let enabled_at = 1 + seed % 2 * 80;
    for step in 1..=200 {
        history.act(step);
        if step == enabled_at {
            runtime().block_on(index.enable());
        }
        // Jobs are often still unfinished when the next command arrives.
        if step < enabled_at || history.random.random_ratio(3, 4) {
            index.step(history.driver.wall_ms);
            continue;
        }
        while !matches!(history.driver.op(Op::ClearTenants), Reply::Progress { done: 0, .. }) {}
        index.finish_jobs(history.driver.wall_ms);
        share_types.extend(history.check(&index));
    }
    share_types
}

#[test]
fn index_matches_the_permission_model() {
    let seeds = 0..hay_simulated_disk::seed_count(12);
    let run = |seed| std::panic::catch_unwind(|| run(seed)).unwrap_or_else(|_| panic!("seed {seed}"));
    let share_types: BTreeSet<String> = seeds.flat_map(run).collect();
    assert_eq!(Vec::from_iter(share_types), ["consortium", "explicit", "public"]);
}
