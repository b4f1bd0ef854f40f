//! Which snapshots and trash items a caller's grants open (docs/design/contents.md).
//!
//! A grant opens a saved set only if it gave the caller access to the files when they were saved, or if an owner has
//! included earlier sets. Checks on the files of the tree do not come here.
//!
//! Each grant and membership records the time and the tree's last set id when it was made. A grant opens a set that is
//! later by both. Through groups, the latest start on the chain of memberships counts, and the earliest chain. Set ids
//! are exact whatever the clocks show, but belong to one tree, so a membership in another tenant, or a user's grant on
//! a mount, counts only by its time, and a set of the same millisecond is earlier. The granted directory must also be
//! among those that the set recorded, or moving a directory under an old grant would open its past.
//!
//! Including earlier sets gives the grant the granter's own start, so it needs no scan of the sets and cannot widen the
//! granter's access. It also covers the group members and the moved directories of that time. A move's time is stored
//! in the moved directory, so if that is deleted, only grants on its original ancestors open its earlier sets. A tuple
//! from before state-machine version 29 has no start, and opens all sets.
//!
//! Granting again keeps a grant's start, but a grant after an expiry or a revocation starts anew. Groups that come with
//! a sign-in token count from the group's grant, and a tenant's new keys and managers from the tenant's grant.
//! Including earlier sets for a group covers only its present members.

use hay_common::ids::{EntryId, TenantId};
use hay_metadata::undo::{Address, Source};
use hay_permissions::{Kind, Relation, Subject, Tuple, Userset};

use super::access::Requester;
use super::path_tuples::entries_on_path;
use super::subjects::{ReadBudget, SubjectSet};
use super::{GRANTABLE, object_of};
use crate::command::Context;
use crate::rows::log_state::active_version;
use crate::rows::origin::Origin;
use crate::rows::{OpResult, Rows, RowsError, TreeView, read};
use crate::schema::grants::{self, GrantRow, Moment, START_SINCE, Start};
use crate::schema::path::EntryPath;
use crate::schema::saved::{self, SavedStateRow};
use crate::schema::values::EntryRow;

/// The start of a tuple that is made now in `tree`.
pub(crate) fn start_now(context: &Context<'_, '_>, tree: TenantId) -> Result<Start, RowsError> {
    if context.version < START_SINCE {
        return Ok(Start::default());
    }
    let state: SavedStateRow = context.read(&saved::state(tree))?.unwrap_or_default();
    let from = Moment { ms: context.timestamp_ms(), last_set: state.last_id };
    Ok(Start { from, ..Start::default() })
}

/// The start of a grant on `path` that includes earlier sets. It opens none that the granter cannot open.
pub(super) fn start_with_earlier(
    context: &Context<'_, '_>,
    granter: &Requester,
    path: &str,
) -> OpResult<Start> {
    let now_ms = context.timestamp_ms();
    let Some(home) = granter.restricted_home else {
        return Ok(Start { from: Moment::default(), included_ms: now_ms, moves_until_ms: now_ms });
    };
    let entries = entries_on_path(context.batch, granter.auth.tenant, EntryPath::stored(path)?, true)?;
    let held = granter.held_grants(context.batch, home, &entries, Relation::OWNER, now_ms)?;
    match held.iter().map(|grant| grant.passed_on(now_ms)).min_by_key(|start| start.from) {
        Some(start) => Ok(start),
        None => Ok(start_now(context, granter.auth.tenant)?),
    }
}

/// A grant on a path or above it, as it applies to one caller.
struct HeldGrant {
    /// The entry that has the grant. `None` for the root.
    entry: Option<EntryId>,
    /// The latest of the grant's start and those of the memberships through which the caller holds it.
    from: Moment,
    /// See [`Start::moves_until_ms`].
    moves_until_ms: u64,
    /// The last move of an entry between the grant and the path, or 0.
    moved_ms: u64,
}

impl HeldGrant {
    /// The widest start of a grant on the path itself that opens no more than this one.
    fn passed_on(&self, now_ms: u64) -> Start {
        let is_moved_in = self.entry.is_some() && self.moved_ms > self.moves_until_ms;
        let moved = Moment { ms: if is_moved_in { self.moved_ms + 1 } else { 0 }, last_set: 0 };
        // Every directory has always been below the root.
        let moves_until_ms = if self.entry.is_none() { now_ms } else { self.moves_until_ms };
        Start { from: self.from.latest(moved), included_ms: now_ms, moves_until_ms }
    }
}

/// An entry of a snapshot or trash item.
pub(super) struct SavedEntry {
    set: u64,
    saved_ms: u64,
    /// The ids of the entry and its directories when it was saved.
    lineage: Vec<EntryId>,
}

