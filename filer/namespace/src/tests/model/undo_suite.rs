//! The trash and snapshots: the consistency of their rows, and a random history that every engine runs.

use hay_metadata::undo::*;

use super::follower::Follower;
use super::multi_tenant::{MultiTenant, code, tenant_id, token};
use super::*;
use crate::features::undo;
use crate::schema::saved::{self, PURGE, SavedStateRow, SetRow, Task};

/// Checks the rows of all saved sets. Returns their entries, each with whether it counts toward usage.
pub(super) fn audit_saved(all: &MemoryRows) -> Vec<(TenantId, EntryRow, bool)> {
    let keys_of = |family| all.range(keys::all(family)).map(|(key, _)| key.clone());
    let sets = rows_of::<SetRow>(all, Family::SavedSet);
    let mut sets: HashMap<_, _> =
        sets.into_iter().map(|(key, set)| ((tenant_in_key(&key), set.id), set)).collect();
    let indexed: BTreeSet<_> = sets
        .iter()
        .flat_map(|((tenant, _), set)| [set.name_key(*tenant), set.task_key(*tenant)])
        .flatten()
        .collect();
    let tasks = keys_of(Family::SavedTask).filter(|key| keys::time_in(key) != Some(PURGE));
    assert_eq!(indexed, keys_of(Family::SavedName).chain(tasks).collect());
    let mut cursors = HashMap::new();
    for (key, state) in rows_of::<SavedStateRow>(all, Family::SavedState) {
        let tenant = tenant_in_key(&key);
        assert_eq!(
            state.snapshots as usize,
            all.range(saved::sets(tenant, SavedList::Snapshots, None)).count()
        );
        let row = all.get(&keys::tenant(tenant)).map(|row| TenantRow::decode(row).unwrap());
        assert!(row.is_none_or(|row| row.is_capturing != state.captures.is_empty()));
        cursors.extend(state.captures.into_iter().map(|capture| ((tenant, capture.id), capture.next)));
    }
    assert_eq!(cursors.len(), sets.values().filter(|set| set.is_capturing()).count());
    let mut entries = Vec::new();
    for (key, entry) in rows_of::<EntryRow>(all, Family::SavedEntry) {
        let (tenant, (id, path)) = (tenant_in_key(&key), saved::entry_in(&key).unwrap());
        let set = sets.get_mut(&(tenant, id));
        assert_eq!(
            set.is_none(),
            all.contains_key(&Task { due_ms: PURGE, id }.key(tenant)),
            "set {id} leaks"
        );
        let set = set.filter(|_| cursors.get(&(tenant, id)).is_none_or(|next| path < next.as_slice()));
        let set = set.filter(|set| !matches!(set.kind, hay_metadata::undo::SavedKind::Held(file) if file.displaced_ms.is_none()));
        entries.push((
            tenant,
            entry.clone(),
            set.as_ref().is_some_and(|set| set.accounting != saved::Accounting::Exempt),
        ));
        if let Some(SetRow { totals, .. }) = set {
            assert!(!entry.delete_marker, "a gap is left behind the cursor");
            totals.bytes -= entry.content.size();
            totals.files -= u64::from(entry.content != Content::Directory);
            totals.directories -= u64::from(entry.content == Content::Directory);
        }
    }
    assert!(sets.values().all(|set| set.totals == Totals::default()), "totals without entries: {sets:?}");
    entries
}

/// Turns the trash on, for a minute.
pub const TRASH_ON: UndoOp = UndoOp::SetTrash { keep_ms: Some(60_000) };

pub fn snapshot(name: &str, path: &str) -> UndoOp {
    UndoOp::CreateSnapshot { name: name.to_owned(), path: path.to_owned() }
}

pub fn restore(source: Source, to: Option<&str>, existing: Existing) -> UndoOp {
    UndoOp::Restore(Restore { source, path: None, to: to.map(str::to_owned), existing })
}

pub fn step(op: UndoOp, resume: Option<u64>, seed: u128) -> Action {
    Action::Undo(Box::new(Undo { op, resume, seed, idempotency: None }))
}

/// Relative paths and sizes.
pub type Listing = Vec<(String, u64)>;

impl MultiTenant<'_> {
    fn seed(&mut self) -> u128 {
        u128::from(self.command(delete("", NOT_RECURSIVE)).sequence) << 32
    }

    /// Runs all steps of an operation as `tenant` in tree 1, and returns their sum.
    pub fn undo(&mut self, tenant: u8, op: UndoOp) -> Result<UndoProgress, ErrorCode> {
        let mut sum = UndoProgress::default();
        loop {
            let action = step(op.clone(), sum.resume, self.seed());
            let Answer::Undo(done) = self.act_in(tenant, 1, action)? else { panic!("wrong answer") };
            sum = UndoProgress {
                totals: sum.totals.plus(done.totals),
                skipped: sum.skipped + done.skipped,
                ..done
            };
            if sum.resume.is_none() {
                return Ok(sum);
            }
        }
    }

    /// What `tenant` sees of a list in tree 1, read in small pages.
    pub fn saved(&self, tenant: u8, list: SavedList) -> Vec<SavedItem> {
        let caller = Caller::new(token(tenant), Some(tenant_id(1)));
        let (mut query, mut items) =
            (SavedQuery { list, prefix: String::new(), after: None, limit: 4 }, Vec::new());
        loop {
            let page = view(self.engine, |rows| undo::query::saved(rows, caller, &query).unwrap());
            items.extend(page.items);
            query.after = page.next;
            if query.after.is_none() {
                return items;
            }
        }
    }

    /// Lists a path or an address in tree 1.
    pub fn below(&self, directory: &str, recursive: bool) -> Result<Listing, ErrorCode> {
        let query =
            ListQuery { directory: directory.to_owned(), recursive, limit: 10_000, ..ListQuery::default() };
        let (entries, _) = view(self.engine, |rows| code(query::list(rows, &token(1), &query)))?;
        Ok(entries.iter().map(|entry| (entry.path[directory.len()..].to_owned(), entry.size)).collect())
    }

    /// Does one step of the background job. Returns whether there was work.
    pub fn sweep_saved(&mut self, entries: u32, expires_trash: bool) -> bool {
        let due = view(self.engine, |rows| undo::due_tasks(rows, expires_trash).unwrap());
        for (tenant, tasks) in due.clone() {
            self.op(Op::SweepSaved { tenant, tasks, entries });
            check_invariants(self.engine);
        }
        !due.is_empty()
    }
}

