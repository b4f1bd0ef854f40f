//! The metadata integrity flags, and the opening of a master or filer whose files may be corrupt.

use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::BoxFuture;
use hay_common::units::parse_duration;
use hay_consensus::transport::SharedTransport;
use hay_consensus::{
    DamagedMember, GroupConfig, GroupDeps, IntegrityConfig, RecoveryCopy, SupersededMember, finish_quarantine,
};
use hay_rpc::Unavailable;
use parking_lot::Mutex;
use tonic::service::Routes;

use super::listen::Port;
use super::operations::Ready;
use super::start::Environment;
use crate::limits::MEMBER_OPEN_GRACE;

/// Flags of `hay master`, `hay filer` and `hay server`.
#[derive(Debug, Clone, clap::Args)]
pub struct IntegrityFlags {
    /// Keep an independent copy of the metadata, to recover from corruption without other members; `auto` keeps
    /// one if the group has fewer than three voters
    #[arg(long, value_name = "auto|on|off", default_value = "auto", env = "HAY_METADATA_RECOVERY_COPY")]
    pub metadata_recovery_copy: RecoveryCopy,
    /// How often to scrub (read and verify) the metadata; 0 scrubs only on request
    #[arg(long, value_name = "TIME", default_value = "1d", value_parser = parse_duration, env = "HAY_METADATA_SCRUB_EVERY")]
    pub metadata_scrub_every: Duration,
}

impl IntegrityFlags {
    pub fn config(&self) -> IntegrityConfig {
        let scrub_every = Some(self.metadata_scrub_every).filter(|every| !every.is_zero());
        IntegrityConfig { recovery_copy: self.metadata_recovery_copy, scrub_every }
    }
}

/// The startup of a master or filer, which may wait indefinitely.
pub(crate) struct Startup<T> {
    /// `master` or `filer`.
    role: &'static str,
    pub wait_reason: Arc<Mutex<Option<String>>>,
    pub started: OnceLock<Arc<T>>,
}

/// Where a member keeps its files, and how it reaches its peers.
pub(super) struct Membership<'a> {
    pub role_dir: &'a Path,
    /// `role_dir`, or a directory in it.
    pub raft_dir: &'a Path,
    pub peers: &'a [String],
    pub transport: SharedTransport,
}

impl<T: Send + Sync + 'static> Startup<T> {
    pub fn new(role: &'static str) -> Arc<Self> {
        Arc::new(Self { role, wait_reason: Arc::default(), started: OnceLock::new() })
    }

    fn reason(&self) -> String {
        self.wait_reason.lock().clone().unwrap_or_else(|| format!("the {} is starting", self.role))
    }

    /// Reports why the role has not started, and afterwards the result of `check`.
    pub fn readiness(self: &Arc<Self>, check: fn(&T) -> Result<(), String>) -> Ready {
        let this = self.clone();
        Arc::new(move || this.started.get().map_or_else(|| Err(this.reason()), |started| check(started)))
    }

    /// Calls `open`. If it fails with `damage` and the member has a group, waits until the member may rejoin, and
    /// calls it again. Meanwhile `port` refuses calls, so that callers try the other members. A superseded member
    /// refuses them for good, and the other roles of its process continue.
    pub(super) async fn open<E: std::error::Error + Send + Sync + 'static>(
        self: &Arc<Self>,
        env: &Environment,
        port: &Port,
        membership: Membership<'_>,
        open: impl Fn() -> BoxFuture<'static, Result<Arc<T>, E>>,
        damage: fn(&E) -> Option<String>,
    ) -> anyhow::Result<Arc<T>> {
        let Membership { role_dir, raft_dir, peers, transport } = membership;
        let config = GroupConfig::member_of(self.role, raft_dir, env.key.cluster(), &port.address, peers);
        let (disk, random, clock) = (env.disk.clone(), env.random.clone(), env.clock.clone());
        let member = DamagedMember {
            config: GroupConfig { role_dir: Some(role_dir.to_owned()), ..config },
            deps: GroupDeps { disk, random, clock, transport },
        };
        // `open` reports damage.
        let find_superseded = || SupersededMember::find(env.disk.as_ref(), raft_dir).ok().flatten();
        let opening = async {
            finish_quarantine(env.disk.as_ref(), role_dir)?;
            loop {
                if let Some(superseded) = find_superseded() {
                    let reason = superseded.describe(self.role);
                    anyhow::ensure!(peers.len() > 1, reason);
                    tracing::error!(group = self.role, reason, "member not started");
                    *self.wait_reason.lock() = Some(reason);
                    return std::future::pending().await;
                }
                let error = match open().await {
                    Ok(opened) => return Ok(opened),
                    Err(_) if find_superseded().is_some() => continue,
                    Err(error) => error,
                };
                let Some(damage) = damage(&error) else { return Err(error.into()) };
                let is_damaged = metrics::gauge!("hay_metadata_damaged", "group" => self.role);
                is_damaged.set(1);
                let report = |reason| *self.wait_reason.lock() = Some(reason);
                if !Box::pin(member.prepare_rejoin(&damage, report)).await? {
                    return Err(error.into());
                }
                is_damaged.set(0);
                *self.wait_reason.lock() = None;
            }
        };
        let this = self.clone();
        let unavailable = Unavailable { guard: env.guard.clone(), reason: Arc::new(move || this.reason()) };
        let refusing = async {
            tokio::time::sleep(MEMBER_OPEN_GRACE).await;
            port.refuse_calls(Routes::default(), unavailable).await
        };
        tokio::select! {
            opened = opening => opened,
            // The callers of a single member have no alternative, so they wait in the port's queue.
            error = refusing, if peers.len() > 1 => Err(error),
        }
    }
}
