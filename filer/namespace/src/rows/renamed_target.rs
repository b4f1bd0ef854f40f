//! Finds the directory of a link after its owner has renamed it, or one above it (docs/design/tenants.md).
//!
//! The owner's tree does not know the links into it, and a rename of an ancestor could affect any number of them. Each
//! directory rename is therefore recorded under its old path. If nothing has a link's path, the filer takes the newest
//! rename of that path or an ancestor, applies the later renames in order, and compares the id of the directory at the
//! result. If it differs, the filer tries the next older rename. A link needs no ids of ancestors for this, so links of
//! any age follow.
//!
//! Whatever has the old path wins, and the link follows its original directory again once that path is free. A link
//! follows the last 65,536 directory renames of the tree, and gives up after 512 lookups: each rename that it examines
//! takes one for each directory in the path.

use std::ops::Range;

use hay_common::ids::TenantId;

use super::origin::directories_in;
use super::scan::Budget;
use super::{Order, Rows, RowsError, TreeView, entry_at, first};
use crate::limits::LINK_RENAME_LOOKUPS_MAX;
use crate::schema::former_paths::{self, RenameRow, path_hash};
use crate::schema::links::StoredTarget;
use crate::schema::values::Row;

/// The lookups that one request may spend on [`renamed_target`].
pub(crate) fn rename_budget() -> Budget {
    Budget::new(LINK_RENAME_LOOKUPS_MAX)
}

/// Returns the present path of a link's directory, if it was renamed and nothing has its old name. This checks no
/// access. `rows` must not have the overlay of the target's tree.
pub(crate) fn renamed_target(
    rows: &dyn Rows,
    target: &StoredTarget,
    budget: &Budget,
) -> Result<Option<String>, RowsError> {
    let Some(name) = target.path.strip_suffix('/') else { return Ok(None) };
    let tenant = target.tenant;
    let tree = TreeView::new(rows, tenant)?;
    if entry_at(&tree, tenant, &target.path)?.is_some() || entry_at(&tree, tenant, name)?.is_some() {
        return Ok(None);
    }
    // Other directories may have left the same path. Only the id tells which rename took the link's own.
    let renames = Renames { rows, tenant, budget };
    let mut before = u64::MAX;
    while let Some(mut moved) = renames.nearest(&target.path, 0..before, Order::Reverse)? {
        before = moved.number;
        while let Some(next) = renames.nearest(&moved.path, moved.number + 1..u64::MAX, Order::Forward)? {
            moved = next;
        }
        if entry_at(&tree, tenant, &moved.path)?.is_some_and(|entry| entry.id == target.entry) {
            return Ok(Some(moved.path));
        }
    }
    Ok(None)
}

/// Where the rename with this number has taken a path.
struct Moved {
    number: u64,
    path: String,
}

struct Renames<'r> {
    rows: &'r dyn Rows,
    tenant: TenantId,
    budget: &'r Budget,
}

impl Renames<'_> {
    /// Among the renames with these numbers, the first in `order` that has moved `path` or one of its ancestors.
    /// Returns `None` once the budget is spent.
    fn nearest(&self, path: &str, numbers: Range<u64>, order: Order) -> Result<Option<Moved>, RowsError> {
        let mut found = Vec::new();
        for directory in directories_in(path) {
            if self.budget.is_spent() {
                return Ok(None);
            }
            self.budget.charge(1);
            let old_path = path_hash(directory);
            let key = |number| former_paths::rename(self.tenant, &old_path, number);
            if let Some((_, value)) = first(self.rows, &(key(numbers.start)..key(numbers.end)), order)? {
                let RenameRow { number, new_path } = RenameRow::decode(&value)?;
                let below = path.get(directory.len()..).unwrap_or_default();
                found.push(Moved { number, path: new_path + below });
            }
        }
        Ok(match order {
            Order::Forward => found.into_iter().min_by_key(|moved| moved.number),
            Order::Reverse => found.into_iter().max_by_key(|moved| moved.number),
        })
    }
}
