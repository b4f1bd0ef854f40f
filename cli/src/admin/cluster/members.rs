//! `hay cluster members`, and the commands that add and remove masters and filers or move their leadership.

use hay_api as api;
use hay_command::{CommandError, Context, Exit};
use hay_common::units::format_duration;
use hay_http_client::MemberKind;
use serde_json::json;

use crate::support::display::{optional, print, table, text};
use crate::support::prompt::{Confirmation, is_confirmed};

/// Lists the masters and filers, one per line.
pub async fn cluster_members(context: Context) -> Result<Exit, CommandError> {
    let status = context.client.cluster_status().await?;
    let (masters, filers) = (status.masters.unwrap_or_default(), status.filers.unwrap_or_default());
    let mut rows = table(&["", "ID", "ADDRESS", "ROLE", "LAG", "LAST CONTACT", "PROBLEM"]);
    for (kind, members) in [(MemberKind::Master, &masters), (MemberKind::Filer, &filers)] {
        rows.add_rows(members.iter().map(|member| {
            [
                kind.name().to_owned(),
                text(&member.id),
                text(&member.address),
                role(member).to_owned(),
                lag(member),
                last_contact(member),
                optional(member.problem.as_ref()),
            ]
        }));
    }
    print(context.out, &json!({ "masters": masters, "filers": filers }), |_| rows.trim_fmt())
}

/// Formats a member's log lag.
pub(super) fn lag(member: &api::RaftMember) -> String {
    optional(member.lag.map(|lag| format!("{lag} entries")))
}

fn role(member: &api::RaftMember) -> &'static str {
    match (member.leader, member.voter) {
        (true, _) => "leader",
        (false, true) => "voter",
        (false, false) => "non-voter",
    }
}

fn last_contact(member: &api::RaftMember) -> String {
    optional(member.last_heard_ms_ago.map(|ms| format!("{} ago", format_duration(ms))))
}

/// Promotes a non-voting member to a voter.
pub async fn add_member(
    kind: MemberKind,
    name: &str,
    dry_run: bool,
    context: Context,
) -> Result<Exit, CommandError> {
    let change = context.client.add_voter(kind, name, dry_run).await?;
    report(kind, &change, if dry_run { "would promote" } else { "promoted" }, &context)
}

/// Removes a member from its group.
pub async fn remove_member(
    kind: MemberKind,
    name: &str,
    Confirmation { dry_run, yes }: Confirmation,
    context: Context,
) -> Result<Exit, CommandError> {
    let plan = context.client.remove_raft_member(kind, name, true).await?;
    if dry_run {
        return report(kind, &plan, "would remove", &context);
    }
    let (kind_name, member) = (kind.name(), affected_member(kind, &plan)?);
    let (id, address) = (text(&member.id), text(&member.address));
    let question =
        format!("Permanently remove {kind_name} {id} at {address}? Its directory cannot be reused.");
    let no_terminal =
        format!("removing a {kind_name} is permanent, and there is no terminal to confirm on; add --yes");
    if !yes && !is_confirmed(&question, &no_terminal)? {
        return Err(CommandError::local(format!("the {kind_name} was not removed")));
    }
    // Use the id, because another member may have taken the address since the confirmation.
    let change = context.client.remove_raft_member(kind, &member.id, false).await?;
    report(kind, &change, "removed", &context)
}

/// Moves the leadership away from the member `from`, or else from the present leader.
pub async fn move_leader(
    kind: MemberKind,
    from: Option<String>,
    dry_run: bool,
    context: Context,
) -> Result<Exit, CommandError> {
    let status = context.client.cluster_status().await?;
    let members = match kind {
        MemberKind::Master => status.masters,
        MemberKind::Filer => status.filers,
    };
    let kind_name = kind.name();
    let before = members.into_iter().flatten().find(|member| member.leader).ok_or_else(|| {
        CommandError::local(format!("no leading {kind_name} is known; see `hay cluster status`"))
    })?;
    // The request names the member, so that a retry does not move the leadership again.
    let from = from.as_ref().unwrap_or(&before.id);
    let change = context.client.move_leader(kind, from, dry_run).await?;
    let leader = affected_member(kind, &change)?;
    let (old, new) = (text(&before.address), text(&leader.address));
    print(context.out, &change, |_| match [&before.id, &before.address].contains(&from) {
        true if dry_run => format!("would move the leadership away from {kind_name} {old}"),
        true => format!("moved the leadership from {kind_name} {old} to {new}"),
        false => format!("{kind_name} {} is not the leader; {new} leads", text(from)),
    })
}

fn affected_member(
    kind: MemberKind,
    change: &api::MembershipChange,
) -> Result<&api::RaftMember, CommandError> {
    let member = match kind {
        MemberKind::Master => &change.master,
        MemberKind::Filer => &change.filer,
    };
    member
        .as_ref()
        .ok_or_else(|| CommandError::local(format!("the server's response names no {}", kind.name())))
}

fn report(
    kind: MemberKind,
    change: &api::MembershipChange,
    verb: &str,
    context: &Context,
) -> Result<Exit, CommandError> {
    let member = affected_member(kind, change)?;
    print(context.out, change, |change| {
        let (id, address) = (text(&member.id), text(&member.address));
        let (before, after) = (change.voters_before, change.voters_after);
        format!("{verb} {} {id} at {address}; voters: {before} before, {after} after", kind.name())
    })
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::admin::testing::{MockGateway, YES, parse};

    fn member(leader: bool, voter: bool) -> Value {
        json!({ "id": u64::MAX.to_string(), "address": "a:1", "leader": leader, "voter": voter, "last_heard_ms_ago": 1500 })
    }

    fn change(kind: &str) -> Value {
        json!({ "dry_run": true, kind: member(false, true), "voters_before": 3, "voters_after": 2 })
    }

    #[tokio::test]
    async fn removal_uses_the_confirmed_id() {
        let gateway = MockGateway::start([change("master"), change("master")]).await;
        assert_eq!(remove_member(MemberKind::Master, "a:1", YES, gateway.context()).await, Ok(Exit::Ok));
        let expected = ["a%3A1&dry_run=true", "18446744073709551615&dry_run=false"];
        assert_eq!(
            gateway.requests(),
            expected.map(|query| format!("POST /api/nfs/masters/remove?master={query}"))
        );
    }

    #[tokio::test]
    async fn adding_a_filer_uses_the_filer_route() {
        let gateway = MockGateway::start([change("filer")]).await;
        assert_eq!(add_member(MemberKind::Filer, "a:1", true, gateway.context()).await, Ok(Exit::Ok));
        assert_eq!(gateway.requests(), ["POST /api/nfs/filers/add?filer=a%3A1&dry_run=true"]);
    }

    #[test]
    fn roles_and_last_contact_are_formatted() {
        assert_eq!(role(&parse(member(true, true))), "leader");
        assert_eq!(role(&parse(member(false, true))), "voter");
        assert_eq!(role(&parse(member(false, false))), "non-voter");
        assert_eq!(last_contact(&parse(member(false, false))), "1 s ago");
    }
}
