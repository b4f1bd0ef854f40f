//! Keeps the clients of a group from going back to one that a forced recovery has superseded.
//!
//! Old members that have not met the survivor cannot know of the recovery, and may elect a leader. A process that
//! knows of it therefore asks each member for its group before it calls that member. Until then no call waits:
//! the process only asks, in the background, the members that have served it.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use hay_common::clock::SharedClock;
use hay_common::disk::SharedDisk;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ClusterId, MemberId};
use parking_lot::{Mutex, RwLock};

use crate::limits::{BOOTSTRAP_CALL_TIMEOUT, DISCOVERY_INTERVAL, LINEAGE_ANSWER_TTL, RAFT_MEMBERS_MAX};
use crate::network::wire::{self, LINEAGE_PREFIX};
use crate::storage::checked_file::FileFormat;
use crate::storage::lineage::{Lineage, Relation, read_member};
use crate::transport::{CallKind, Envelope, SharedTransport};

const FILE_FORMAT: FileFormat = FileFormat { magic: *b"hayFollo", version: 1 };

/// The newest recovered group of masters or of filers that a process has met.
pub struct FollowedGroup {
    /// `master` or `filer`.
    name: &'static str,
    disk: SharedDisk,
    lineage: RwLock<Option<Lineage>>,
    /// Not set in a process without a directory.
    file: OnceLock<PathBuf>,
    writing: Mutex<()>,
}

impl FollowedGroup {
    pub fn new(name: &'static str, disk: SharedDisk) -> Arc<Self> {
        Arc::new(Self {
            name,
            disk,
            lineage: RwLock::default(),
            file: OnceLock::new(),
            writing: Mutex::default(),
        })
    }

    /// The file in the data directory `dir` that names the followed group.
    pub fn file_in(dir: &Path, name: &str) -> PathBuf {
        dir.join(format!("followed-{name}s"))
    }

    /// Keeps the group in `dir` from now on. `member_dir` is the Raft directory of this process's own member, if it
    /// has one. Only the first call has an effect. Blocks.
    pub fn load(&self, dir: &Path, member_dir: &Path) {
        let (disk, file) = (self.disk.as_ref(), Self::file_in(dir, self.name));
        if self.file.set(file.clone()).is_err() {
            return;
        }
        let stored: Option<Lineage> = FILE_FORMAT.read(disk, &file).unwrap_or_else(|_| {
            tracing::warn!(path = %file.display(), "unreadable file ignored");
            None
        });
        // The member's own start reports damage.
        let of_member = read_member(disk, member_dir).ok().flatten().map(|(own, recoveries)| {
            recoveries.successor(own).map_or_else(|| recoveries.lineage(own), |found| found.lineage.clone())
        });
        let is_outdated = |own: &Lineage| {
            stored.as_ref().is_some_and(|stored| own.relation_of(stored) == Relation::Successor)
        };
        // An operator who has recovered this very directory has chosen it over any rival.
        let of_member = of_member.filter(|own| !own.ancestors.is_empty() && !is_outdated(own));
        *self.lineage.write() = of_member.or(stored);
    }

    /// Fails if the member at `address`, which belongs to `other`, must not be called.
    fn check(&self, address: &str, other: Option<&Lineage>) -> Result<(), Failure> {
        let relation = self.lineage.read().as_ref().zip(other).map(|(own, other)| own.relation_of(other));
        let cause = match relation {
            Some(Relation::Ancestor) => "belongs to a group that a forced recovery has superseded",
            Some(Relation::Rival) => "comes from a rival forced recovery",
            _ => return Ok(()),
        };
        let name = self.name;
        let forget =
            self.file.get().map(|file| format!("delete {} and ", file.display())).unwrap_or_default();
        let text = format!(
            "the {name} at {address} {cause}; start the {name}s that this server follows. If they are lost for \
             good, {forget}restart this server"
        );
        Err(Failure::new(ErrorCode::Unavailable, text))
    }

    /// Follows `other` if it is a newer recovery, and returns whether it is.
    fn advance(&self, other: &Lineage) -> bool {
        let mut lineage = self.lineage.write();
        let is_newer = lineage
            .as_ref()
            .is_none_or(|own| matches!(own.relation_of(other), Relation::Successor | Relation::Unrelated));
        let advances = is_newer && !other.ancestors.is_empty();
        if advances {
            *lineage = Some(other.clone());
        }
        advances
    }

    /// Blocks.
    fn store(&self) {
        let _writing = self.writing.lock();
        let lineage = self.lineage.read().clone();
        if let Some((file, lineage)) = self.file.get().zip(lineage)
            && let Err(error) = FILE_FORMAT.publish(self.disk.as_ref(), file, &lineage)
        {
            tracing::warn!(path = %file.display(), %error, "cannot record a forced recovery");
        }
    }
}

/// What is known of the member at one address. Times are on the monotonic clock.
#[derive(Default)]
struct Answer {
    /// `None` if the server is in no group.
    lineage: Option<Lineage>,
    valid_until: Duration,
    ask_again_at: Duration,
}

