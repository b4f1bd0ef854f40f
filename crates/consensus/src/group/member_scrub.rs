//! Scrubs on all members, and the collection of their warnings on the leader.
//!
//! A scrub can outlast any call, so the leader starts it and then polls. Each member keeps its own result,
//! which therefore survives a change of leader.

use std::path::PathBuf;
use std::sync::Weak;

use bytes::Bytes;
use futures::future::join_all;
use hay_common::cluster::{GroupMember, MemberScrub};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::status::GroupStatus;
use super::{Group, Inner};
use crate::error::Rejection;
use crate::limits::{BOOTSTRAP_CALL_TIMEOUT, MEMBER_SCRUB_REPLY_WAIT, MEMBER_WARNINGS_POLL_INTERVAL};
use crate::network::wire;
use crate::storage::health::Integrity;
use crate::storage::quarantine::quarantine_warnings;
use crate::tasks::integrity::ScrubResult;
use crate::transport::{CallKind, Envelope, TransportError};

/// The state of the last scrub that was requested from a member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
enum ScrubProgress {
    Running,
    Done(ScrubResult),
    /// There is no result, for this reason.
    Unknown(String),
}

impl ScrubProgress {
    fn report(self, address: String) -> MemberScrub {
        let member = MemberScrub { address, ..MemberScrub::default() };
        match self {
            Self::Running => MemberScrub { running: true, ..member },
            Self::Unknown(reason) => MemberScrub { error: Some(reason), ..member },
            Self::Done(ScrubResult { bytes, repaired, damage, error, .. }) => {
                MemberScrub { bytes, repaired, damage, error, ..member }
            }
        }
    }
}

/// The body of a scrub call.
#[derive(Debug, Serialize, Deserialize)]
enum ScrubRequest {
    /// The reply is a [`ScrubProgress`].
    Progress { start: bool },
    /// The reply is a list of the member's damage and warnings.
    Warnings,
    /// Starts a compaction and then a scrub. The reply is a [`ScrubProgress`].
    Compact,
}

/// A member's state for this module.
pub(crate) struct MemberScrubs {
    progress: watch::Sender<ScrubProgress>,
    /// The other members' warnings, each prefixed with an address. Empty unless this member leads.
    peer_warnings: Mutex<Vec<String>>,
    /// One warning for each directory that a rejoin has quarantined.
    pub(crate) quarantines: Mutex<Vec<String>>,
}

impl Default for MemberScrubs {
    fn default() -> Self {
        let reason = "it has restarted since the scrub began; see its warnings in `hay cluster status`";
        let progress = watch::Sender::new(ScrubProgress::Unknown(reason.to_owned()));
        Self { progress, peer_warnings: Mutex::default(), quarantines: Mutex::default() }
    }
}

impl Group {
    /// Returns each member's progress with [`Group::scrub`], within about two seconds. With `start`, members that
    /// are not scrubbing begin first. Repeat the call without `start` until no member is running.
    pub async fn scrub_members(&self, start: bool) -> Vec<MemberScrub> {
        self.ask_members(&ScrubRequest::Progress { start }).await
    }

    /// Like starting a scrub, but each member first runs [`Group::compact`].
    pub async fn compact_members(&self) -> Vec<MemberScrub> {
        self.ask_members(&ScrubRequest::Compact).await
    }

    async fn ask_members(&self, request: &ScrubRequest) -> Vec<MemberScrub> {
        let ask = async |member: GroupMember| {
            let progress = match member.id == self.member() {
                true => self.scrub_progress(request).await,
                false => match self.ask(&member, request).await {
                    Ok(progress) => progress,
                    Err(error) => ScrubProgress::Unknown(error.to_string()),
                },
            };
            progress.report(member.address)
        };
        join_all(self.status().members.into_iter().map(ask)).await
    }

