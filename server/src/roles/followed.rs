//! Ties the clients of a process to the groups that it follows after a forced recovery.

use std::path::Path;
use std::sync::Arc;

use hay_cluster_client::group::Admission;
use hay_common::clock::SharedClock;
use hay_common::disk::SharedDisk;
use hay_common::error::Failure;
use hay_common::ids::ClusterId;
use hay_consensus::{FollowedGroup, GrpcTransport, MemberCheck};
use hay_rpc::{Credentials, Role};

/// The groups that all roles of a process follow.
#[derive(Clone)]
pub struct Followed {
    masters: Arc<FollowedGroup>,
    filers: Arc<FollowedGroup>,
    cluster: ClusterId,
    clock: SharedClock,
}

impl Followed {
    pub fn new(disk: &SharedDisk, cluster: ClusterId, clock: SharedClock) -> Self {
        let group = |name| FollowedGroup::new(name, disk.clone());
        Self { masters: group("master"), filers: group("filer"), cluster, clock }
    }

    /// Keeps the groups in the locked directory `dir`. Call it before the first call to a member.
    pub fn load(&self, dir: &Path) {
        self.masters.load(dir, &dir.join("master"));
        self.filers.load(dir, &dir.join("filer/raft"));
    }

    pub fn masters(&self, caller: &Credentials) -> Arc<dyn Admission> {
        self.admission(&self.masters, Role::Master, caller)
    }

    pub fn filers(&self, caller: &Credentials) -> Arc<dyn Admission> {
        self.admission(&self.filers, Role::Filer, caller)
    }

    fn admission(&self, group: &Arc<FollowedGroup>, role: Role, caller: &Credentials) -> Arc<dyn Admission> {
        let transport = GrpcTransport::to_role(caller.clone(), role);
        Arc::new(Check(MemberCheck::new(group.clone(), self.cluster, transport, self.clock.clone())))
    }
}

struct Check(Arc<MemberCheck>);

#[tonic::async_trait]
impl Admission for Check {
    async fn admit(&self, address: &str) -> Result<(), Failure> {
        self.0.admit(address).await
    }

    fn record_served(&self, address: &str) {
        self.0.record_served(address);
    }
}
