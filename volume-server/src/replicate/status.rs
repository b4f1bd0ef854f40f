//! Decides, without I/O, what a replica may do. The inputs are its durable state, what a master has confirmed
//! since startup, and whether another replica has failed.
//!
//! An unconfirmed replica may serve the needles that it holds, because needles are immutable. It may not
//! accept appends or report a needle as *absent*, because it may be stale.

use std::time::Duration;

use hay_common::ids::{Epoch, NodeId, VolumeId};
use hay_common::limits::{HEARTBEAT_TIMEOUT, NODE_SUSPICION_PERIOD};
use hay_needle::State;

use crate::store::AppendError;

/// This server's role in a volume, according to a master.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Membership {
    /// A full member.
    Member,
    /// The target of a fill, which copies the replica from other servers.
    Filling,
    /// Not a member.
    NonMember,
    /// Not a member: the masters have dropped the volume, which was empty or has been abandoned.
    Dropped,
}

/// A replica failure that has stopped appends on the volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Stopped {
    pub epoch: Epoch,
    /// The replica that failed.
    pub node: NodeId,
    pub reason: String,
    /// Appends resume at this time, because unreachable masters cannot seal the volume.
    until: Duration,
}

/// The in-memory replication status of one volume. It does not survive a restart.
#[derive(Debug, Default)]
pub(crate) struct ReplicaStatus {
    confirmed: Option<(Epoch, Membership)>,
    stopped: Option<Stopped>,
}

/// Whether this is the volume's only replica.
pub(crate) fn is_unreplicated(state: &State) -> bool {
    state.members.len() <= 1 && !state.filling
}

impl ReplicaStatus {
    /// Records a master's confirmation. One from an older epoch is ignored, because commands may be late or
    /// repeated. A confirmation that this server is not a member is accepted in any epoch.
    pub fn confirm(&mut self, epoch: Epoch, membership: Membership) {
        let is_old = self.confirmed.is_some_and(|(confirmed_epoch, _)| epoch < confirmed_epoch);
        if !is_old || matches!(membership, Membership::NonMember | Membership::Dropped) {
            self.confirmed = Some((epoch, membership));
        }
    }

    /// Whether a master has confirmed this server as a member in `epoch` or a later one.
    pub fn is_member_since(&self, epoch: Epoch) -> bool {
        self.confirmed.is_some_and(|(confirmed_epoch, membership)| {
            confirmed_epoch >= epoch && matches!(membership, Membership::Member | Membership::Filling)
        })
    }

    /// Records that this server left the volume in `epoch`, unless something later is known.
    pub fn leave(&mut self, epoch: Epoch) {
        if self.confirmed.is_none_or(|(confirmed_epoch, _)| confirmed_epoch < epoch) {
            self.confirm(epoch, Membership::NonMember);
        }
    }

    /// Discards the confirmation until a master sends a new one.
    pub fn unconfirm(&mut self) {
        self.confirmed = None;
    }

    /// Whether a master has reported the volume as dropped.
    pub fn is_dropped(&self) -> bool {
        self.confirmed_as(Membership::Dropped).is_some()
    }

    /// Whether the masters have ended the fill of `epoch`, by confirming this server in another role in that
    /// epoch or a later one.
    pub fn is_fill_ended(&self, epoch: Epoch) -> bool {
        self.confirmed.is_some_and(|(confirmed_epoch, membership)| {
            confirmed_epoch >= epoch && membership != Membership::Filling
        })
    }

    /// Records a replica failure. Returns false if appends are already stopped, and keeps the first failure.
    pub fn stop(&mut self, epoch: Epoch, node: NodeId, reason: String, now: Duration) -> bool {
        if self.stopped(epoch, now).is_some() {
            return false;
        }
        self.stopped = Some(Stopped { epoch, node, reason, until: now + NODE_SUSPICION_PERIOD });
        true
    }

    /// Returns the failure that currently stops appends in `epoch`.
    pub fn stopped(&self, epoch: Epoch, now: Duration) -> Option<&Stopped> {
        self.stopped.as_ref().filter(|stopped| stopped.epoch >= epoch && now < stopped.until)
    }

    fn confirmed_as(&self, membership: Membership) -> Option<Epoch> {
        self.confirmed.filter(|(_, role)| *role == membership).map(|(epoch, _)| epoch)
    }

    /// Checks that appends forwarded by another replica may be stored.
    pub fn may_accept_forwarded(&self, id: VolumeId, state: &State) -> Result<(), AppendError> {
        if state.filling {
            return Err(AppendError::Filling(id));
        }
        match self.confirmed_as(Membership::Member) {
            Some(epoch) if epoch == state.epoch => Ok(()),
            _ => Err(AppendError::Unconfirmed(id)),
        }
    }

