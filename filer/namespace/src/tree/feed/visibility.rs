//! Decides how a change appears to a reader, from the reader's current grants and denials.
//!
//! A record has the path of its time, whereas a grant follows its entry. A grant therefore *covers* only the
//! records since the reader has had it and since its entry has had its path. An earlier record may be about a
//! file that the grantee could never read, so it is shown only if it describes an entry as it is now.

use std::collections::BTreeMap;

use hay_common::ids::{EntryId, TenantId};
use hay_metadata::feed::Withheld;
use hay_permissions::{Kind, Subject};

use crate::access::buckets::Denials;
use crate::access::permissions::{Requester, SubjectSet, object_of};
use crate::limits::DENIAL_STEPS_MAX;
use crate::rows::{Order, Rows, RowsError, Walk, entry_at, read};
use crate::schema::grants::{grants_on, parse_grant};
use crate::schema::keys::{self, Family};
use crate::schema::values::{
    ChangeRow, EntryRow, FileSummary, GrantRow, LastRenameRow, Row, TreeChange, last_rename,
};

/// Rows read for the grants and actors of one page, after which the page ends.
pub(super) const LOOKUPS_MAX: usize = 2_000;

/// One reader's view of the changes to a tree.
pub(super) struct Visibility<'r> {
    denials: Denials<'r>,
    /// `None` if the reader has access to the whole tree.
    grants: Option<Grants<'r>>,
    withheld: Withheld,
}

impl<'r> Visibility<'r> {
    /// `rows` must have the tree's overlay. `subjects` are those of a grantee.
    pub fn new(rows: &'r dyn Rows, requester: &Requester, subjects: Option<SubjectSet>, now_ms: u64) -> Self {
        let tenant = requester.auth.tenant;
        let grants = subjects.map(|subjects| Grants {
            rows,
            tenant,
            subjects,
            now_ms,
            join_times: None,
            entries: BTreeMap::new(),
            lookups: 0,
        });
        Self { denials: Denials::new(rows, requester), grants, withheld: Withheld::default() }
    }

    /// Fetches the entries of a grantee's records together, which saves round trips to a database.
    pub fn prefetch(&self, records: &[(u64, ChangeRow)], prefix: &str) -> Result<(), RowsError> {
        let Some(Grants { rows, tenant, .. }) = &self.grants else { return Ok(()) };
        let changes = records.iter().map(|(_, row)| &row.change).filter(|change| change.affects(prefix));
        rows.prefetch(changes.map(|change| keys::entry(*tenant, change.path().as_bytes())).collect())
    }

    /// Whether the work for one page is used up.
    pub fn is_exhausted(&self) -> bool {
        self.denials.steps > DENIAL_STEPS_MAX
            || self.grants.as_ref().is_some_and(|grants| grants.lookups > LOOKUPS_MAX)
    }

    /// Returns the change that a reader of `prefix` gets for a record. A rename with one visible side becomes a
    /// creation or a removal.
    pub fn filter(
        &mut self,
        number: u64,
        row: &ChangeRow,
        prefix: &str,
    ) -> Result<Option<TreeChange>, RowsError> {
        if !row.change.affects(prefix) {
            return Ok(None);
        }
        let (id, path, file) = (row.change.id(), row.change.path(), row.change.file());
        let is_listed = self.sees(number, row, path, prefix)?;
        // The record of a file has its hash, which is as good as its content.
        let is_unreadable = is_listed && file.is_some() && self.denials.denies_read(path)?;
        if is_unreadable && path.starts_with(prefix) {
            self.withheld.add(path);
        }
        let sees_path = is_listed && !is_unreadable;
        let TreeChange::Renamed { from, .. } = &row.change else {
            return Ok(sees_path.then(|| row.change.clone()));
        };
        let removal = |path: &str| {
            Some(TreeChange::Removed { id, path: path.to_owned() }).filter(|change| change.affects(prefix))
        };
        Ok(match (self.sees(number, row, from, prefix)?, sees_path) {
            (true, true) => Some(row.change.clone()),
            (true, false) => removal(from),
            // Like a removal, a directory that arrives concerns the prefixes below it.
            (false, true) if removal(path).is_some() => Some(creation(id, path.to_owned(), file)),
            (false, _) => None,
        })
    }

    /// Where denials have withheld changes, as far as a listing of `prefix` would reveal that too. A reader that may
    /// not list `prefix` always gets `prefix`, so it does not learn whether anything has changed.
    pub fn into_withheld(mut self, prefix: &str) -> Result<Withheld, RowsError> {
        if self.denials.denies_listing(prefix, true)? {
            return Ok(Some(prefix.to_owned()).into());
        }
        Ok(self.withheld)
    }

    fn sees(&mut self, number: u64, row: &ChangeRow, path: &str, prefix: &str) -> Result<bool, RowsError> {
        let is_granted = self.grants.as_mut().map_or(Ok(true), |grants| grants.show(number, row, path))?;
        let is_hidden = is_granted && self.denials.hides(path)?;
        // A prefix outside the bucket does not show that the reader may list the bucket.
        if is_hidden && prefix.contains('/') && path.starts_with(prefix) {
            self.withheld.add(prefix);
        }
        Ok(is_granted && !is_hidden)
    }
}