    async fn ask<T: DeserializeOwned>(
        &self,
        member: &GroupMember,
        request: &ScrubRequest,
    ) -> Result<T, TransportError> {
        let network = &self.inner.network;
        network.request(member.id.0, &member.address, CallKind::Scrub, request, BOOTSTRAP_CALL_TIMEOUT).await
    }

    pub(crate) async fn handle_scrub(&self, envelope: &Envelope) -> Result<Bytes, Rejection> {
        drop(self.inner.receiver.group_id_store.check_and_pin(envelope.group_id).await?);
        Ok(match wire::decode(&envelope.body)? {
            request @ (ScrubRequest::Progress { .. } | ScrubRequest::Compact) => {
                wire::encode(&self.scrub_progress(&request).await)?
            }
            ScrubRequest::Warnings => {
                let integrity = self.integrity();
                wire::encode(&integrity.damage.into_iter().chain(integrity.warnings).collect::<Vec<_>>())?
            }
        })
    }

    async fn scrub_progress(&self, request: &ScrubRequest) -> ScrubProgress {
        let compacts = matches!(request, ScrubRequest::Compact);
        let start = compacts || matches!(request, ScrubRequest::Progress { start: true });
        let progress = &self.inner.receiver.scrubs.progress;
        if start && progress.send_replace(ScrubProgress::Running) != ScrubProgress::Running {
            let (group, progress) = (self.clone(), progress.clone());
            tokio::spawn(async move {
                let compacted = if compacts { group.compact().await } else { Ok(()) };
                let result = match compacted {
                    Ok(()) => group.scrub().await,
                    Err(error) => ScrubResult { error: Some(error.describe()), ..ScrubResult::default() },
                };
                progress.send_replace(ScrubProgress::Done(result));
            });
        } else if compacts {
            return ScrubProgress::Unknown("it is still scrubbing or compacting; try again later".to_owned());
        }
        // A member that finds damage restarts and forgets the result, so a call should be waiting for it.
        let mut changes = progress.subscribe();
        let finished = changes.wait_for(|progress| *progress != ScrubProgress::Running);
        drop(tokio::time::timeout(MEMBER_SCRUB_REPLY_WAIT, finished).await);
        progress.borrow().clone()
    }

    /// This member's integrity. On the leader, it includes the other members' warnings.
    pub(crate) fn integrity_with_peers(&self) -> Integrity {
        let mut integrity = self.integrity();
        integrity.warnings.extend(self.inner.receiver.scrubs.peer_warnings.lock().clone());
        integrity
    }

    async fn poll_peer_warnings(&self) -> Vec<String> {
        let warnings_of = async |member: GroupMember| {
            // The member's status shows why it does not answer.
            let warnings: Vec<String> = self.ask(&member, &ScrubRequest::Warnings).await.unwrap_or_default();
            warnings.iter().map(|warning| format!("{}: {warning}", member.address)).collect::<Vec<_>>()
        };
        let GroupStatus { members, leading, .. } = self.status();
        let others = members.into_iter().filter(|member| leading && member.id != self.member());
        join_all(others.map(warnings_of)).await.concat()
    }
}

/// Keeps the warnings in [`MemberScrubs`] up to date.
pub(crate) async fn collect_warnings(inner: Weak<Inner>, role_dir: PathBuf) {
    while let Some(inner) = inner.upgrade() {
        let (disk, dir) = (inner.log.disk.clone(), role_dir.clone());
        let listed =
            hay_blocking::blocking(inner.log.disk.as_ref(), move || quarantine_warnings(disk.as_ref(), &dir));
        let quarantines = listed.await.unwrap_or_default();
        *inner.receiver.scrubs.quarantines.lock() = quarantines;
        let group = Group { inner };
        let peer_warnings = group.poll_peer_warnings().await;
        *group.inner.receiver.scrubs.peer_warnings.lock() = peer_warnings;
        drop(group);
        tokio::time::sleep(MEMBER_WARNINGS_POLL_INTERVAL).await;
    }
}