    /// Checks that a writer's appends may be accepted and forwarded.
    pub fn may_forward(&self, id: VolumeId, state: &State, now: Duration) -> Result<(), AppendError> {
        self.may_accept_forwarded(id, state)?;
        match self.stopped(state.epoch, now) {
            None => Ok(()),
            Some(stopped) => Err(AppendError::ReplicaFailed { volume: id, reason: stopped.reason.clone() }),
        }
    }

    /// Whether this replica may act as a repair source: it must be closed to appends and not stale. A
    /// read-only replica qualifies even if it could not persist the epoch and the seal.
    pub fn may_list(&self, state: &State, master_silence: Option<Duration>) -> bool {
        let is_closed = state.sealed.is_some() || state.read_only.is_some();
        let is_replica = state.read_only.is_some() && self.may_report_corrupt(state, master_silence);
        is_closed && !state.filling && (is_replica || self.may_report_absent(state, master_silence))
    }

    /// Whether this replica may report a needle as corrupt or lost. It must be a current member: corruption
    /// in a stale or filling copy means nothing to the reader.
    pub fn may_report_corrupt(&self, state: &State, master_silence: Option<Duration>) -> bool {
        is_unreplicated(state)
            || self.confirmed_as(Membership::Member).is_some()
                && master_silence.is_some_and(|ago| ago < HEARTBEAT_TIMEOUT)
    }

