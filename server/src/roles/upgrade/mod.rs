//! The wait of a process that starts for the first time with this release's protocol number.
//!
//! Until the cluster has moved to that number, the process changes nothing in its directory, the database or a bucket,
//! so the operator can still go back. See docs/operations/upgrades.md.

mod decide;
mod masters;

use std::future::pending;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use anyhow::Context;
use hay_filer::{DatabaseRelease, PostgresAddress};
use hay_rpc::protocol::{Protocol, UPGRADE_STEP};
use hay_rpc::{Role, Unavailable};
use parking_lot::Mutex;
use tonic::service::Routes;

use self::decide::{Data, Masters};
use super::listen::Port;
use super::operations;
use super::start::Environment;
use crate::directory::release::{self, DirectoryRelease};
use crate::limits::UPGRADE_POLL_INTERVAL;

/// A process that has not opened its data directory yet.
pub(crate) struct Process<'a> {
    pub env: &'a Environment,
    /// The role of `env`.
    pub role: Role,
    pub dir: &'a Path,
    /// `--peers` or `--masters`.
    pub masters: &'a [String],
    /// The port of its own master, which reports the number to the other processes meanwhile.
    pub master_port: Option<&'a Port>,
    /// The database of its own filer.
    pub database: Option<PostgresAddress>,
    /// `--operations`, which must not be bound yet.
    pub operations: Option<SocketAddr>,
}

impl Process<'_> {
    /// Returns once the process may open its data, and records that in a directory of an older release.
    pub async fn wait_for_upgrade(self) -> anyhow::Result<()> {
        let disk = self.env.disk.as_ref();
        let found = release::of(disk, self.dir)?;
        let (data, lock) = match found {
            DirectoryRelease::Current => return Ok(()),
            DirectoryRelease::Older => (Data::Older, Some(release::lock(disk, self.dir)?)),
            DirectoryRelease::Unused => (Data::New, None),
        };
        let masters = self.find_masters().await?;
        let reason = Arc::new(Mutex::new("the server is starting".to_owned()));
        let waiting = async {
            let Some(first) = self.wait_reason(data, &masters).await? else { return Ok(()) };
            report(&reason, &first);
            tokio::select! {
                () = self.poll(data, &masters, &reason) => Ok(()),
                error = self.answer_probes(reason.clone()) => Err(error),
            }
        };
        tokio::select! {
            result = waiting => result?,
            error = self.answer_peers(reason.clone()) => return Err(error),
        }
        if found == DirectoryRelease::Older {
            release::record_protocol(disk, self.dir)?;
        }
        drop(lock);
        Ok(())
    }

    async fn find_masters(&self) -> anyhow::Result<Masters> {
        let listed = self.masters.to_vec();
        let Some(port) = self.master_port else { return Ok(Masters { listed, voters: Vec::new() }) };
        let (disk, dir, own) = (self.env.disk.clone(), self.dir.join("master"), port.address.clone());
        let recorded =
            tokio::task::spawn_blocking(move || masters::recorded_voters(disk, &dir, &own)).await?;
        let voters = match recorded {
            Some(voters) => voters,
            None if listed.is_empty() => vec![port.address.clone()],
            None => listed.clone(),
        };
        Ok(Masters { listed, voters })
    }

    async fn wait_reason(&self, mut data: Data, masters: &Masters) -> anyhow::Result<Option<String>> {
        let credentials = self.env.credentials(self.role, self.env.new_node());
        let own = self.master_port.map(|port| port.address.as_str());
        let answers = masters::ask_all(masters, own, &credentials).await;
        let mut running_filer = None;
        if let Some(database) = &self.database
            && let DatabaseRelease::Older { running_filer: found } =
                database.release().await.context("cannot start the filer")?
        {
            (data, running_filer) = (Data::Older, found);
        }
        let for_database = running_filer.map(|address| {
            let (old, own) = (Protocol::Unnumbered, Protocol::OWN);
            format!(
                "this release has {own}, and the filer at {address}, which has {old}, still uses the database"
            )
        });
        Ok(decide::wait_reason(data, masters, &answers).or(for_database))
    }

    async fn poll(&self, data: Data, masters: &Masters, reason: &Mutex<String>) {
        loop {
            tokio::time::sleep(UPGRADE_POLL_INTERVAL).await;
            match self.wait_reason(data, masters).await {
                Ok(None) => return tracing::info!("wait for the upgrade ended"),
                Ok(Some(cause)) => report(reason, &cause),
                // The first attempt has shown that the settings work.
                Err(error) => report(reason, &format!("{error:#}")),
            }
        }
    }

    /// Keeps the process live and not ready. Resolves only on a failure.
    async fn answer_probes(&self, reason: Arc<Mutex<String>>) -> anyhow::Error {
        crate::service_manager::report_started();
        let Some(address) = self.operations else { return pending().await };
        let ready = Arc::new(move || Err(reason.lock().clone()));
        operations::serve_until_dropped(address, self.env.metrics.clone(), ready).await
    }

    /// Resolves only on a failure.
    async fn answer_peers(&self, reason: Arc<Mutex<String>>) -> anyhow::Error {
        let Some(port) = self.master_port else { return pending().await };
        let reason = Arc::new(move || reason.lock().clone());
        port.refuse_calls(Routes::default(), Unavailable { guard: self.env.guard.clone(), reason }).await
    }
}

/// Publishes and logs each new cause.
fn report(current: &Mutex<String>, cause: &str) {
    let reason = format!("{cause}. Nothing has been changed. To upgrade, {UPGRADE_STEP}");
    let mut current = current.lock();
    if *current != reason {
        tracing::warn!(reason, "waiting for the upgrade of the cluster");
        *current = reason;
    }
}
