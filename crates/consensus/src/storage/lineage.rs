//! Which groups a forced recovery has replaced, and the `lineage` file that records it.
//!
//! A forced recovery starts a new group, which *supersedes* its *ancestors*: the group that the survivor belonged
//! to, and those that this one had superseded. Two groups that share an ancestor, while neither supersedes the
//! other, are *rivals*. Both may have acknowledged writes, so only an operator can choose between them.
//!
//! A forced recovery adds every recorded successor and rival to the ancestors, so one command settles both.
//!
//! A master's recovery skips its range of volume ids once for each member with a lower id, in addition to its own
//! skip, and 16 times for each competing recovery that it knows of. Recoveries from different members of one group
//! therefore assign different volume ids.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use hay_common::disk::Disk;
use serde::{Deserialize, Serialize};

use super::checked_file::FileFormat;
use super::group_id::{GroupId, read_record};
use crate::error::StartError;
use crate::limits::RAFT_MEMBERS_MAX;

/// The file that holds the [`Recoveries`]. It exists only after a forced recovery.
pub(crate) const LINEAGE_FILE: &str = "lineage";
const FILE_FORMAT: FileFormat = FileFormat { magic: *b"hayLinea", version: 1 };

/// A group and its ancestors.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lineage {
    pub(crate) group_id: GroupId,
    pub(crate) ancestors: BTreeSet<GroupId>,
}

/// What another group is to this one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Relation {
    Same,
    /// It supersedes this group.
    Successor,
    Ancestor,
    Rival,
    /// It was bootstrapped separately, or restored from a backup.
    Unrelated,
}

impl Lineage {
    pub(crate) fn relation_of(&self, other: &Self) -> Relation {
        if other.group_id == self.group_id {
            Relation::Same
        } else if other.ancestors.contains(&self.group_id) {
            Relation::Successor
        } else if self.ancestors.contains(&other.group_id) {
            Relation::Ancestor
        } else if self.ancestors.is_disjoint(&other.ancestors) {
            Relation::Unrelated
        } else {
            Relation::Rival
        }
    }
}

/// A successor or a rival, and the address of the member that reported it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Competitor {
    pub(crate) address: String,
    pub(crate) lineage: Lineage,
}

/// The forced recoveries that a member knows of.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Recoveries {
    /// After an interrupted recovery, this can include the member's own group.
    ancestors: BTreeSet<GroupId>,
    /// Oldest first.
    competitors: Vec<Competitor>,
}

impl Recoveries {
    /// Blocks.
    pub(crate) fn read(disk: &dyn Disk, dir: &Path) -> Result<Self, StartError> {
        Ok(FILE_FORMAT.read(disk, &dir.join(LINEAGE_FILE))?.unwrap_or_default())
    }

    /// Blocks.
    pub(crate) fn write(&self, disk: &dyn Disk, dir: &Path) -> io::Result<()> {
        FILE_FORMAT.publish(disk, &dir.join(LINEAGE_FILE), self)
    }

    pub(crate) fn lineage(&self, group_id: GroupId) -> Lineage {
        let mut ancestors = self.ancestors.clone();
        ancestors.remove(&group_id);
        Lineage { group_id, ancestors }
    }

    pub(crate) fn competitors(&self) -> &[Competitor] {
        &self.competitors
    }

    /// The group that has superseded `own`.
    pub(crate) fn successor(&self, own: GroupId) -> Option<&Competitor> {
        self.competitors.iter().find(|competitor| competitor.lineage.ancestors.contains(&own))
    }

    /// Takes in that the member at `address` belongs to `other`. Returns whether that was news.
    pub(crate) fn learn(&mut self, own: GroupId, address: &str, other: &Lineage) -> bool {
        match self.lineage(own).relation_of(other) {
            Relation::Same if !other.ancestors.is_subset(&self.ancestors) => {
                self.ancestors.extend(&other.ancestors);
                true
            }
            Relation::Successor | Relation::Rival => {
                let is_known = self.competitors.iter().any(|known| known.lineage == *other);
                if is_known || self.successor(own).is_some() {
                    return false;
                }
                if self.competitors.len() == RAFT_MEMBERS_MAX {
                    self.competitors.remove(0);
                }
                self.competitors.push(Competitor { address: address.to_owned(), lineage: other.clone() });
                true
            }
            Relation::Same | Relation::Ancestor | Relation::Unrelated => false,
        }
    }