    /// Whether this replica may report a needle that it does not hold as absent. `master_silence` is the time
    /// since a master last answered. After the masters' heartbeat timeout, the replica may have been replaced
    /// without knowing it.
    pub fn may_report_absent(&self, state: &State, master_silence: Option<Duration>) -> bool {
        if is_unreplicated(state) {
            return true;
        }
        let is_connected = master_silence.is_some_and(|ago| ago < HEARTBEAT_TIMEOUT);
        let is_current = self.confirmed_as(Membership::Member).is_some_and(|epoch| epoch <= state.epoch);
        !state.filling && is_connected && is_current
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hay_common::ids::Incarnation;
    use hay_common::model::SizeClass;

    const ID: VolumeId = VolumeId(7);
    const NOW: Duration = Duration::from_secs(1000);

    fn node(n: u128) -> NodeId {
        NodeId::from_random(n)
    }

    fn state(epoch: u64, members: u128) -> State {
        State {
            volume: ID,
            incarnation: Incarnation::from_random(1),
            class: SizeClass::Small,
            epoch: Epoch(epoch),
            sealed: None,
            read_only: None,
            incomplete: false,
            filling: false,
            compacted: false,
            members: (0..members).map(node).collect(),
        }
    }

    #[test]
    fn unreplicated_volume_needs_no_confirmation() {
        let status = ReplicaStatus::default();
        for members in [0, 1] {
            assert!(is_unreplicated(&state(1, members)));
            assert!(status.may_report_absent(&state(1, members), None));
        }
        assert!(!is_unreplicated(&state(1, 2)));
    }

    #[test]
    fn replica_needs_confirmation_in_its_epoch() {
        let mut status = ReplicaStatus::default();
        let master_silence = Some(Duration::ZERO);
        let refused = |status: &ReplicaStatus, epoch| {
            assert_eq!(status.may_forward(ID, &state(epoch, 2), NOW), Err(AppendError::Unconfirmed(ID)));
            assert_eq!(status.may_accept_forwarded(ID, &state(epoch, 2)), Err(AppendError::Unconfirmed(ID)));
        };
        refused(&status, 3);
        assert!(!status.may_report_absent(&state(3, 2), master_silence));
        status.confirm(Epoch(3), Membership::Member);
        assert_eq!(status.may_forward(ID, &state(3, 2), NOW), Ok(()));
        assert!(status.may_report_absent(&state(3, 2), master_silence));
        assert!(
            !status.may_report_absent(&state(3, 2), Some(HEARTBEAT_TIMEOUT)),
            "no master has answered recently"
        );
        assert!(!status.may_report_absent(&state(3, 2), None));
        // The volume map has a newer epoch, so this replica is stale.
        status.confirm(Epoch(4), Membership::Member);
        refused(&status, 3);
        assert!(!status.may_report_absent(&state(3, 2), master_silence));
        for membership in [Membership::Filling, Membership::NonMember, Membership::Dropped] {
            status.confirm(Epoch(4), membership);
            refused(&status, 4);
            assert!(!status.may_report_absent(&state(4, 2), master_silence));
        }
        status.confirm(Epoch(4), Membership::Member);
        assert_eq!(status.may_accept_forwarded(ID, &state(4, 2)), Ok(()));
        status.unconfirm();
        refused(&status, 4);
        assert!(!status.may_report_absent(&state(4, 2), master_silence));
        let filling = State { filling: true, ..state(4, 2) };
        status.confirm(Epoch(4), Membership::Member);
        status.confirm(Epoch(3), Membership::Filling);
        assert_eq!(status.may_accept_forwarded(ID, &state(4, 2)), Ok(()), "an older confirmation is ignored");
        assert_eq!(status.may_forward(ID, &filling, NOW), Err(AppendError::Filling(ID)));
        assert!(!status.may_report_absent(&filling, master_silence));
        let unreplicated = State { filling: true, ..state(4, 1) };
        assert!(!status.may_report_absent(&unreplicated, master_silence));
    }

    #[test]
    fn replica_failure_stops_appends_temporarily() {
        let mut status = ReplicaStatus::default();
        status.confirm(Epoch(3), Membership::Member);
        assert!(status.stop(Epoch(3), node(1), "replica 1 failed".to_owned(), NOW));
        assert!(
            !status.stop(Epoch(3), node(2), "replica 2 failed".to_owned(), NOW),
            "the first failure is kept"
        );
        let refused = status.may_forward(ID, &state(3, 3), NOW);
        let reason = "replica 1 failed".to_owned();
        assert_eq!(refused, Err(AppendError::ReplicaFailed { volume: ID, reason }));
        // It still accepts forwarded appends, because the sender contacts every replica itself.
        assert_eq!(status.may_accept_forwarded(ID, &state(3, 3)), Ok(()));
        assert_eq!(status.may_forward(ID, &state(3, 3), NOW + NODE_SUSPICION_PERIOD), Ok(()));
    }

    #[test]
    fn latest_confirmation_wins_but_non_membership_always_applies() {
        for (membership, epoch, applies) in [
            (Membership::Filling, 4, false),
            (Membership::Member, 4, false),
            (Membership::NonMember, 4, true),
            (Membership::Dropped, 4, true),
            (Membership::Filling, 5, true),
        ] {
            let mut status = ReplicaStatus::default();
            status.confirm(Epoch(5), Membership::Member);
            status.confirm(Epoch(epoch), membership);
            let confirmed_epoch =
                if applies { (Epoch(epoch), membership) } else { (Epoch(5), Membership::Member) };
            assert_eq!(status.confirmed, Some(confirmed_epoch), "{membership:?} in epoch {epoch}");
        }
    }

    #[test]
    fn confirmation_in_another_role_ends_the_fill() {
        for (confirmed_in, membership, is_finished) in [
            (4, Membership::Member, false),
            (5, Membership::Filling, false),
            (5, Membership::Member, true),
            (5, Membership::NonMember, true),
            (6, Membership::Member, true),
        ] {
            let mut status = ReplicaStatus::default();
            assert!(!status.is_fill_ended(Epoch(5)), "nothing is confirmed yet");
            status.confirm(Epoch(confirmed_in), membership);
            assert_eq!(status.is_fill_ended(Epoch(5)), is_finished, "{membership:?} in epoch {confirmed_in}");
        }
    }

    /// A source must be closed to appends and not stale.
    #[test]
    fn only_closed_current_replicas_are_sources() {
        let open = state(3, 2);
        let sealed = State { sealed: Some(4096), ..open.clone() };
        let failed = State { read_only: Some("a sync failed".to_owned()), ..open.clone() };
        let filling = State { filling: true, ..sealed.clone() };
        let cases = [
            ("writable", &open, 3, Membership::Member, false),
            ("sealed", &sealed, 3, Membership::Member, true),
            ("sealed, earlier epoch", &sealed, 4, Membership::Member, false),
            ("sealed, not a member", &sealed, 3, Membership::NonMember, false),
            // It could not persist the new epoch.
            ("read-only, earlier epoch", &failed, 4, Membership::Member, true),
            ("read-only, not a member", &failed, 4, Membership::NonMember, false),
            ("being filled", &filling, 3, Membership::Member, false),
        ];
        for (label, state, epoch, membership, expected) in cases {
            let mut status = ReplicaStatus::default();
            status.confirm(Epoch(epoch), membership);
            assert_eq!(status.may_list(state, Some(Duration::ZERO)), expected, "{label}");
            assert!(!status.may_list(state, Some(HEARTBEAT_TIMEOUT)), "{label}, and no master has answered");
        }
    }
}