fn creation(id: EntryId, path: String, file: Option<FileSummary>) -> TreeChange {
    match file {
        Some(file) => TreeChange::Put { id, path, created: true, file },
        None if path.ends_with('/') => TreeChange::DirectoryCreated { id, path },
        None => TreeChange::Linked { id, path },
    }
}

/// The directories above a path, from the root inwards, and the path itself.
fn lineage(path: &str) -> impl Iterator<Item = &str> {
    let ends = path.match_indices('/').map(|(slash, _)| slash + 1).filter(|end| *end < path.len());
    [0].into_iter().chain(ends).chain([path.len()]).filter_map(|end| path.get(..end))
}

/// The entry that is at a path now.
#[derive(Clone, Copy)]
struct Current {
    id: EntryId,
    file: Option<FileSummary>,
    /// Set if the reader has a grant on the entry itself.
    coverage: Option<Coverage>,
}

/// The first time and the first change number that a grant covers.
#[derive(Clone, Copy)]
struct Coverage {
    ms: u64,
    number: u64,
}

struct Grants<'r> {
    rows: &'r dyn Rows,
    tenant: TenantId,
    subjects: SubjectSet,
    now_ms: u64,
    /// Read when the first grant to a group is found.
    join_times: Option<BTreeMap<Subject, u64>>,
    entries: BTreeMap<String, Option<Current>>,
    lookups: usize,
}

impl Grants<'_> {
    /// Whether the grants show `path`, which is one of the record's paths.
    fn show(&mut self, number: u64, row: &ChangeRow, path: &str) -> Result<bool, RowsError> {
        let (mut is_readable, mut file) = (false, None);
        for at in lineage(path) {
            let Some(entry) = self.entry(at)?.filter(|entry| at != path || entry.id == row.change.id())
            else {
                return Ok(false);
            };
            // Renames were not tracked while records had no actor.
            if row.actor.is_some()
                && entry.coverage.is_some_and(|first| first.ms <= row.ms && first.number <= number)
            {
                return Ok(true);
            }
            (is_readable, file) = (is_readable || entry.coverage.is_some(), entry.file);
        }
        Ok(is_readable && file == row.change.file())
    }

    fn entry(&mut self, path: &str) -> Result<Option<Current>, RowsError> {
        if let Some(known) = self.entries.get(path) {
            return Ok(*known);
        }
        self.lookups += 1;
        let current = match entry_at(self.rows, self.tenant, path)? {
            Some(row) => Some(Current {
                id: row.id,
                file: FileSummary::of(&row.content),
                coverage: self.coverage(path, &row)?,
            }),
            None => None,
        };
        self.entries.insert(path.to_owned(), current);
        Ok(current)
    }

    /// Since when the grants to one of the reader's subjects have applied to the reader.
    fn joined_ms(&mut self, subject: Subject) -> Result<u64, RowsError> {
        if !matches!(subject, Subject::Set(set) if set.object.kind == Kind::Group) {
            return Ok(0);
        }
        if self.join_times.is_none() {
            self.join_times = Some(self.subjects.join_times(self.rows)?);
        }
        Ok(self.join_times.as_ref().and_then(|times| times.get(&subject).copied()).unwrap_or(u64::MAX))
    }

    /// Every relation includes reading. The directories above `path` must have been looked up.
    fn coverage(&mut self, path: &str, entry: &EntryRow) -> Result<Option<Coverage>, RowsError> {
        if !entry.has_grants() {
            return Ok(None);
        }
        let mut matching = Vec::new();
        self.rows.walk(&grants_on(self.tenant, &object_of(entry)), Order::Forward, &mut |key, value| {
            self.lookups += 1;
            let (_, tuple) = parse_grant(key).ok_or_else(|| RowsError::truncated_key(Family::Grant))?;
            let grant = GrantRow::decode(value)?;
            if grant.expires_ms.is_none_or(|end| end > self.now_ms)
                && self.subjects.subjects().any(|held| held == (grant.holder, tuple.subject))
            {
                matching.push((tuple.subject, grant.created_ms));
            }
            Ok(Walk::Continue)
        })?;
        let mut times = Vec::new();
        for (subject, granted_ms) in matching {
            times.push(granted_ms.max(self.joined_ms(subject)?));
        }
        let Some(ms) = times.into_iter().min() else { return Ok(None) };
        let mut number = 0;
        for id in
            lineage(path).filter_map(|at| *self.entries.get(at)?).map(|above| above.id).chain([entry.id])
        {
            self.lookups += 1;
            let rename: Option<LastRenameRow> = read(self.rows, &last_rename(self.tenant, id))?;
            number = number.max(rename.map_or(0, |rename| rename.number));
        }
        Ok(Some(Coverage { ms, number }))
    }
}
