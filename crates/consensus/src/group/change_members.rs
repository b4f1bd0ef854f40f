//! Changes for operators: promotes a learner, removes a member or moves the leadership away from it. The member is
//! named by id or address, and a dry run is optional.

use hay_common::cluster::{GroupMember, MembersChange, MembersChanged};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::MemberId;

use super::Group;
use crate::error::MembersError;
use crate::tasks::stand_down::{Cause, stand_down};

/// Why a membership change failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ChangeMembersError {
    /// No member has this id or address.
    #[error(
        "no {group} has the id or address {name:?}; see `hay cluster members`. To add one, start it with --peers \
         listing the existing members"
    )]
    Unknown {
        group: String,
        /// The id or address that the operator gave.
        name: String,
    },
    /// Several members have this address. One of them most likely no longer exists.
    #[error("{} {group}s have the address {name}: {}; specify one by its id", ids.len(), list(ids))]
    Ambiguous {
        group: String,
        /// The ambiguous address.
        name: String,
        /// The members at that address.
        ids: Vec<MemberId>,
    },
    /// The group rejected the change.
    #[error(transparent)]
    Group(#[from] MembersError),
}

fn list(ids: &[MemberId]) -> String {
    ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

impl From<ChangeMembersError> for Failure {
    fn from(error: ChangeMembersError) -> Self {
        match error {
            ChangeMembersError::Unknown { .. } => Self::new(ErrorCode::NotFound, error.to_string()),
            ChangeMembersError::Ambiguous { .. } => Self::new(ErrorCode::InvalidArgument, error.to_string()),
            ChangeMembersError::Group(error) => error.into(),
        }
    }
}

/// Finds the member whose id or unique address is `name`. A member that lost its directory returns at the
/// same address with a new id. An address then selects the learner for `Add`, but is ambiguous for `Remove`.
fn find<'a>(
    group: &str,
    members: &'a [GroupMember],
    name: &str,
    change: MembersChange,
) -> Result<&'a GroupMember, ChangeMembersError> {
    if let Some(member) = members.iter().find(|member| member.id.to_string() == name) {
        return Ok(member);
    }
    let mut matching: Vec<&GroupMember> = members.iter().filter(|member| member.address == name).collect();
    if change == MembersChange::Add && matching.iter().any(|member| !member.voter) {
        matching.retain(|member| !member.voter);
    }
    match matching.as_slice() {
        [] => Err(ChangeMembersError::Unknown { group: group.to_owned(), name: name.to_owned() }),
        [only] => Ok(only),
        several => Err(ChangeMembersError::Ambiguous {
            group: group.to_owned(),
            name: name.to_owned(),
            ids: several.iter().map(|member| member.id).collect(),
        }),
    }
}

impl Group {
    /// Changes the membership, or with `dry_run` only reports the effect. Must be called on the leader.
    ///
    /// # Errors
    /// See [`ChangeMembersError`].
    pub async fn change_members(
        &self,
        name: &str,
        change: MembersChange,
        dry_run: bool,
    ) -> Result<MembersChanged, ChangeMembersError> {
        let status = self.status();
        if !status.leading {
            let leader = self.leader();
            return Err(MembersError::NotLeader { group: self.name().to_owned(), leader }.into());
        }
        let mut member = find(self.name(), &status.members, name, change)?.clone();
        match (change, dry_run) {
            (MembersChange::Add, true) => self.check_promote(member.id)?,
            (MembersChange::Add, false) => self.promote(member.id).await?,
            (MembersChange::Remove, true) => self.check_remove(member.id)?,
            (MembersChange::Remove, false) => self.remove_member(member.id).await?,
            (MembersChange::MoveLeader, _) => member = self.move_leader(member.id, dry_run).await?,
        }
        let voters: u32 = status.members.iter().map(|member| u32::from(member.voter)).sum();
        let voters_after = match change {
            MembersChange::Add => voters + 1,
            MembersChange::Remove => voters - u32::from(member.voter),
            MembersChange::MoveLeader => voters,
        };
        Ok(MembersChanged { member, voters_before: voters, voters_after })
    }

    /// Stands down if this member is `from`, so that a repeated request moves nothing. Returns the leader.
    async fn move_leader(&self, from: MemberId, dry_run: bool) -> Result<GroupMember, MembersError> {
        let inner = &self.inner;
        let mut leader = Some(inner.member.0);
        if from == inner.member {
            inner.members.check_successor(&inner.network.probes.reports())?;
            if !dry_run {
                leader = stand_down(&inner.raft, &inner.network, Cause::Operator).await;
            }
        }
        let mut members = self.status().members.into_iter();
        let member = members.find(|member| Some(member.id.0) == leader).ok_or(MembersError::NotTakenOver)?;
        Ok(GroupMember { leader: true, ..member })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: u64, address: &str, voter: bool) -> GroupMember {
        GroupMember {
            id: MemberId(id),
            address: address.to_owned(),
            leader: false,
            voter,
            lag: None,
            since_last_contact: None,
            problem: None,
        }
    }

    #[test]
    fn member_is_found_by_id_or_unique_address() {
        let members = [member(1, "a:1", true), member(2, "b:1", true), member(3, "b:1", false)];
        let id = |name: &str, change| find("master", &members, name, change).map(|member| member.id.0);
        assert_eq!(id("2", MembersChange::Remove), Ok(2));
        assert_eq!(id("a:1", MembersChange::Remove), Ok(1));
        assert_eq!(id("b:1", MembersChange::Add), Ok(3), "the learner is selected");
        let ids = vec![MemberId(2), MemberId(3)];
        let several =
            ChangeMembersError::Ambiguous { group: "master".to_owned(), name: "b:1".to_owned(), ids };
        assert_eq!(several.to_string(), "2 masters have the address b:1: 2, 3; specify one by its id");
        assert_eq!(id("b:1", MembersChange::Remove), Err(several));
        let unknown = ChangeMembersError::Unknown { group: "master".to_owned(), name: "c:1".to_owned() };
        assert_eq!(id("c:1", MembersChange::Add), Err(unknown));
    }
}
