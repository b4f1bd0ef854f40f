//! Sums up what the failure of one machine would do to the store.
//!
//! Masters and filers are known only by their addresses, so members with the same host name or IP address, and all on
//! loopback, count as one machine.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use hay_api as api;
use hay_common::cluster::{GroupMember, VolumeSurvival};
use hay_common::units::pluralize;

/// A filer that shares a database counts as stopped after this long, which is the length of its lease.
pub(super) const FILER_SILENCE_MAX: Duration = Duration::from_secs(15);

/// The survival of a store, and the risks among them that deserve a warning. A store on one machine is meant to
/// be there, unless it has members that wait to become voters.
pub(crate) fn survival_json(
    volumes: &VolumeSurvival,
    masters: &[GroupMember],
    filers: &[GroupMember],
    volume_addresses: &[&str],
) -> (api::Survival, Vec<String>) {
    let mut machines: BTreeSet<&str> = masters.iter().chain(filers).map(machine).collect();
    // A volume server that reaches its master over loopback is on the same machine, whatever its address.
    if !machines.contains("") {
        machines.extend(volume_addresses.iter().map(|address| host(address)));
    }
    let is_single = machines.len() <= 1 && volumes.machines <= 1;
    let (mut risks, mut warnings) = (Vec::new(), Vec::new());
    let groups =
        [("filer", filers, "stop all reads and writes"), ("master", masters, "stop repairs and new volumes")];
    for (role, members, effect) in groups {
        let Some(cause) = group_risk(role, members) else { continue };
        let risk = format!("the failure of one machine would {effect}, because {cause}");
        warnings.extend((!is_single || learners(members).next().is_some()).then(|| risk.clone()));
        risks.push(risk);
    }
    risks.extend_from_slice(&volumes.risks);
    warnings.extend(volumes.risks.iter().filter(|_| !is_single).cloned());
    let survival = api::Survival {
        any_one_machine: risks.is_empty(),
        single_machine: is_single,
        risks,
        exposed_volumes: volumes.exposed_volumes,
    };
    (survival, warnings)
}

fn machine(member: &GroupMember) -> &str {
    host(&member.address)
}

/// Empty for this machine.
fn host(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or("", |(host, _)| host).trim_matches(['[', ']']);
    let is_loopback = host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
    if is_loopback { "" } else { host }
}

/// Filers that share a database have neither voters nor learners.
fn learners(members: &[GroupMember]) -> impl Iterator<Item = &GroupMember> {
    let is_raft = members.iter().any(|member| member.voter);
    members.iter().filter(move |member| is_raft && !member.voter)
}

/// Why a group depends on one machine, and the remedy. `None` if it does not.
fn group_risk(role: &str, members: &[GroupMember]) -> Option<String> {
    let voters: Vec<&GroupMember> = members.iter().filter(|member| member.voter).collect();
    if voters.is_empty() {
        let is_running =
            |member: &&GroupMember| member.since_last_contact.is_none_or(|age| age < FILER_SILENCE_MAX);
        let is_single = members.iter().filter(is_running).map(machine).collect::<BTreeSet<_>>().len() <= 1;
        return is_single.then(|| format!("all {role}s run on it; start a {role} on another machine"));
    }
    let survives = |working: &[&GroupMember]| {
        let left_without =
            |failed: &GroupMember| working.iter().filter(|voter| machine(voter) != machine(failed)).count();
        !working.is_empty() && working.iter().all(|failed| 2 * left_without(failed) > voters.len())
    };
    let (available, absent): (Vec<_>, Vec<_>) =
        voters.iter().copied().partition(|voter| voter.problem.is_none());
    if survives(&available) {
        return None;
    }
    if survives(&voters) {
        let addresses: Vec<&str> = absent.iter().map(|voter| voter.address.as_str()).collect();
        return Some(format!(
            "the {role}s have no voter to spare; bring back or replace {}",
            addresses.join(", ")
        ));
    }
    let cause = match voters.len() {
        count @ (1 | 2) => format!("the {role}s have only {}", pluralize(count as u64, "voter", "voters")),
        _ => format!("it has too many of the {role}s' voters"),
    };
    let commands: Vec<String> =
        learners(members).map(|learner| format!("`hay cluster add-{role} {}`", learner.address)).collect();
    Some(match commands.is_empty() {
        true => {
            format!("{cause}; run {role}s on three machines, and promote them with `hay cluster add-{role}`")
        }
        false => format!("{cause}; run {}, or for machines `hay cluster grow`", commands.join(" and ")),
    })
}

