//! The tuples that decide one principal's access to one path, as a tuple source for `hay_permissions`.

use std::sync::LazyLock;

use hay_common::ids::TenantId;
use hay_common::limits::PATH_DEPTH_MAX;
use hay_permissions::model::haystore;
use hay_permissions::{
    Grant, Id, Kind, Limits, Model, Object, Permissions, Relation, Subject, SubjectFilter, Tuple, Tuples,
    Userset,
};

use super::subjects::{BOUNDED_SINCE, SubjectSet, members_of};
use crate::limits::{PERMISSION_BREADTH_MAX, PERMISSION_DEPTH_MAX, PERMISSION_READS_MAX};
use crate::rows::log_state::active_version;
use crate::rows::{OpResult, Order, Rows, RowsError, Walk, entry_at, read};
use crate::schema::grants;
use crate::schema::keys::Family;
use crate::schema::path::EntryPath;
use crate::schema::values::{EntryRow, GrantIndexRow, GrantRow, Row};

/// `None` means that the model is invalid, which its tests would catch. All checks then deny access.
static MODEL: LazyLock<Option<Model>> = LazyLock::new(|| haystore().ok());

const LIMITS: Limits =
    Limits { depth: PERMISSION_DEPTH_MAX, breadth: PERMISSION_BREADTH_MAX, reads: PERMISSION_READS_MAX };

/// An entry on the way from a path up to the root.
#[derive(Debug, Clone, Copy)]
struct PathEntry {
    id: Id,
    /// Whether the entry may have tuples.
    has_grants: bool,
}

/// The tuples relevant to one principal and one path: stored grants, plus the implied membership and parent
/// tuples.
pub(crate) struct PathTuples<'r> {
    rows: &'r dyn Rows,
    tenant: TenantId,
    subject_set: &'r SubjectSet,
    /// The existing entries from the path, or its nearest ancestor, up to the root.
    path_entries: Vec<PathEntry>,
}

impl<'r> PathTuples<'r> {
    /// Creates the view for a principal in the tree of `tenant`, without a path yet.
    pub fn new(rows: &'r dyn Rows, tenant: TenantId, subject_set: &'r SubjectSet) -> Self {
        Self { rows, tenant, subject_set, path_entries: Vec::new() }
    }

    /// Returns the view for `path`. Without `include_self`, only the path's ancestors are included.
    pub fn at(&self, path: EntryPath<'_>, include_self: bool) -> Result<Self, RowsError> {
        let found = entries_on_path(self.rows, self.tenant, path, include_self)?;
        // Only S3 creates deeper entries, and they cannot have grants.
        let path_entries = found
            .iter()
            .skip(found.len().saturating_sub(PATH_DEPTH_MAX + 1))
            .map(|(_, row)| PathEntry { id: Id(*row.id.as_bytes()), has_grants: row.has_grants() });
        Ok(Self { path_entries: path_entries.collect(), ..*self })
    }

    /// Whether the principal has `relation` to the innermost entry of the path.
    pub fn has(&self, relation: Relation, now_ms: u64) -> Result<bool, RowsError> {
        let (Some(model), Some(first)) = (MODEL.as_ref(), self.path_entries.first()) else {
            return Ok(false);
        };
        let userset = Userset { object: Object { kind: Kind::Entry, id: first.id }, relation };
        let permissions = Permissions { model, tuples: self, now_ms, limits: LIMITS };
        Ok(permissions.check(self.subject_set.principal(), &userset)?.is_allowed())
    }

    /// Like `has`, given the grant `known_grant` that [`PathTuples::any`] found. Grants are inherited from
    /// directories, and stronger relations imply weaker ones. That settles most checks without a search.
    pub fn has_with_known_grant(
        &self,
        known_grant: &Userset,
        relation: Relation,
        now_ms: u64,
    ) -> Result<bool, RowsError> {
        // A stronger relation compares as smaller.
        let is_implied = known_grant.relation <= relation && self.has_grants(&known_grant.object);
        Ok(is_implied || self.has(relation, now_ms)?)
    }

    /// Whether a principal that was denied the requested access may still see the innermost entry.
    pub fn is_visible(&self, known_grant: &Userset, now_ms: u64) -> Result<bool, RowsError> {
        // Older versions searched for `known_grant` again, and could miss it among very many other grants.
        match active_version(self.rows, u8::MAX)? < BOUNDED_SINCE {
            true => self.has(Relation::VIEWER, now_ms),
            false => self.has_with_known_grant(known_grant, Relation::VIEWER, now_ms),
        }
    }

