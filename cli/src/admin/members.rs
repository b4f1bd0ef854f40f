//! `hay cluster members` and the commands that add and remove masters and filers.

use hay_command::{Context, Exit, Stop};
use hay_common::units::show_span;
use serde_json::{Value, json};

use super::fields::{at, list, table, text};
use crate::ask::is_confirmed;

/// The Raft group that a member belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Master,
    Filer,
}

impl Kind {
    /// The name of the member kind in the HTTP API.
    fn name(self) -> &'static str {
        match self {
            Self::Master => "master",
            Self::Filer => "filer",
        }
    }
}

/// Lists the masters and filers, one per line.
pub async fn cluster_members(context: Context) -> Result<Exit, Stop> {
    let status = context.client.cluster().await?;
    let (masters, filers) = (list(&status, &["masters"]), list(&status, &["filers"]));
    if context.out.json() {
        context.out.value(&json!({ "masters": masters, "filers": filers }))?;
        return Ok(Exit::Ok);
    }
    let mut rows = table(&["", "ID", "ADDRESS", "PART", "LACKS", "HEARD", "PROBLEM"]);
    let all = [(Kind::Master, masters), (Kind::Filer, filers)];
    for (kind, member) in all.into_iter().flat_map(|(kind, list)| list.iter().map(move |m| (kind, m))) {
        rows.add_row([
            kind.name().to_owned(),
            text(member, "id"),
            text(member, "address"),
            part(member).to_owned(),
            lacks(member),
            heard(member),
            text(member, "problem"),
        ]);
    }
    context.out.line(format_args!("{}", rows.trim_fmt()))?;
    Ok(Exit::Ok)
}

/// Formats a member's log lag.
pub(super) fn lacks(member: &Value) -> String {
    let lag = member.get("lag").and_then(Value::as_u64);
    lag.map_or_else(|| "-".to_owned(), |lag| format!("{lag} entries"))
}

fn part(member: &Value) -> &'static str {
    let is = |name: &str| at(member, &[name]).and_then(Value::as_bool) == Some(true);
    match (is("leader"), is("voter")) {
        (true, _) => "leads",
        (false, true) => "votes",
        (false, false) => "follows",
    }
}

fn heard(member: &Value) -> String {
    match member.get("last_heard_ms_ago").and_then(Value::as_u64) {
        Some(ms) => format!("{} ago", show_span(ms)),
        None => "-".to_owned(),
    }
}

/// Promotes a non-voting member to a voter.
pub async fn add_member(kind: Kind, name: &str, dry_run: bool, context: Context) -> Result<Exit, Stop> {
    let changed = context.client.members_change(kind.name(), "add", name, dry_run).await?;
    let does = if dry_run { "would get a vote" } else { "has a vote now" };
    say(kind, &changed, does, &context)
}

/// Removes a member from its group.
pub async fn remove_member(
    kind: Kind,
    name: &str,
    dry_run: bool,
    yes: bool,
    context: Context,
) -> Result<Exit, Stop> {
    let would = context.client.members_change(kind.name(), "remove", name, true).await?;
    if dry_run {
        return say(kind, &would, "would be removed", &context);
    }
    let kind_name = kind.name();
    let member = would.get(kind_name).unwrap_or(&Value::Null);
    let (id, address) = (text(member, "id"), text(member, "address"));
    let question =
        format!("Remove {kind_name} {id} at {address} for good? Its directory can't be used again.");
    let unasked = format!(
        "a removed {kind_name} can't come back with its directory, and there is no terminal to ask on: add --yes"
    );
    if !yes && !is_confirmed(&question, &unasked)? {
        return Err(Stop::local("nothing was removed"));
    }
    // Use the id, because another member may have taken the address since the confirmation.
    let changed = context.client.members_change(kind_name, "remove", &id, false).await?;
    say(kind, &changed, "is removed", &context)
}

fn say(kind: Kind, changed: &Value, does: &str, context: &Context) -> Result<Exit, Stop> {
    if context.out.json() {
        context.out.value(changed)?;
        return Ok(Exit::Ok);
    }
    let kind = kind.name();
    let member = changed.get(kind).unwrap_or(&Value::Null);
    context.out.line(format_args!(
        "{kind} {} at {} {does}; {} of the {kind}s have a vote, before {}",
        text(member, "id"),
        text(member, "address"),
        text(changed, "voters_after"),
        text(changed, "voters_before"),
    ))?;
    Ok(Exit::Ok)
}

#[cfg(test)]
mod tests {
    use super::*;
    use hay_command::Output;
    use hay_common::clock::SystemClock;
    use hay_http_client::scripted::{Act, answer, play};

    const WOULD: &[u8] = br#"{"dry_run":true,"master":{"id":"18446744073709551615","address":"a:1","leader":false,"voter":true},
        "voters_before":3,"voters_after":2}"#;

    #[tokio::test]
    async fn a_removal_is_by_the_id_that_was_shown() {
        let answers = [answer("200 OK", "", WOULD), answer("200 OK", "", WOULD)];
        let (client, log) = play(answers.into_iter().map(Act::Answer).collect()).await;
        let context = Context { client, out: Output::new(true), clock: SystemClock::shared() };
        assert_eq!(remove_member(Kind::Master, "a:1", false, true, context).await, Ok(Exit::Ok));
        let log = log.lock();
        assert!(
            log[0].head.starts_with("POST /api/nfs/masters/remove?master=a%3A1&dry_run=true"),
            "{}",
            log[0].head
        );
        let asked = "POST /api/nfs/masters/remove?master=18446744073709551615&dry_run=false";
        assert!(log[1].head.starts_with(asked), "{}", log[1].head);
    }

    #[tokio::test]
    async fn a_filer_is_asked_for_among_the_filers() {
        let would: &[u8] = br#"{"filer":{"id":"7","address":"a:1"},"voters_before":3,"voters_after":4}"#;
        let (client, log) = play(vec![Act::Answer(answer("200 OK", "", would))]).await;
        let context = Context { client, out: Output::new(true), clock: SystemClock::shared() };
        assert_eq!(add_member(Kind::Filer, "a:1", true, context).await, Ok(Exit::Ok));
        let asked = "POST /api/nfs/filers/add?filer=a%3A1&dry_run=true";
        assert!(log.lock()[0].head.starts_with(asked), "{}", log.lock()[0].head);
    }

    #[test]
    fn parts_are_told_apart() {
        let member = |leader, voter| json!({ "leader": leader, "voter": voter });
        assert_eq!(part(&member(true, true)), "leads");
        assert_eq!(part(&member(false, true)), "votes");
        assert_eq!(part(&member(false, false)), "follows");
        assert_eq!(heard(&json!({ "last_heard_ms_ago": 1500 })), "1 s ago");
    }
}