impl SavedEntry {
    /// Returns `None` unless `text` is an address in a snapshot or trash item. A handle opens only to its holders.
    /// The set need not have the path, or errors such as `is_directory` would reveal the names in an earlier set.
    pub fn find(rows: &dyn Rows, tenant: TenantId, text: &str) -> Result<Option<Self>, RowsError> {
        let address = Address::parse(text);
        let path = address.original.as_str();
        if matches!(address.source, Some(Source::Snapshot(_) | Source::Trash(_)))
            && active_version(rows, u8::MAX)? >= START_SINCE
            && let Some(origin) = Origin::find(rows, tenant, address.source.as_ref())?
        {
            let set = origin.set();
            return Ok(Some(Self {
                set: set.id,
                saved_ms: set.created_ms,
                lineage: origin.recorded_ids(path)?,
            }));
        }
        Ok(None)
    }

    /// Whether the grants on `governing`, where the entry belongs in the present tree, give the caller `relation` to it.
    pub fn is_open_to(
        &self,
        rows: &dyn Rows,
        requester: &Requester,
        governing: &str,
        relation: Relation,
        now_ms: u64,
    ) -> OpResult<bool> {
        let Some(home) = requester.restricted_home else { return Ok(true) };
        let entries = entries_on_path(rows, requester.auth.tenant, EntryPath::stored(governing)?, true)?;
        // The time of a move ends with the moved directory.
        let knows_moves = entries.first().is_some_and(|(_, entry)| self.lineage.contains(&entry.id));
        let held = requester.held_grants(rows, home, &entries, relation, now_ms)?;
        Ok(held.iter().any(|grant| {
            let is_later = self.set > grant.from.last_set && self.saved_ms >= grant.from.ms;
            let was_below = grant.entry.is_none_or(|id| self.lineage.contains(&id));
            let is_move_included = knows_moves && grant.moved_ms <= grant.moves_until_ms;
            is_later && (was_below || is_move_included)
        }))
    }
}

impl Requester {
    /// The caller's grants of `relation`, or a stronger one, on `entries`, which are ordered from the innermost outwards.
    fn held_grants(
        &self,
        rows: &dyn Rows,
        home: TenantId,
        entries: &[(String, EntryRow)],
        relation: Relation,
        now_ms: u64,
    ) -> OpResult<Vec<HeldGrant>> {
        let subjects = self.subject_set(rows, home, relation, now_ms)?;
        let mut held = grants_of(rows, self.auth.tenant, &subjects, entries, relation, now_ms)?;
        if let Some(mount) = self.limiting_mount(rows)? {
            let own_tree = TreeView::new(rows, home)?;
            let user = SubjectSet::for_token(&own_tree, home, &self.auth)?;
            let above_mount = entries_on_path(&own_tree, home, EntryPath::stored(&mount)?, true)?;
            let on_mount = grants_of(&own_tree, home, &user, &above_mount, relation, now_ms)?;
            let Some(admitted) = on_mount.iter().map(|grant| grant.from.in_other_tree()).min() else {
                return Ok(Vec::new());
            };
            held.iter_mut().for_each(|grant| grant.from = grant.from.latest(admitted));
        }
        Ok(held)
    }
}

fn grants_of(
    rows: &dyn Rows,
    tree: TenantId,
    subjects: &SubjectSet,
    entries: &[(String, EntryRow)],
    relation: Relation,
    now_ms: u64,
) -> Result<Vec<HeldGrant>, RowsError> {
    let memberships = subjects.membership_starts(rows)?;
    let budget = ReadBudget::default();
    let mut held = Vec::new();
    let mut moved_ms = 0;
    for (path, entry) in entries {
        for (_, subject) in subjects.subjects().filter(|_| entry.has_grants()) {
            let is_group = matches!(subject, Subject::Set(set) if set.object.kind == Kind::Group);
            let joined = match memberships.get(&subject) {
                _ if !is_group => Moment::default(),
                Some(joined) if budget.take(rows)? => *joined,
                _ => continue,
            };
            let joined = if subjects.home == tree { joined } else { joined.in_other_tree() };
            // A stronger relation compares as smaller.
            for granted in GRANTABLE.into_iter().filter(|granted| *granted <= relation) {
                let tuple =
                    Tuple { userset: Userset { object: object_of(entry), relation: granted }, subject };
                let row: Option<GrantRow> = read(rows, &grants::grant(tree, &tuple))?;
                let Some(GrantRow { start, .. }) = row.filter(|row| row.holds(now_ms)) else { continue };
                held.push(HeldGrant {
                    entry: (!path.is_empty()).then_some(entry.id),
                    from: if joined.ms < start.included_ms { start.from } else { start.from.latest(joined) },
                    moves_until_ms: start.moves_until_ms,
                    moved_ms,
                });
            }
        }
        moved_ms = moved_ms.max(entry.stamp().unwrap_or_default().ms);
    }
    Ok(held)
}
