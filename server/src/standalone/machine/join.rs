//! A machine's first contact with its peers, before it changes its directory.
//!
//! An empty newcomer waits for a running group or for all of its peers. One with data does not wait, because its
//! clients do. Two with data can therefore miss each other. If they start at the same moment, only one gets a
//! group, so a newcomer starts its other roles and creates `DIR/joined` only after its master has one. If they
//! cannot reach each other, both get a group. A machine that began as a single server therefore compares its peers'
//! groups with its own at every start, and each second until it has grown. It exits if they differ, unless the
//! peer's group was recovered from its own.
//!
//! A joined machine creates a missing `DIR/master` or `DIR/filer`, because its volumes must survive the loss of a
//! member. For the same reason, it runs without a superseded member.

use std::sync::Arc;

use hay_cluster_client::machine_address::PortOffset;
use hay_consensus::{Group, GrpcTransport, Newcomer, RaftEndpoint};
use hay_rpc::{Role, Unavailable, serve_raft};
use tonic::service::Routes;

use super::readiness::Readiness;
use super::settings::Settings;
use crate::directory::DataDirectory;
use crate::limits::{JOIN_POLL_INTERVAL, OTHER_STORE_CHECK_INTERVAL};
use crate::roles::listen::Port;
use crate::roles::start::Environment;

/// Refuses to leave a member unused. Its group would lack a voter, or a single server's files would seem lost.
pub(super) fn check_listed(settings: &Settings<'_>, directory: &DataDirectory) -> anyhow::Result<()> {
    let has_member = ["master", "filer"].iter().any(|role| directory.join(role).exists());
    anyhow::ensure!(
        settings.is_peer() || !has_member,
        "{} holds metadata, but this machine, {}, is not in --peers; list it, or give its listed address with \
         --advertise. After `hay cluster remove-machine`, a machine joins with an empty directory",
        directory.path().display(),
        settings.address
    );
    Ok(())
}

/// Refuses another cluster's key. Each role would too, but only after the others had begun to open their files.
pub(super) fn check_cluster(env: &Environment, directory: &DataDirectory) -> anyhow::Result<()> {
    let recorded = Newcomer::recorded_cluster(env.disk.as_ref(), &directory.join("master"));
    match recorded.filter(|recorded| *recorded != env.key.cluster()) {
        Some(recorded) => anyhow::bail!(
            "{} belongs to cluster {recorded}, but the cluster key is that of {}; start it with its own key. To join \
             another cluster, a machine needs an empty directory",
            directory.path().display(),
            env.key.cluster()
        ),
        None => Ok(()),
    }
}

fn newcomer(settings: &Settings<'_>, env: &Environment) -> Newcomer {
    Newcomer {
        group: "master".to_owned(),
        cluster: env.key.cluster(),
        address: settings.address.to_string(),
        peers: settings.peers(PortOffset::Master).into_iter().collect(),
        has_state: false,
        transport: GrpcTransport::shared(env.credentials(Role::Master, env.new_node())),
        random: env.random.clone(),
    }
}

/// Fails if this machine began as a single server, and a peer belongs to another store with the same key. That store's
/// masters would accept this machine's volumes, whose ids collide with their own.
async fn check_only_store(
    settings: &Settings<'_>,
    env: &Environment,
    directory: &DataDirectory,
) -> anyhow::Result<()> {
    match Newcomer::own_group(env.disk.as_ref(), &directory.join("master")) {
        Some(own) => newcomer(settings, env).check_only_group(own).await.map_err(anyhow::Error::msg),
        None => Ok(()),
    }
}

/// Repeats that check until the store has grown, because a peer may have been unreachable so far.
pub(super) async fn watch_for_other_store(
    settings: &Settings<'_>,
    env: &Environment,
    directory: &DataDirectory,
    master: &Group,
) -> anyhow::Result<()> {
    while master.status().members.iter().filter(|member| member.voter).count() == 1 {
        tokio::time::sleep(OTHER_STORE_CHECK_INTERVAL).await;
        check_only_store(settings, env, directory).await?;
    }
    Ok(())
}

/// Waits until a machine that has not joined may start. `env` is the master's, and so is `port`.
pub(super) async fn meet_peers(
    settings: &Settings<'_>,
    env: &Environment,
    directory: &DataDirectory,
    port: Option<&Port>,
    readiness: &Readiness,
) -> anyhow::Result<()> {
    let disk = env.disk.as_ref();
    check_only_store(settings, env, directory).await?;
    // An earlier start may have ended just after its master got a group.
    if directory.is_joined() || Newcomer::has_group(disk, &directory.join("master"))? {
        return Ok(());
    }
    let has_state = settings.is_peer() && !directory.is_new();
    if has_state {
        directory.role_dir(disk, "master")?;
        if !settings.args.filer.begin_empty && settings.args.filer.path_index_mode.embedded().is_some() {
            directory.role_dir(disk, "filer")?;
        }
    }
    let newcomer = Newcomer { has_state, ..newcomer(settings, env) };
    let answering = async {
        let Some(port) = port else { return std::future::pending().await };
        let routes =
            Routes::new(serve_raft(RaftEndpoint::of_newcomer(Role::Master, &newcomer), env.guard.clone()));
        let reason = Arc::new(|| "the machine has not joined the cluster yet".to_owned());
        port.refuse_calls(routes, Unavailable { guard: env.guard.clone(), reason }).await
    };
    tokio::select! {
        met = newcomer.meet_peers(|reason| readiness.set_join_wait(Some(reason))) => {
            met.map_err(|reason| anyhow::anyhow!("{reason}. Nothing was changed"))?;
        }
        error = answering => return Err(error),
    }
    readiness.set_join_wait(None);
    Ok(())
}

/// Waits until the machine's master has a group. Two stores with data can both pass [`meet_peers`] if they start
/// at the same moment. The bootstrap then gives only one a group, and the other must not offer its volumes to that one's masters.
pub(super) async fn wait_for_group(master: &Group) {
    while master.status().group_id.is_none() {
        tokio::time::sleep(JOIN_POLL_INTERVAL).await;
    }
}
