//! Reports machines that are down as one finding, in place of a warning from each of their roles.

use std::collections::BTreeSet;

use hay_api as api;
use hay_common::cluster::{GroupMember, NodeStatus};
use hay_common::units::pluralize;

use super::machines::{Machine, is_reporting};
use super::survival::FILER_SILENCE_MAX;
use crate::limits::STATUS_NAMED_MACHINES_MAX;

/// In a warning that only reports absent servers, their addresses follow one of these. Any other warning stays, because
/// it may be about data.
const ABSENCE_PHRASES: [&str; 2] = [" cannot reach ", " are down "];
/// The remedy of a risk that absent servers cause. Other risks outlast the outage.
const ABSENCE_REMEDY: &str = "bring back ";

/// What the status knows besides the machines.
pub(crate) struct Context<'a> {
    /// The warnings of this gateway's probes, which name only servers that run.
    pub(crate) link_warnings: &'a [String],
    /// What the failure of another machine would do.
    pub(crate) risks: &'a [String],
    pub(crate) under_replicated: u32,
    /// Why garbage collection is blocked, or empty.
    pub(crate) garbage_problem: &'a str,
}

/// Describes the machines that are down, if any, and moves the `warnings` that merely follow into the description.
pub(crate) fn take_outage(
    machines: &[Machine<'_>],
    context: &Context<'_>,
    warnings: &mut Vec<String>,
) -> Option<api::Outage> {
    let (down, up): (Vec<_>, Vec<_>) = machines.iter().partition(|machine| is_down(machine, context));
    if down.is_empty() {
        return None;
    }
    let addresses: BTreeSet<&str> = down.iter().flat_map(|machine| machine.addresses()).collect();
    let other_dead = up.iter().flat_map(|machine| &machine.servers).filter(|server| !server.alive);
    let other_dead: BTreeSet<&str> = other_dead.map(|server| server.address.as_str()).collect();
    let follows = |text: &str| names_any(text, &addresses) && !names_any(text, &other_dead);
    let is_symptom = |warning: &mut String| {
        if context.risks.contains(warning) {
            return warning.contains(ABSENCE_REMEDY);
        }
        ABSENCE_PHRASES.iter().filter_map(|phrase| warning.split_once(*phrase)).any(|(_, rest)| follows(rest))
    };
    let mut symptoms: Vec<String> = warnings.extract_if(.., is_symptom).collect();

    let mut effects = vec![silent_roles(&down)];
    if context.under_replicated > 0 {
        let volumes = pluralize(context.under_replicated.into(), "volume is", "volumes are");
        effects.push(format!("{volumes} under-replicated"));
    }
    if follows(context.garbage_problem) {
        effects.push("garbage collection is blocked".to_owned());
        symptoms.push(context.garbage_problem.to_owned());
    }
    if !context.risks.is_empty() {
        effects.push("the failure of another machine could make requests fail".to_owned());
    }
    Some(api::Outage {
        reason: reason(&down),
        machines: down.iter().map(|machine| machine.name.clone()).collect(),
        addresses: addresses.into_iter().map(str::to_owned).collect(),
        effects,
        next_step: next_step(&down),
        symptoms,
    })
}

/// A machine without votes or data is left out, because the cluster is healthy without it. So is one with only volume
/// servers, whose silence may be that of one process or disk.
fn is_down(machine: &Machine<'_>, context: &Context<'_>) -> bool {
    let holds_data = machine.servers.iter().any(|server| server.volumes > 0 || server.shards > 0);
    // Just after an election no volume server has reported, so a failed master alone proves nothing.
    let is_silent =
        |server: &&NodeStatus| !is_reporting(server) && (machine.entry.is_some() || !server.alive);
    let addresses = machine.addresses().collect();
    (machine.has_voter() || holds_data)
        && machine.members().next().is_some()
        && machine.members().all(is_absent)
        && machine.servers.iter().all(is_silent)
        && !context.link_warnings.iter().any(|warning| names_any(warning, &addresses))
}

/// Filers that share a database have no vote, and do not call each other.
fn is_absent(member: &GroupMember) -> bool {
    let has_no_lease = member.since_last_contact.is_some_and(|silence| silence >= FILER_SILENCE_MAX);
    member.problem.is_some() || !member.voter && has_no_lease
}

fn names_any(text: &str, addresses: &BTreeSet<&str>) -> bool {
    text.split(' ').any(|word| addresses.contains(word.trim_matches(['(', ')', ',', '.', ':', ';'])))
}

fn reason(down: &[&Machine<'_>]) -> String {
    let mut names: Vec<String> =
        down.iter().take(STATUS_NAMED_MACHINES_MAX).map(|machine| machine.name.clone()).collect();
    if let more @ 1.. = down.len() - names.len() {
        names.push(format!("{more} more"));
    }
    match down {
        [_] => format!("machine {} is down", enumeration(&names)),
        _ => format!("machines {} are down", enumeration(&names)),
    }
}

fn silent_roles(down: &[&Machine<'_>]) -> String {
    let total =
        |count: fn(&Machine<'_>) -> usize| down.iter().map(|machine| count(machine) as u64).sum::<u64>();
    let counts = [
        (total(|machine| machine.masters.len()), "master"),
        (total(|machine| machine.filers.len()), "filer"),
        (total(|machine| machine.servers.len()), "volume server"),
    ];
    let present = counts.into_iter().filter(|(count, _)| *count > 0);
    let roles: Vec<String> =
        present.map(|(count, role)| pluralize(count, role, &format!("{role}s"))).collect();
    format!("there is no answer from {}", enumeration(&roles))
}

fn next_step(down: &[&Machine<'_>]) -> String {
    let subject = if down.len() == 1 { "the machine" } else { "each machine" };
    let restart = format!("start {subject} and its servers again with their disks, or repair its network");
    let old = match down {
        [Machine { entry: Some(entry), .. }] => entry.to_string(),
        _ if down.iter().any(|machine| machine.entry.is_some()) => "OLD".to_owned(),
        _ => return restart,
    };
    format!(
        "{restart}. If it is permanently lost, start a new one and run `hay cluster replace-machine {old} NEW`"
    )
}

/// For example, "a, b and c".
fn enumeration(items: &[String]) -> String {
    match items {
        [first @ .., last] if !first.is_empty() => format!("{} and {last}", first.join(", ")),
        _ => items.concat(),
    }
}

#[cfg(test)]
mod tests {
    use hay_common::ids::{MemberId, NodeId};

    use super::super::machines::{group, voting_machine};
    use super::*;

    const CALM: Context<'static> =
        Context { link_warnings: &[], risks: &[], under_replicated: 0, garbage_problem: "" };

    /// Masters, filers and volume servers. A `!` after an address marks a server that does not answer.
    struct Layout(Vec<GroupMember>, Vec<GroupMember>, Vec<NodeStatus>);

    impl Layout {
        fn new(masters: &str, filers: &str, servers: &str) -> Self {
            let member = |word: &str| GroupMember {
                id: MemberId(1),
                address: word.trim_end_matches('!').to_owned(),
                leader: false,
                voter: true,
                lag: None,
                since_last_contact: None,
                problem: word.ends_with('!').then(|| "refused".to_owned()),
            };
            let server = |(word, number): (&str, u128)| NodeStatus {
                node: NodeId::from_random(number),
                address: word.trim_end_matches('!').to_owned(),
                host: String::new(),
                rack: String::new(),
                zone: String::new(),
                tier: "hot".to_owned(),
                alive: !word.ends_with('!'),
                last_heard_ms_ago: (!word.ends_with('!')).then_some(0),
                free_bytes: 0,
                reserve_bytes: 0,
                total_bytes: 0,
                volumes: 1,
                shards: 0,
                no_new_volumes: None,
                usage: None,
            };
            let members = |words: &str| words.split(' ').map(member).collect();
            Self(members(masters), members(filers), servers.split(' ').zip(1..).map(server).collect())
        }

        fn machines(&self) -> Vec<Machine<'_>> {
            group(&self.0, &self.1, &self.2)
        }

        fn reason(&self, context: &Context<'_>) -> Option<String> {
            take_outage(&self.machines(), context, &mut Vec::new()).map(|outage| outage.reason)
        }
    }

    #[test]
    fn machine_is_down_only_if_none_of_its_servers_answers() {
        for (masters, filers, servers, expected) in [
            ("a:1 b:1!", "a:3 b:3!", "a:2 b:2! b:202!", Some("machine b is down")),
            ("a:1 a:11!", "a:3 a:13!", "a:2 a:12!", Some("machine a:11 is down")),
            ("a:1 b:1! c:1!", "a:3 b:3!", "a:2 b:2! c:2!", Some("machines b and c are down")),
            ("a:1", "a:3", "a:2 b:2!", None),
            ("a:1 b:1!", "a:3 b:3", "a:2 b:2!", None),
            ("a:1 b:1!", "a:3 b:3!", "a:2 b:2! b:202", None),
            ("a:1", "a:9", "a:5! a:6!", None),
            ("", "", "in-process!", None),
        ] {
            assert_eq!(Layout::new(masters, filers, servers).reason(&CALM).as_deref(), expected, "{servers}");
        }
    }

    #[test]
    fn machine_that_answers_the_gateway_or_holds_nothing_is_not_reported() {
        let mut layout = Layout::new("a:1 b:1!", "a:3", "a:2 b:2!");
        let link_warnings = &["volume server b:2 is running".to_owned()];
        assert_eq!(layout.reason(&Context { link_warnings, ..CALM }), None);
        // The server has yet to report to a new leader.
        layout.2[1].alive = true;
        assert_eq!(layout.reason(&CALM), None);
        (layout.2[1].alive, layout.2[1].volumes, layout.0[1].voter) = (false, 0, false);
        assert_eq!(layout.reason(&CALM), None);
    }

    #[test]
    fn outage_takes_only_the_warnings_that_follow_from_it() {
        let layout = Layout::new("a:1 b:1!", "a:3 b:3!", "a:2 a:202! b:2!");
        let taken = ["a:1 cannot reach b:1; check", "these are down and hold data: b:2.", "bring back b:1"];
        let kept = [
            "these are down and hold data: a:202, b:2.",
            "a:1 cannot reach b:22",
            "b:1 cannot reach a:1",
            "volumes are mixed. Waiting for b:2: restore",
            "only one replica",
        ];
        let mut warnings: Vec<String> = taken.into_iter().chain(kept).map(str::to_owned).collect();
        let risks = &["bring back b:1", "only one replica"].map(str::to_owned);
        let context = Context { risks, under_replicated: 2, ..CALM };
        let outage = take_outage(&layout.machines(), &context, &mut warnings).unwrap();
        assert_eq!(warnings, kept);
        assert_eq!(outage.symptoms, taken);
        assert_eq!(outage.effects[0], "there is no answer from 1 master, 1 filer and 1 volume server");
        assert_eq!(outage.effects[1], "2 volumes are under-replicated");
        assert!(outage.next_step.ends_with("`hay cluster replace-machine b:1 NEW`"));
    }

    #[test]
    fn only_the_servers_of_a_voter_name_their_machine() {
        let layout = Layout::new("a:1", "a:3", "a:2 a:12 b:2");
        let machines = layout.machines();
        let named: Vec<_> = layout.2.iter().map(|server| voting_machine(&machines, server)).collect();
        assert_eq!(named, [Some("a:1".to_owned()), None, None]);
    }
}
