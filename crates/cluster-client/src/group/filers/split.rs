//! Detects filers that have formed two groups, or that use two databases. Each group takes the other's needles for
//! orphans, and neither knows of the other, so only a client that has the addresses of both can tell.

use futures::future::join_all;
use hay_common::error::{ErrorCode, Failure};
use hay_rpc::v1;
use hay_rpc::v1::filer_server::Filer;
use hay_rpc::{leader_of, to_status};
use tonic::{Request, Status};

use crate::group::{Group, Member};

/// A filer's address, and the members of its group.
type View<'a> = (&'a str, Vec<v1::MemberStatus>);

/// Asks every known filer for its group, and fails if there are two. A filer that does not answer is ignored.
pub(super) async fn check_one_group(group: &Group<dyn Filer>) -> Result<(), Status> {
    let members = group.members.load_full();
    let asked =
        members.iter().map(|member| tokio::time::timeout(group.attempt_timeout, view_of(group, member)));
    let views: Vec<View<'_>> = join_all(asked).await.into_iter().flatten().flatten().collect();
    let Some((one, other)) = find_split(&views) else { return Ok(()) };
    let text = format!(
        "cannot remove orphans: the filers at {one} and {other} belong to separate groups, and each would take the \
         other's files for orphans; stop the filers of the unintended group, as \"Two filer groups\" in the manual describes"
    );
    Err(to_status(Failure::new(ErrorCode::PreconditionFailed, text)))
}

async fn view_of<'a>(group: &Group<dyn Filer>, member: &'a Member<dyn Filer>) -> Option<View<'a>> {
    let request = || Request::new(v1::FilerStatusRequest::default());
    let reply = match member.service().filer_status(request()).await {
        Ok(reply) => reply,
        // A follower names its leader, which need not be among the known filers.
        Err(status) => {
            let leader = group.dial.as_ref()?(&leader_of(&status)?)?;
            leader.filer_status(request()).await.ok()?
        }
    };
    Some((&member.address, reply.into_inner().filers))
}

/// Returns two filers whose groups have no member in common. A filer that has not joined a group lists none.
fn find_split<'a>(views: &[View<'a>]) -> Option<(&'a str, &'a str)> {
    let joined = || views.iter().filter(|(_, members)| !members.is_empty());
    joined().find_map(|(address, members)| {
        let is_shared = |other: &v1::MemberStatus| members.iter().any(|member| member.id == other.id);
        let (other, _) = joined().find(|(_, others)| !others.iter().any(is_shared))?;
        Some((*address, *other))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view(address: &'static str, ids: &[u64]) -> View<'static> {
        (address, ids.iter().map(|&id| v1::MemberStatus { id, ..Default::default() }).collect())
    }

    #[test]
    fn only_groups_without_a_common_member_are_split() {
        let mut views = vec![view("leader", &[1, 2, 3]), view("removed", &[1, 2, 4]), view("new", &[])];
        assert_eq!(find_split(&views), None);
        views.push(view("alone", &[5]));
        assert_eq!(find_split(&views), Some(("leader", "alone")));
    }
}