    /// The groups that competing recoveries have started.
    pub(crate) fn competing_groups(&self, own: GroupId) -> BTreeSet<GroupId> {
        let lineages = self.competitors.iter().map(|competitor| &competitor.lineage);
        let named = lineages.flat_map(|lineage| lineage.ancestors.iter().chain([&lineage.group_id]));
        named.filter(|id| **id != own && !self.ancestors.contains(id)).copied().collect()
    }

    /// The first step of a recovery, which must be durable before the member leaves the group `own`.
    pub(crate) fn leave(&mut self, own: GroupId) {
        self.ancestors.insert(own);
    }

    /// The last step of the recovery that has started the group `own`.
    pub(crate) fn supersede_competitors(&mut self, own: GroupId) {
        let competing = self.competing_groups(own);
        self.ancestors.extend(competing);
        self.competitors.clear();
    }
}

/// The group id and the recoveries of the member in `dir`, if it has a group. Blocks.
pub(crate) fn read_member(disk: &dyn Disk, dir: &Path) -> Result<Option<(GroupId, Recoveries)>, StartError> {
    let Some(record) = read_record(disk, dir)? else { return Ok(None) };
    Ok(Some((record.id, Recoveries::read(disk, dir)?)))
}

/// The group that has superseded that of the member in `dir`. Blocks.
pub(crate) fn read_successor(disk: &dyn Disk, dir: &Path) -> Result<Option<Competitor>, StartError> {
    Ok(read_member(disk, dir)?.and_then(|(own, recoveries)| recoveries.successor(own).cloned()))
}

/// Identifies [`superseded_message`] in the error with which a peer refuses a call.
pub(crate) const SUPERSEDED: &str = "was superseded by the forced recovery at";

/// Explains why a member of the `group` named `master` or `filer` does not serve.
pub(crate) fn superseded_message(group: &str, successor: &Competitor) -> String {
    format!(
        "this {group} {SUPERSEDED} {}, and neither votes nor serves. Stop it and run `hay cluster rejoin` on its \
         directory; to keep its history instead, see docs/operations/recovery.md",
        successor.address
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lineage(group_id: u128, ancestors: &[u128]) -> Lineage {
        Lineage { group_id: GroupId(group_id), ancestors: ancestors.iter().copied().map(GroupId).collect() }
    }

    #[test]
    fn groups_are_related_by_their_ancestors() {
        let own = lineage(2, &[1]);
        for (other, relation) in [
            (lineage(2, &[]), Relation::Same),
            (lineage(4, &[1, 2, 3]), Relation::Successor),
            (lineage(1, &[]), Relation::Ancestor),
            (lineage(3, &[1]), Relation::Rival),
            (lineage(8, &[]), Relation::Unrelated),
            (lineage(9, &[8]), Relation::Unrelated),
        ] {
            assert_eq!(own.relation_of(&other), relation, "{other:?}");
        }
    }

    #[test]
    fn recovery_of_a_superseded_member_supersedes_its_successor() {
        let (old, new, mut recoveries) = (GroupId(1), GroupId(4), Recoveries::default());
        assert!(!recoveries.learn(old, "b:1", &lineage(9, &[8])));
        assert!(recoveries.learn(old, "a:1", &lineage(3, &[1, 2])));
        recoveries.leave(old);
        assert_eq!(recoveries.lineage(old), lineage(1, &[]));
        assert!(recoveries.successor(old).is_some() && recoveries.successor(new).is_none());
        assert_eq!(recoveries.competing_groups(new).len(), 2);
        recoveries.supersede_competitors(new);
        assert_eq!((recoveries.lineage(new), recoveries.competitors()), (lineage(4, &[1, 2, 3]), &[][..]));
    }

    #[test]
    fn file_has_its_released_encoding() {
        let mut recoveries = Recoveries::default();
        recoveries.leave(GroupId(1));
        recoveries.learn(GroupId(2), "a:1", &lineage(3, &[1]));
        let file = FILE_FORMAT.encode(&recoveries).unwrap();
        assert_eq!(file[..12], *b"hayLinea\x01\0\0\0");
        assert_eq!(file[20..30], *b"\x01\x01\x01\x03a:1\x03\x01\x01");
        assert_eq!(FILE_FORMAT.decode::<Recoveries>(Path::new(LINEAGE_FILE), &file).unwrap(), recoveries);
    }
}