/// Checks the members that one role of a process calls.
pub struct MemberCheck {
    followed: Arc<FollowedGroup>,
    cluster: ClusterId,
    transport: SharedTransport,
    clock: SharedClock,
    answers: RwLock<HashMap<String, Answer>>,
}

impl MemberCheck {
    pub fn new(
        followed: Arc<FollowedGroup>,
        cluster: ClusterId,
        transport: SharedTransport,
        clock: SharedClock,
    ) -> Arc<Self> {
        Arc::new(Self { followed, cluster, transport, clock, answers: RwLock::default() })
    }

    /// Succeeds if the member at `address` may be called.
    ///
    /// # Errors
    /// Fails with `unavailable` if a recovery is known, and the member is outside the followed group or silent.
    pub async fn admit(&self, address: &str) -> Result<(), Failure> {
        if self.followed.lineage.read().is_none() {
            return Ok(());
        }
        let now = self.clock.monotonic();
        if let Some(answer) = self.answers.read().get(address).filter(|answer| now < answer.valid_until) {
            return self.followed.check(address, answer.lineage.as_ref());
        }
        let lineage = Box::pin(self.ask(address)).await?;
        self.followed.check(address, lineage.as_ref())
    }

    /// Records that the member at `address` has served a call, and asks it for its group from time to time.
    pub fn record_served(self: &Arc<Self>, address: &str) {
        let now = self.clock.monotonic();
        if self.answers.read().get(address).is_some_and(|answer| now < answer.ask_again_at) {
            return;
        }
        self.update(address, |answer| answer.ask_again_at = now + DISCOVERY_INTERVAL);
        let (check, address) = (self.clone(), address.to_owned());
        tokio::spawn(async move { check.ask(&address).await });
    }

    async fn ask(&self, address: &str) -> Result<Option<Lineage>, Failure> {
        let (followed, name) = (self.followed.clone(), self.followed.name);
        let unavailable =
            |cause: String| Failure::new(ErrorCode::Unavailable, format!("{name} {address}: {cause}"));
        let envelope = Envelope {
            cluster: self.cluster,
            group: format!("{LINEAGE_PREFIX}{name}"),
            group_id: None,
            from: MemberId(0),
            to: None,
            body: Bytes::new(),
        };
        let call = self.transport.call(address, CallKind::Describe, envelope, BOOTSTRAP_CALL_TIMEOUT);
        let reply = tokio::time::timeout(BOOTSTRAP_CALL_TIMEOUT, call).await;
        let reply = reply.map_err(|_| unavailable("request timed out".to_owned()))?;
        let reply = reply.map_err(|error| unavailable(error.to_string()))?;
        let lineage: Option<Lineage> =
            wire::decode(&reply).map_err(|error| unavailable(error.to_string()))?;
        if lineage.as_ref().is_some_and(|lineage| followed.advance(lineage)) {
            tracing::info!(group = name, address, "following a recovered group");
            // In a task of its own, because the caller may stop waiting.
            let disk = followed.disk.clone();
            tokio::spawn(
                async move { hay_blocking::blocking(disk.as_ref(), move || followed.store()).await },
            );
        }
        let valid_until = self.clock.monotonic() + LINEAGE_ANSWER_TTL;
        self.update(address, |answer| (answer.lineage, answer.valid_until) = (lineage.clone(), valid_until));
        Ok(lineage)
    }

    fn update(&self, address: &str, change: impl FnOnce(&mut Answer)) {
        let mut answers = self.answers.write();
        // Former members must not accumulate.
        if answers.len() > 4 * RAFT_MEMBERS_MAX {
            answers.clear();
        }
        change(answers.entry(address.to_owned()).or_default());
    }
}

#[cfg(test)]
mod tests {
    use hay_common::disk::RealDisk;

    use super::*;
    use crate::storage::group_id::GroupId;

    fn lineage(group_id: u128, ancestors: &[u128]) -> Lineage {
        Lineage { group_id: GroupId(group_id), ancestors: ancestors.iter().copied().map(GroupId).collect() }
    }

    #[test]
    fn a_restarted_process_refuses_ancestors_and_rivals() {
        let dir = tempfile::tempdir().unwrap();
        let start = || {
            let followed = FollowedGroup::new("master", RealDisk::shared());
            followed.load(dir.path(), &dir.path().join("master"));
            followed
        };
        let first = start();
        assert!(!first.advance(&lineage(1, &[])) && first.advance(&lineage(2, &[1])));
        assert!(!first.advance(&lineage(3, &[1])));
        first.store();
        let file = std::fs::read(dir.path().join("followed-masters")).unwrap();
        assert_eq!((&file[..12], &file[20..23]), (&b"hayFollo\x01\0\0\0"[..], &[2, 1, 1][..]));

        let restarted = start();
        let check = |other: Lineage| restarted.check("a:1", Some(&other)).map_err(|failure| failure.message);
        assert!(check(lineage(1, &[])).unwrap_err().contains("superseded"));
        assert!(check(lineage(3, &[1])).unwrap_err().contains("rival"));
        for admitted in [lineage(2, &[]), lineage(4, &[1, 2]), lineage(9, &[])] {
            assert_eq!(check(admitted), Ok(()));
        }
    }
}