#[cfg(test)]
mod tests {
    use hay_common::ids::MemberId;

    use super::*;

    /// Members at these addresses. `?` marks a learner, and `!` a voter that does not answer.
    fn group(addresses: &str) -> Vec<GroupMember> {
        let member = |address: &str| GroupMember {
            id: MemberId(1),
            address: address.trim_end_matches(['?', '!']).to_owned(),
            leader: false,
            voter: !address.ends_with('?'),
            lag: None,
            since_last_contact: address.ends_with("!?").then_some(FILER_SILENCE_MAX),
            problem: address.ends_with('!').then(String::new),
        };
        addresses.split(' ').map(member).collect()
    }

    #[test]
    fn group_survives_only_if_the_real_voters_do() {
        for (members, risk) in [
            ("a:1 b:1 c:1", None),
            ("a:1 b:1 c:1 d:1 e:1!", None),
            ("[fd00::1]:1 [fd00::2]:1 [fd00::3]:1", None),
            ("a:1? b:1?", None),
            ("a:1? b:1!?", Some("start a filer on another machine")),
            ("a:1? a:2?", Some("start a filer on another machine")),
            (
                "a:1 b:1? c:1?",
                Some("only 1 voter; run `hay cluster add-filer b:1` and `hay cluster add-filer c:1`"),
            ),
            ("a:1 b:1", Some("only 2 voters; run filers on three machines")),
            ("a:1 a:2 b:1", Some("too many of the filers' voters")),
            ("127.0.0.1:1 127.0.0.2:1 localhost:1", Some("too many of the filers' voters")),
            ("a:1 b:1 c:1!", Some("bring back or replace c:1")),
        ] {
            let found = group_risk("filer", &group(members));
            assert_eq!(found.is_some(), risk.is_some(), "{members}: {found:?}");
            assert!(found.unwrap_or_default().contains(risk.unwrap_or_default()), "{members}");
        }
    }

    #[test]
    fn risks_are_warnings_unless_the_store_is_meant_for_one_machine() {
        let summary = |machines, volume_risks: &[&str], masters, filers| {
            let volumes = VolumeSurvival {
                exposed_volumes: 0,
                machines,
                risks: volume_risks.iter().map(|risk| (*risk).to_owned()).collect(),
            };
            let (survival, warnings) = survival_json(&volumes, &group(masters), &group(filers), &[]);
            (survival.any_one_machine, survival.risks.len(), warnings.len())
        };
        assert_eq!(summary(3, &[], "a:1 b:1 c:1", "a:2 b:2 c:2"), (true, 0, 0));
        assert_eq!(summary(3, &["one replica"], "a:1 b:1 c:1", "a:2 b:2 c:2"), (false, 1, 1));
        assert_eq!(summary(2, &[], "a:1", "a:2"), (false, 2, 2));
        assert_eq!(summary(1, &["one replica"], "", ""), (false, 3, 0));
        assert_eq!(summary(1, &["one replica"], "a:1", "a:2 a:3?"), (false, 3, 1));
        let volumes = VolumeSurvival { machines: 1, ..VolumeSurvival::default() };
        let warnings = |address| survival_json(&volumes, &group("a:1"), &group("a:2"), &[address]).1.len();
        assert_eq!((warnings("a:3"), warnings("b:3")), (0, 2));
    }
}
