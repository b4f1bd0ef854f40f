//! Decides, without I/O, what a replica may do. The inputs are its durable state, what a master has confirmed
//! since startup, and whether another replica has failed.
//!
//! An unconfirmed replica may serve the needles that it holds, because needles are immutable. It may not
//! accept appends or report a needle as *absent*, because it may be stale.

use std::time::Duration;

use hay_common::ids::{Epoch, NodeId, VolumeId};
use hay_common::limits::{HEARTBEAT_TIMEOUT, NODE_SUSPECTED};
use hay_needle::State;

use crate::store::AppendError;

/// This server's role in a volume, according to a master.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Part {
    /// A full member.
    Whole,
    /// The target of a fill.
    Filling,
    /// Not a member.
    Stranger,
    /// Not a member: the masters have dropped the volume, which was empty.
    Gone,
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
pub(crate) struct Standing {
    confirmed: Option<(Epoch, Part)>,
    stopped: Option<Stopped>,
}

/// Whether this is the volume's only replica.
pub(crate) fn is_sole(state: &State) -> bool {
    state.members.len() <= 1 && !state.filling
}

impl Standing {
    /// Records a master's confirmation. One from an older epoch is ignored, because commands may be late or
    /// repeated. A confirmation that this server is not a member is accepted in any epoch.
    pub fn confirm(&mut self, epoch: Epoch, part: Part) {
        let is_old = self.confirmed.is_some_and(|(known, _)| epoch < known);
        if !is_old || matches!(part, Part::Stranger | Part::Gone) {
            self.confirmed = Some((epoch, part));
        }
    }

    /// Whether a master has confirmed this server as a member in `epoch` or a later one.
    pub fn is_member_since(&self, epoch: Epoch) -> bool {
        self.confirmed
            .is_some_and(|(known, part)| known >= epoch && matches!(part, Part::Whole | Part::Filling))
    }

    /// Records that this server left the volume in `epoch`, unless something later is known.
    pub fn leave(&mut self, epoch: Epoch) {
        if self.confirmed.is_none_or(|(known, _)| known < epoch) {
            self.confirm(epoch, Part::Stranger);
        }
    }

    /// Discards the confirmation until a master sends a new one.
    pub fn unconfirm(&mut self) {
        self.confirmed = None;
    }

    /// Whether a master has reported the volume as dropped.
    pub fn is_gone(&self) -> bool {
        self.confirmed_as(Part::Gone).is_some()
    }

    /// Whether the masters have ended the fill of `epoch`, by confirming this server in another role in that
    /// epoch or a later one.
    pub fn has_no_fill(&self, epoch: Epoch) -> bool {
        self.confirmed.is_some_and(|(known, part)| known >= epoch && part != Part::Filling)
    }

    /// Records a replica failure. Returns false if appends are already stopped, and keeps the first failure.
    pub fn stop(&mut self, epoch: Epoch, node: NodeId, reason: String, now: Duration) -> bool {
        if self.stopped(epoch, now).is_some() {
            return false;
        }
        self.stopped = Some(Stopped { epoch, node, reason, until: now + NODE_SUSPECTED });
        true
    }

    /// Returns the failure that currently stops appends in `epoch`.
    pub fn stopped(&self, epoch: Epoch, now: Duration) -> Option<&Stopped> {
        self.stopped.as_ref().filter(|stopped| stopped.epoch >= epoch && now < stopped.until)
    }

    fn confirmed_as(&self, part: Part) -> Option<Epoch> {
        self.confirmed.filter(|(_, as_part)| *as_part == part).map(|(epoch, _)| epoch)
    }

    /// Checks that appends forwarded by another replica may be stored.
    pub fn may_follow(&self, id: VolumeId, state: &State) -> Result<(), AppendError> {
        if state.filling {
            return Err(AppendError::Filling(id));
        }
        match self.confirmed_as(Part::Whole) {
            Some(epoch) if epoch == state.epoch => Ok(()),
            _ => Err(AppendError::Unconfirmed(id)),
        }
    }

