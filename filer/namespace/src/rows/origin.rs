//! Finds where the directories of a saved entry are now (docs/design/contents.md).
//!
//! A tree that has had sets records each directory's latest rename. A permission check follows these records to the
//! present path, and uses the part of it whose ids still match. Rewriting sets instead would make a rename's cost
//! depend on the size of the trash, and would change the addresses of saved files.

use hay_common::ids::{EntryId, TenantId};
use hay_metadata::undo::{SavedKind, SavedList, Source};

use super::log_state::active_version;
use super::saved::find_set;
use super::{Rows, RowsError, entry_at, read};
use crate::limits::DIRECTORY_MOVES_FOLLOWED_MAX;
use crate::schema::feed::{ChangeRow, LastRenameRow, last_rename};
use crate::schema::keys;
use crate::schema::moves::{self, MoveRow, MovesRow};
use crate::schema::saved::{self, SetRow};
use crate::schema::values::EntryRow;

/// The paths of the directories in `path`, outermost first, without the root.
pub(crate) fn directories_in(path: &str) -> impl Iterator<Item = &str> {
    path.match_indices('/').filter_map(|(slash, _)| path.get(..=slash))
}

/// The entries of [`directories_in`], as far as they exist.
pub(crate) fn directory_entries(
    rows: &dyn Rows,
    tenant: TenantId,
    path: &str,
) -> Result<Vec<EntryRow>, RowsError> {
    rows.prefetch(directories_in(path).map(|at| keys::entry(tenant, at.as_bytes())).collect())?;
    directories_in(path).map_while(|at| entry_at(rows, tenant, at).transpose()).collect()
}

/// The change that moved a directory to its path, while the change feed has it.
pub(crate) fn latest_rename(
    rows: &dyn Rows,
    tenant: TenantId,
    directory: EntryId,
) -> Result<Option<ChangeRow>, RowsError> {
    match read(rows, &last_rename(tenant, directory))? {
        Some(LastRenameRow { number }) => read(rows, &keys::change(tenant, number)),
        None => Ok(None),
    }
}

/// One name in a path, with the slash of a directory.
#[derive(Clone)]
struct Segment {
    name: String,
    /// The entry that had this name, if it is known.
    id: Option<EntryId>,
}

fn segments(path: &str, ids: &[EntryId]) -> Vec<Segment> {
    let names = path.split_inclusive('/').enumerate();
    names.map(|(depth, name)| Segment { name: name.to_owned(), id: ids.get(depth).copied() }).collect()
}

/// Where a saved entry belongs in the present tree.
#[derive(Default)]
pub(crate) struct Location {
    /// The original path, after the renames of its directories.
    pub path: String,
    /// The longest start of `path` whose entries are still the same. `None` if a directory may have moved anywhere.
    pub surviving: Option<String>,
}

/// Relates the entries of one saved set to the tree.
pub(crate) struct Origin<'r> {
    rows: &'r dyn Rows,
    tenant: TenantId,
    set: SetRow,
    moves: MovesRow,
}

impl<'r> Origin<'r> {
    /// Returns `None` unless `source` is a saved set, and renames are recorded. `rows` must have the tree's overlay.
    pub fn find(
        rows: &'r dyn Rows,
        tenant: TenantId,
        source: Option<&Source>,
    ) -> Result<Option<Self>, RowsError> {
        let set = match source {
            Some(Source::Handle(id)) => read(rows, &saved::set(tenant, SavedList::Handles, *id))?,
            Some(source) => find_set(rows, tenant, source)?,
            None => None,
        };
        let Some(set) = set else { return Ok(None) };
        if active_version(rows, u8::MAX)? < moves::SINCE {
            return Ok(None);
        }
        let moves = read(rows, &moves::state(tenant))?.unwrap_or_default();
        Ok(Some(Self { rows, tenant, set, moves }))
    }

    pub fn set(&self) -> &SetRow {
        &self.set
    }

    /// The ids of the entries that `path` consisted of when the set was saved, as far as they are known.
    pub fn recorded_ids(&self, path: &str) -> Result<Vec<EntryId>, RowsError> {
        Ok(self.recorded(self.narrow_prefix(path))?.into_iter().filter_map(|segment| segment.id).collect())
    }

    /// Whether any directory of the tree has been renamed since the set was saved.
    pub fn has_moves(&self) -> bool {
        self.set.id <= self.moves.last_set
    }

    /// Whether the set can have entries at or below `path`.
    pub fn overlaps(&self, path: &str) -> bool {
        contains(&self.set.path, path) || contains(path, &self.set.path)
    }

    /// The longest prefix that selects the same entries of the set as `prefix`.
    pub fn narrow_prefix<'p>(&'p self, prefix: &'p str) -> &'p str {
        if self.set.path.starts_with(prefix) { &self.set.path } else { prefix }
    }

