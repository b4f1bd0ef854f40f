//! The readiness checks of a machine, whose roles start at different times.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use hay_filer::Filer;
use hay_master::MasterCore;
use parking_lot::Mutex;

use crate::roles::integrity::Startup;
use crate::roles::operations::Ready;

pub(super) struct Readiness {
    /// Whether the machine runs a master and a filer.
    is_peer: bool,
    /// Why a new machine has not joined its cluster.
    join_wait: Mutex<Option<String>>,
    pub master: Arc<Startup<MasterCore>>,
    pub filer: Arc<Startup<Filer>>,
    pub volumes: OnceLock<Ready>,
    pub gateway: OnceLock<Ready>,
    pub traffic: OnceLock<Ready>,
    has_caught_up: AtomicBool,
}

impl Readiness {
    pub fn new(is_peer: bool) -> Arc<Self> {
        Arc::new(Self {
            is_peer,
            join_wait: Mutex::default(),
            master: Startup::new("master"),
            filer: Startup::new("filer"),
            volumes: OnceLock::new(),
            gateway: OnceLock::new(),
            traffic: OnceLock::new(),
            has_caught_up: AtomicBool::new(false),
        })
    }

    /// Records why the machine has not joined its cluster, and logs each new reason.
    pub fn set_join_wait(&self, reason: Option<String>) {
        let mut current = self.join_wait.lock();
        if let Some(reason) = reason.as_ref().filter(|_| reason != *current) {
            tracing::info!(reason, "waiting to join the cluster");
        }
        *current = reason;
    }

    /// Whether every role works.
    pub fn check_roles(&self) -> Result<(), String> {
        self.check_members(MasterCore::check_health, Filer::ready)?;
        check(&self.volumes, "volume server")?;
        check(&self.gateway, "gateway")
    }

    /// Whether a load balancer should send requests here. A pod has only this one probe, so after a start it also holds
    /// back a rolling restart until the cluster can spare the next machine. Later, only the gateway counts.
    pub fn check_traffic(&self) -> Result<(), String> {
        if !self.has_caught_up.load(Ordering::Relaxed) {
            self.check_members(
                |master| master.group().check_caught_up(),
                |filer| filer.group().map_or_else(|| filer.ready(), |group| group.check_caught_up()),
            )?;
            check(&self.volumes, "volume server")?;
            self.has_caught_up.store(true, Ordering::Relaxed);
        }
        check(&self.traffic, "gateway")
    }

    fn check_members(
        &self,
        master: fn(&MasterCore) -> Result<(), String>,
        filer: fn(&Filer) -> Result<(), String>,
    ) -> Result<(), String> {
        self.join_wait.lock().clone().map_or(Ok(()), Err)?;
        if self.is_peer {
            self.master.readiness(master)()?;
            self.filer.readiness(filer)()?;
        }
        Ok(())
    }
}

fn check(ready: &OnceLock<Ready>, role: &str) -> Result<(), String> {
    ready.get().map_or_else(|| Err(format!("the {role} is starting")), |ready| ready())
}