    /// Checks that a writer's appends may be accepted and forwarded.
    pub fn may_lead(&self, id: VolumeId, state: &State, now: Duration) -> Result<(), AppendError> {
        self.may_follow(id, state)?;
        match self.stopped(state.epoch, now) {
            None => Ok(()),
            Some(stopped) => Err(AppendError::ReplicaFailed { volume: id, reason: stopped.reason.clone() }),
        }
    }

    /// Whether this replica may act as a repair source: it must be closed to appends and not stale. A
    /// read-only replica qualifies even if it could not persist the epoch and the seal.
    pub fn may_list(&self, state: &State, heard: Option<Duration>) -> bool {
        let is_closed = state.sealed.is_some() || state.read_only.is_some();
        let is_replica = state.read_only.is_some() && self.may_say_damaged(state, heard);
        is_closed && !state.filling && (is_replica || self.may_say_absent(state, heard))
    }

    /// Whether this replica may report a needle as corrupt or lost. It must be a current member: corruption
    /// in a stale or filling copy means nothing to the reader.
    pub fn may_say_damaged(&self, state: &State, heard: Option<Duration>) -> bool {
        is_sole(state)
            || self.confirmed_as(Part::Whole).is_some() && heard.is_some_and(|ago| ago < HEARTBEAT_TIMEOUT)
    }