    /// The rename of a directory since the set was saved.
    pub fn move_of(&self, id: EntryId) -> Result<Option<MoveRow>, RowsError> {
        if !self.has_moves() {
            return Ok(None);
        }
        let row: Option<MoveRow> = read(self.rows, &moves::of_directory(self.tenant, id))?;
        Ok(row.filter(|row| self.set.id <= row.last_set))
    }

    pub fn locate(&self, path: &str) -> Result<Location, RowsError> {
        self.follow(self.recorded(path)?)
    }

    /// The paths whose grants apply to the entry that was at `path`. There are several if a directory inside the set
    /// has left its parent, because access to a saved directory covers all that was saved with it.
    pub fn governing_paths(&self, path: &str) -> Result<Vec<String>, RowsError> {
        let mut recorded = self.recorded(self.narrow_prefix(path))?;
        let mut paths = Vec::from_iter(self.follow(recorded.clone())?.surviving);
        // A deleted directory cannot have moved, so its parent always governs it.
        let is_deleted = self.set.kind == SavedKind::Deleted && self.set.deleting.is_none();
        let depth =
            directories_in(if is_deleted { self.set.path.trim_end_matches('/') } else { &self.set.path })
                .count();
        while recorded.len() > depth && paths.len() < DIRECTORY_MOVES_FOLLOWED_MAX {
            let id = recorded.pop().and_then(|segment| segment.id);
            if self.has_forgotten_moves() || id.map_or(Ok(None), |id| self.move_of(id))?.is_some() {
                paths.extend(self.follow(recorded.clone())?.surviving);
            }
        }
        Ok(paths)
    }

    fn has_forgotten_moves(&self) -> bool {
        self.set.id <= self.moves.forgotten_set
    }

    /// Returns the entries that `path` consisted of when the set was saved.
    fn recorded(&self, path: &str) -> Result<Vec<Segment>, RowsError> {
        let mut recorded = segments(path, &[]);
        let mut at = String::new();
        for (depth, segment) in recorded.iter_mut().enumerate() {
            at.push_str(&segment.name);
            let is_of_header = contains(&at, &self.set.path);
            segment.id = match (self.set.directories.get(depth), &self.set.kind) {
                (Some(id), _) if is_of_header => Some(*id),
                (_, SavedKind::Held(file)) if at == self.set.path => Some(file.entry),
                _ => {
                    match read::<EntryRow>(self.rows, &saved::entry(self.tenant, self.set.id, at.as_bytes()))?
                    {
                        Some(entry) => Some(saved::convert_id(entry.id, self.set.id)),
                        None if is_of_header && at.ends_with('/') => self.unmoved_directory(&at)?,
                        None => None,
                    }
                }
            };
        }
        Ok(recorded)
    }

    /// For a set without ids: the directory at `path`, unless it is known to have got there later.
    fn unmoved_directory(&self, path: &str) -> Result<Option<EntryId>, RowsError> {
        let Some(entry) = entry_at(self.rows, self.tenant, path)? else { return Ok(None) };
        let rename = latest_rename(self.rows, self.tenant, entry.id)?;
        let arrived_ms = rename.map_or(entry.modified_ms, |rename| rename.ms);
        let is_unmoved = arrived_ms <= self.set.created_ms
            && !self.has_forgotten_moves()
            && self.move_of(entry.id)?.is_none();
        Ok(is_unmoved.then_some(entry.id))
    }

    /// Walks outwards. A directory that was not renamed still has its recorded parent.
    fn follow(&self, mut outer: Vec<Segment>) -> Result<Location, RowsError> {
        let mut present = Vec::new();
        let mut followed = 0;
        while let Some(segment) = outer.pop() {
            match segment.id.map_or(Ok(None), |id| self.move_of(id))? {
                None => present.push(segment),
                Some(_) if followed == DIRECTORY_MOVES_FOLLOWED_MAX => return Ok(Location::default()),
                Some(moved) => {
                    followed += 1;
                    outer = segments(&moved.path, &moved.directories);
                    present.extend(outer.pop());
                }
            }
        }
        let mut location = Location { path: String::new(), surviving: Some(String::new()) };
        let mut is_same = true;
        for Segment { name, id } in present.into_iter().rev() {
            location.path.push_str(&name);
            is_same = is_same
                && entry_at(self.rows, self.tenant, &location.path)?
                    .is_some_and(|entry| Some(entry.id) == id);
            if is_same {
                location.surviving = Some(location.path.clone());
            } else if self.has_forgotten_moves() && name.ends_with('/') {
                location.surviving = None;
            }
        }
        Ok(location)
    }
}

/// Whether `path` is `outer`, or is below that directory.
pub(crate) fn contains(outer: &str, path: &str) -> bool {
    outer == path || ((outer.is_empty() || outer.ends_with('/')) && path.starts_with(outer))
}
