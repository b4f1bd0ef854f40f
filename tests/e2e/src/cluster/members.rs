//! Adding and removing masters with operator commands.

use serde_json::Value;

use crate::harness::{
    Cluster, CommandOutput, Pattern, START_TIMEOUT, Topology, cluster_permit, eventually, hay,
};

/// Runs `hay` against the cluster as its administrator.
pub fn admin(cluster: &Cluster, args: &[&str]) -> CommandOutput {
    let environment = cluster.environment();
    let env: Vec<(&str, &str)> = environment.iter().map(|(name, value)| (*name, value.as_str())).collect();
    hay(args, &env)
}

fn members(cluster: &Cluster) -> Vec<Value> {
    let listing = admin(cluster, &["--json", "cluster", "members"]).ok().json();
    listing["masters"].as_array().unwrap().clone()
}

/// Returns the process name of the master leader.
pub fn leader(cluster: &Cluster) -> String {
    let address = eventually("a leader is elected", START_TIMEOUT, || {
        let current_members = members(cluster);
        let current_leader = current_members.iter().find(|member| member["leader"] == true);
        current_leader
            .map(|member| member["address"].as_str().unwrap().to_owned())
            .ok_or_else(|| format!("{current_members:?}"))
    });
    cluster.master_at(&address)
}

/// Whether `member` is absent from `current_members`. Removing a leader can succeed although the command
/// fails, because the leader may step down before it replies.
pub fn is_removed(current_members: &[Value], member: &Value) -> bool {
    !current_members.is_empty() && current_members.iter().all(|other| other["id"] != member["id"])
}

fn id(member: &Value) -> String {
    member["id"].as_str().unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_wiped_master_rejoins_as_new_member() {
    let _permit = cluster_permit().await;
    let mut cluster = Cluster::start(Topology::DEFAULT).await;
    let initial_members = members(&cluster);
    assert_eq!(initial_members.len(), 3);
    assert!(initial_members.iter().all(|member| member["voter"] == true), "{initial_members:?}");
    assert_eq!(initial_members.iter().filter(|member| member["leader"] == true).count(), 1);

    // This master is the leader in about one run of three.
    cluster.process("master-2").kill();
    cluster.wipe("master-2");
    cluster.start_one("master-2");
    let new_member = eventually("the new master catches up", START_TIMEOUT, || {
        let current_members = members(&cluster);
        let learner =
            current_members.iter().find(|member| member["voter"] == false && member["lag"] == 0).cloned();
        learner.ok_or_else(|| format!("{current_members:?}"))
    });
    let address = new_member["address"].as_str().unwrap().to_owned();
    let old_member = initial_members
        .iter()
        .find(|member| member["address"] == address.as_str())
        .expect("an old member at the same address");
    assert_ne!(id(old_member), id(&new_member));

    admin(&cluster, &["cluster", "remove-master", &address, "--dry-run"])
        .assert_fails_with(&[&id(old_member), &id(&new_member)]);
    admin(&cluster, &["cluster", "add-master", "10.1.2.3:4"])
        .assert_fails_with(&["10.1.2.3:4", "hay cluster members"]);
    admin(&cluster, &["cluster", "remove-master", &id(old_member)]).assert_fails_with(&["--yes"]);
    admin(&cluster, &["cluster", "add-master", &address, "--dry-run"]).ok();
    assert_eq!(
        members(&cluster).iter().filter(|member| member["voter"] == true).count(),
        3,
        "a dry run added a voter"
    );
    eventually("the new member becomes a voter", START_TIMEOUT, || {
        let added = admin(&cluster, &["cluster", "add-master", &address]);
        if added.code == Some(0) { Ok(()) } else { Err(added.stderr) }
    });
    let removed = admin(&cluster, &["cluster", "remove-master", &id(old_member), "--yes"]).ok();
    assert!(removed.text().contains("voters: 4 before, 3 after"), "{}", removed.text());
    let current_members = members(&cluster);
    assert_eq!(current_members.len(), 3, "{current_members:?}");
    assert!(
        current_members.iter().all(|member| member["voter"] == true && id(member) != id(old_member)),
        "{current_members:?}"
    );

    // The new master votes: with another one down, the quorum needs it.
    cluster.process("master-1").kill();
    let pattern = Pattern::new(5, 100_000);
    cluster.wait_ready().await;
    cluster.api(0).put("with/two/masters", pattern.bytes()).await.ok();
    assert!(pattern.matches(&cluster.api(1).get("with/two/masters").await.ok().body));
    cluster.start_one("master-1");

    // The leader itself can be removed, and the others continue.
    cluster.wait_ready().await;
    let leader = eventually("a leader is elected", START_TIMEOUT, || {
        members(&cluster).into_iter().find(|member| member["leader"] == true).ok_or("no leader".to_owned())
    });
    eventually("the leader is removed", START_TIMEOUT, || {
        let removed = admin(&cluster, &["cluster", "remove-master", &id(&leader), "--yes"]);
        let is_removed_now = removed.code == Some(0) || is_removed(&members(&cluster), &leader);
        if is_removed_now { Ok(()) } else { Err(removed.stderr) }
    });
    cluster.wait_ready().await;
    cluster.api(0).put("without/its/leader", pattern.bytes()).await.ok();
    let current_members = members(&cluster);
    assert_eq!(current_members.len(), 2, "{current_members:?}");
    assert!(current_members.iter().all(|member| id(member) != id(&leader)), "{current_members:?}");
}