    /// Whether this replica may report a needle that it does not hold as absent. `heard` is the time since a
    /// master last answered. After the masters' heartbeat timeout, the replica may have been replaced without
    /// knowing it.
    pub fn may_say_absent(&self, state: &State, heard: Option<Duration>) -> bool {
        if is_sole(state) {
            return true;
        }
        let is_in_touch = heard.is_some_and(|ago| ago < HEARTBEAT_TIMEOUT);
        let is_current = self.confirmed_as(Part::Whole).is_some_and(|epoch| epoch <= state.epoch);
        !state.filling && is_in_touch && is_current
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
    fn the_only_replica_asks_nobody() {
        let standing = Standing::default();
        for members in [0, 1] {
            assert!(is_sole(&state(1, members)));
            assert!(standing.may_say_absent(&state(1, members), None));
        }
        assert!(!is_sole(&state(1, 2)));
    }

    #[test]
    fn a_replica_is_nothing_until_it_is_confirmed_in_its_epoch() {
        let mut standing = Standing::default();
        let heard = Some(Duration::ZERO);
        let refused = |standing: &Standing, epoch| {
            assert_eq!(standing.may_lead(ID, &state(epoch, 2), NOW), Err(AppendError::Unconfirmed(ID)));
            assert_eq!(standing.may_follow(ID, &state(epoch, 2)), Err(AppendError::Unconfirmed(ID)));
        };
        refused(&standing, 3);
        assert!(!standing.may_say_absent(&state(3, 2), heard));
        standing.confirm(Epoch(3), Part::Whole);
        assert_eq!(standing.may_lead(ID, &state(3, 2), NOW), Ok(()));
        assert!(standing.may_say_absent(&state(3, 2), heard));
        assert!(!standing.may_say_absent(&state(3, 2), Some(HEARTBEAT_TIMEOUT)), "left alone");
        assert!(!standing.may_say_absent(&state(3, 2), None));
        // The volume map has a newer epoch, so this replica is stale.
        standing.confirm(Epoch(4), Part::Whole);
        refused(&standing, 3);
        assert!(!standing.may_say_absent(&state(3, 2), heard));
        for part in [Part::Filling, Part::Stranger, Part::Gone] {
            standing.confirm(Epoch(4), part);
            refused(&standing, 4);
            assert!(!standing.may_say_absent(&state(4, 2), heard));
        }
        standing.confirm(Epoch(4), Part::Whole);
        assert_eq!(standing.may_follow(ID, &state(4, 2)), Ok(()));
        standing.unconfirm();
        refused(&standing, 4);
        assert!(!standing.may_say_absent(&state(4, 2), heard));
        let filling = State { filling: true, ..state(4, 2) };
        standing.confirm(Epoch(4), Part::Whole);
        standing.confirm(Epoch(3), Part::Filling);
        assert_eq!(standing.may_follow(ID, &state(4, 2)), Ok(()), "what is old changes nothing");
        assert_eq!(standing.may_lead(ID, &filling, NOW), Err(AppendError::Filling(ID)));
        assert!(!standing.may_say_absent(&filling, heard));
        let alone = State { filling: true, ..state(4, 1) };
        assert!(!standing.may_say_absent(&alone, heard));
    }

    #[test]
    fn after_a_replica_failed_nothing_is_acknowledged_for_a_while() {
        let mut standing = Standing::default();
        standing.confirm(Epoch(3), Part::Whole);
        assert!(standing.stop(Epoch(3), node(1), "replica 1 failed".to_owned(), NOW));
        assert!(!standing.stop(Epoch(3), node(2), "replica 2 failed".to_owned(), NOW), "the first stands");
        let refused = standing.may_lead(ID, &state(3, 3), NOW);
        let reason = "replica 1 failed".to_owned();
        assert_eq!(refused, Err(AppendError::ReplicaFailed { volume: ID, reason }));
        // It still accepts forwarded appends, because the sender contacts every replica itself.
        assert_eq!(standing.may_follow(ID, &state(3, 3)), Ok(()));
        assert_eq!(standing.may_lead(ID, &state(3, 3), NOW + NODE_SUSPECTED), Ok(()));
    }

    #[test]
    fn the_latest_word_counts_and_that_it_is_no_member_whoever_says_it() {
        for (part, epoch, counts) in [
            (Part::Filling, 4, false),
            (Part::Whole, 4, false),
            (Part::Stranger, 4, true),
            (Part::Gone, 4, true),
            (Part::Filling, 5, true),
        ] {
            let mut standing = Standing::default();
            standing.confirm(Epoch(5), Part::Whole);
            standing.confirm(Epoch(epoch), part);
            let known = if counts { (Epoch(epoch), part) } else { (Epoch(5), Part::Whole) };
            assert_eq!(standing.confirmed, Some(known), "{part:?} in epoch {epoch}");
        }
    }

    #[test]
    fn a_fill_is_over_once_the_masters_say_in_its_epoch_that_this_is_something_else() {
        for (said, part, is_over) in [
            (4, Part::Whole, false),
            (5, Part::Filling, false),
            (5, Part::Whole, true),
            (5, Part::Stranger, true),
            (6, Part::Whole, true),
        ] {
            let mut standing = Standing::default();
            assert!(!standing.has_no_fill(Epoch(5)), "nobody has said anything");
            standing.confirm(Epoch(said), part);
            assert_eq!(standing.has_no_fill(Epoch(5)), is_over, "{part:?} in epoch {said}");
        }
    }

    /// A source must be closed to appends and not stale.
    #[test]
    fn names_are_copied_from_closed_replicas_alone() {
        let open = state(3, 2);
        let sealed = State { sealed: Some(4096), ..open.clone() };
        let failed = State { read_only: Some("a sync failed".to_owned()), ..open.clone() };
        let filling = State { filling: true, ..sealed.clone() };
        let cases = [
            ("takes appends", &open, 3, Part::Whole, false),
            ("sealed", &sealed, 3, Part::Whole, true),
            ("sealed, of an earlier epoch", &sealed, 4, Part::Whole, false),
            ("sealed, and no member", &sealed, 3, Part::Stranger, false),
            // It could not persist the new epoch.
            ("not to be written to, of an earlier epoch", &failed, 4, Part::Whole, true),
            ("not to be written to, and no member", &failed, 4, Part::Stranger, false),
            ("being filled", &filling, 3, Part::Whole, false),
        ];
        for (what, state, epoch, part, may) in cases {
            let mut standing = Standing::default();
            standing.confirm(Epoch(epoch), part);
            assert_eq!(standing.may_list(state, Some(Duration::ZERO)), may, "{what}");
            assert!(!standing.may_list(state, Some(HEARTBEAT_TIMEOUT)), "{what}, and no master has answered");
        }
    }
}