    /// Finds a grant of `relation`, or a stronger one, that the principal holds on any entry of the tree.
    pub fn any(&self, relation: Relation, now_ms: u64) -> Result<Option<Userset>, RowsError> {
        let (mut found, mut scanned) = (None, 0);
        for (holder, subject) in self.subject_set.subjects() {
            let range = grants::subject_range(holder, self.tenant, &subject);
            self.rows.walk(&range, Order::Forward, &mut |key, value| {
                let (_, tuple) = grants::parse_subject_index(key)
                    .ok_or_else(|| RowsError::truncated_key(Family::GrantIndex))?;
                if tuple.userset.relation == Relation::MEMBER {
                    return Ok(Walk::Seek(grants::memberships(holder, &subject).end));
                }
                // Tuples sort by relation, strongest first.
                if tuple.userset.relation > relation || scanned == PERMISSION_BREADTH_MAX {
                    return Ok(Walk::Stop);
                }
                scanned += 1;
                let holds = Grant { expires_ms: GrantIndexRow::decode(value)?.expires_ms }.holds(now_ms);
                found = holds.then_some(tuple.userset);
                Ok(if holds { Walk::Stop } else { Walk::Continue })
            })?;
            if found.is_some() {
                return Ok(found);
            }
        }
        Ok(None)
    }
}

/// Whether the keys and managers of `home` have `relation`, without expiry, to a path in another tenant's
/// tree.
pub(crate) fn tenant_has_access(
    rows: &dyn Rows,
    tenant: TenantId,
    path: EntryPath<'_>,
    home: TenantId,
    relation: Relation,
) -> OpResult<bool> {
    let subject_set = SubjectSet::for_subject(rows, home, Subject::Set(members_of(home)))?;
    let tuples = PathTuples::new(rows, tenant, &subject_set);
    Ok(tuples.at(path, true)?.has(relation, u64::MAX)?)
}

/// Returns the existing entries at a path and its ancestors, from the innermost outwards. A directory may be
/// named without its slash.
pub(crate) fn entries_on_path(
    rows: &dyn Rows,
    tenant: TenantId,
    path: EntryPath<'_>,
    include_self: bool,
) -> Result<Vec<(String, EntryRow)>, RowsError> {
    let text = path.as_str();
    let mut found = Vec::new();
    let mut lookup = |name: String| -> Result<bool, RowsError> {
        let row = entry_at(rows, tenant, &name)?;
        found.extend(row.map(|row| (name, row)));
        Ok(!found.is_empty())
    };
    // If S3 has created both a file and a directory of this name, the path without a slash names the file.
    if include_self && !lookup(text.to_owned())? && !path.is_directory() {
        lookup(format!("{text}/"))?;
    }
    for parent in path.parents() {
        lookup(parent.to_owned())?;
    }
    if !path.is_root() {
        lookup(String::new())?;
    }
    Ok(found)
}

impl Tuples for PathTuples<'_> {
    type Error = RowsError;

    fn find(&self, tuple: &Tuple) -> Result<Option<Grant>, RowsError> {
        // Tenant membership is implied by the token and has no row. Groups were resolved beforehand.
        if let Some(is_member) = self.subject_set.is_member(&tuple.userset, &tuple.subject) {
            return Ok(is_member.then(Grant::default));
        }
        if !self.has_grants(&tuple.userset.object) {
            return Ok(None);
        }
        self.stored(tuple)
    }

    fn subjects(
        &self,
        userset: &Userset,
        filter: SubjectFilter,
        after: Option<&Subject>,
        max: usize,
        page: &mut Vec<(Subject, Grant)>,
    ) -> Result<(), RowsError> {
        if userset.relation == Relation::PARENT {
            let index = self.path_entries.iter().position(|path_entry| path_entry.id == userset.object.id);
            let parent = index.and_then(|index| self.path_entries.get(index + 1)).filter(|_| after.is_none());
            let subject =
                |path_entry: &PathEntry| Subject::Object(Object { kind: Kind::Entry, id: path_entry.id });
            page.extend(parent.map(|path_entry| (subject(path_entry), Grant::default())));
            return Ok(());
        }
        // Look up only this principal's subjects, so that a check's cost does not depend on the number of
        // grantees.
        if !self.has_grants(&userset.object) {
            return Ok(());
        }
        let mut is_exhausted = false;
        for (_, subject) in self.subject_set.subjects() {
            let is_selected = filter == SubjectFilter::All || !matches!(subject, Subject::Principal(_));
            if !is_selected || page.len() >= max || after.is_some_and(|after| *after >= subject) {
                continue;
            }
            // Only groups can be numerous, so only they use the read budget. The model has no exclusions, so
            // skipping a group never grants access.
            if matches!(subject, Subject::Set(set) if set.object.kind == Kind::Group) {
                is_exhausted = is_exhausted || !self.subject_set.budget.take(self.rows)?;
                if is_exhausted {
                    continue;
                }
            }
            page.extend(self.stored(&Tuple { userset: *userset, subject })?.map(|grant| (subject, grant)));
        }
        Ok(())
    }
}

impl PathTuples<'_> {
    fn stored(&self, tuple: &Tuple) -> Result<Option<Grant>, RowsError> {
        let row: Option<GrantRow> = read(self.rows, &grants::grant(self.tenant, tuple))?;
        Ok(row.map(|row| Grant { expires_ms: row.expires_ms }))
    }

    fn has_grants(&self, object: &Object) -> bool {
        object.kind == Kind::Entry
            && self.path_entries.iter().any(|path_entry| path_entry.id == object.id && path_entry.has_grants)
    }
}