fn random_directory(rng: &mut StdRng) -> String {
    (0..rng.random_range(1..3)).map(|_| ["a/", "b/", "c/"][rng.random_range(0..3)]).collect()
}

/// Makes a random change to tree 1, which may be refused.
fn change_tree(driver: &mut MultiTenant<'_>, rng: &mut StdRng) {
    let (directory, other, seed) = (random_directory(rng), random_directory(rng), driver.seed());
    let file = format!("{directory}{}", rng.random_range(0..2));
    let rename = |from, to| {
        Action::Rename(Rename {
            from,
            to,
            replace: true,
            condition: Condition::default(),
            directory_seed: seed,
            batch_size: 2,
            idempotency: None,
        })
    };
    let action = match rng.random_range(0..16) {
        0..6 => {
            let request = put(&file, with_copy(rng.random_range(0..30), seed));
            Action::PutFile(PutFile {
                entry_id: EntryId::from_random(seed),
                directory_seed: seed + 1,
                ..request
            })
        }
        6 => Action::PutStaged(staged("staged", rng.random_range(30..40), seed)),
        7 => return driver.put_large(1, "large", &[40, rng.random_range(41..50)]),
        8 => delete(&file, NOT_RECURSIVE),
        9 => delete(&directory, RECURSIVE),
        10 => rename("large".to_owned(), file),
        11..14 => rename(directory, other),
        _ => return drop(driver.op(Op::MoveEntries { tenant: tenant_id(1), entries: 2 })),
    };
    assert_ne!(driver.act(1, action), Err(ErrorCode::Internal));
}

/// Takes snapshots an entry at a time while the tree changes. Each must equal the listing at its first step.
pub fn run_undo_history(engine: &mut dyn Engine, seed: u64, steps: usize) {
    println!("undo history with seed {seed}");
    let (mut driver, mut rng) = (MultiTenant::open(engine, 1), StdRng::seed_from_u64(seed));
    let mut follower = Follower::begin(driver.engine, token(1));
    // Without a trash, only a snapshot keeps an overwritten content alive.
    if seed.is_multiple_of(2) {
        driver.undo(1, TRASH_ON).unwrap();
    }
    let mut expected = Vec::new();
    for number in 0..steps {
        if number == steps / 4 {
            driver.administer(distinct::count_distinct(tenant_id(1))).unwrap();
        }
        let existing = [Existing::Refuse, Existing::Keep, Existing::Replace][number % 3];
        match rng.random_range(0..20) {
            0..2 => {
                let (name, path) = (number.to_string(), ["", "a/", "b/"][number % 3]);
                if driver.act(1, step(snapshot(&name, path), None, 0)).is_ok() {
                    expected.push((name, path, [true, false].map(|all| driver.below(path, all))));
                }
            }
            2..6 => _ = driver.sweep_saved(rng.random_range(1..4), true),
            6 => {
                let newest = driver.saved(1, SavedList::Trash).first().map(|item| Source::Trash(item.id));
                let oldest = expected.first().map(|(name, ..)| Source::Snapshot(name.clone()));
                if let Some(source) = newest.or(oldest) {
                    assert_ne!(driver.undo(1, restore(source, None, existing)), Err(ErrorCode::Internal));
                }
            }
            7 if expected.len() > 3 => {
                let (name, ..) = expected.remove(rng.random_range(0..expected.len()));
                driver.undo(1, UndoOp::DeleteSnapshot { name }).unwrap();
            }
            _ => change_tree(&mut driver, &mut rng),
        }
    }
    driver.engine.restart(AFTER_CRASH);
    while driver.sweep_saved(100, true) {}
    for (name, path, listings) in expected {
        let address = Source::Snapshot(name).address(path);
        assert_eq!([true, false].map(|all| driver.below(&address, all)), listings, "{address}");
    }
    follower.catch_up(driver.engine, 100).unwrap();
    follower.check(driver.engine);

    driver.act(1, step(snapshot("unfinished", ""), None, 0)).unwrap();
    driver.put(1, "staged", NewContent::Empty);
    driver.administer(Change::DeleteTenant { tenant: tenant_id(1) }).unwrap();
    driver.sweep();
    assert_eq!(driver.counters().references, 0);
    let families = keys::all(Family::SavedState).start..keys::all(Family::SavedTask).end;
    assert_eq!(dump(driver.engine).range(families).count(), 0);
}
