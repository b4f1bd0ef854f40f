//! The leader's background task. It replans whenever the state or the servers' reports change, and executes
//! the plan.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use hay_common::ids::VolumeId;
use hay_common::limits::{HEARTBEAT_EVERY, HEARTBEAT_GONE};

use crate::core::MasterCore;
use crate::limits::SURVEY_EVERY;
use crate::mixed::Tended;
use crate::moves::Schedule;
use crate::plan::{decide, even_out};
use crate::state::{Command, Outcome};

/// Delay after a rejected or failed change, so that a persistent fault does not cause a busy loop.
const PAUSE: Duration = Duration::from_millis(100);

/// Runs until the master shuts down. This single task does all automatic planning, so its plans never
/// conflict.
pub(crate) async fn run(core: Arc<MasterCore>) {
    let mut closing = core.closing.subscribe();
    let mut news = core.news.subscribe();
    let mut leading = core.group.leading();
    // A term that is already current started with the master itself. Only the configuration remains to be
    // recorded.
    let mut led = *leading.borrow_and_update();
    let mut configured = false;
    let mut measured = core.clock.monotonic();
    let mut turns = Turns::new();
    let mut tended = Tended::default();
    let mut schedule = Schedule::default();
    loop {
        let term = *leading.borrow_and_update();
        if term != led {
            led = term;
            configured = false;
            turns.clear();
            tended = Tended::default();
            schedule = Schedule::default();
            if term.is_none() {
                // The next leader reports these metrics. Stale values here would never be updated.
                MasterCore::forget_figures();
                core.publish_tier_gauges();
            }
        }
        // Resets the soft state if this is the first call in a new term.
        core.leads();
        if term.is_some() && !configured {
            match core.configure().await {
                Ok(()) => configured = true,
                Err(error) => {
                    tracing::warn!(%error, "the configuration could not be recorded; it is tried again")
                }
            }
        }
        news.mark_unchanged();
        if term.is_some() {
            act(&core).await;
            if core.start_due_moves(&mut schedule).await {
                act(&core).await;
            }
        }
        let before = core.clock.monotonic();
        if term.is_some() && before.saturating_sub(measured) >= SURVEY_EVERY {
            match core.measure() {
                Some(uneven) => {
                    measured = before;
                    core.publish_tier_gauges();
                    complete(&core, uneven, &mut turns).await;
                    core.tend_mixed(&mut tended).await;
                }
                // The survey is unfinished. Wake the loop to run the planner first and then continue.
                None => core.tell(),
            }
        }
        tokio::select! {
            _ = closing.wait_for(|closing| *closing) => return,
            _ = news.changed() => {}
            changed = leading.changed() => if changed.is_err() { return },
            // Plans also depend on time: a command can go unanswered, or a server can fall silent.
            () = tokio::time::sleep(HEARTBEAT_EVERY) => {}
        }
        let now = core.clock.monotonic();
        if now.saturating_sub(before) > HEARTBEAT_GONE {
            core.live.lock().was_held_up(now);
        }
    }
}

/// Number of automatic catch-up repairs started for each volume in the current term.
type Turns = BTreeMap<VolumeId, usize>;

/// Starts catch-up repairs for volumes whose replicas have differed for a long time, or where one has lost
/// data. The usual cause is an append that failed on one replica. It was never acknowledged, so it needs no
/// operator. Each replica gets one attempt, and differences that remain are shown in the status.
async fn complete(core: &MasterCore, uneven: Vec<VolumeId>, turns: &mut Turns) {
    for id in uneven {
        let copies = core.shared.state.read().volumes.get(&id).map_or(0, |volume| volume.members.len());
        let had = turns.get(&id).copied().unwrap_or(0);
        if had >= copies {
            continue;
        }
        match core.repair(id, even_out, false).await {
            Ok(plan) => {
                for step in &plan.steps {
                    tracing::info!(volume = %id, target = %step.target, "copies hold different needles; one gets what it lacks");
                    turns.insert(id, had + 1);
                }
            }
            Err(error) => {
                tracing::warn!(volume = %id, %error, "copies that hold different needles could not be evened out");
                return;
            }
        }
    }
}

/// Plans and executes until there is nothing left to propose.
async fn act(core: &MasterCore) {
    // Recheck on each iteration, because a proposal can outlast the term, and reports from an earlier term
    // are invalid.
    while core.leads() {
        let (plan, version) = {
            let (state, live) = (core.shared.state.read(), core.live.lock());
            (decide(&core.view(&state, &live)), state.version)
        };
        {
            let now = core.clock.monotonic();
            let mut live = core.live.lock();
            plan.down.into_iter().for_each(|(node, down)| live.send(node, down, now));
            live.tell(version);
            for (volume, reason) in plan.aborted {
                metrics::counter!("hay_master_moves_failed_total").increment(1);
                tracing::warn!(%volume, reason, "move aborted");
                live.moves.failed(volume, reason, now);
            }
        }
        if plan.commands.is_empty() {
            return;
        }
        // Propose the commands concurrently, so that they share a log entry.
        let mut failed = false;
        for (command, outcome) in
            plan.commands.iter().zip(join_all(plan.commands.iter().map(|c| core.change(c))).await)
        {
            match outcome {
                Ok(outcome) => {
                    if let (Command::Create(volumes), Outcome::Created(ids)) = (command, &outcome) {
                        let now = core.clock.monotonic();
                        let mut live = core.live.lock();
                        ids.iter().zip(volumes).for_each(|(id, volume)| live.made(*id, volume, now));
                    }
                    if let Command::Filled { volume, target, .. }
                    | Command::FilledInPart { volume, target, .. } = command
                    {
                        core.live.lock().completed(*target, *volume);
                    }
                    match command {
                        Command::Move { volume, step } => core.note_move_step(*volume, step),
                        _ => tracing::info!(?command, ?outcome, "changed the volume map"),
                    }
                }
                Err(error) => {
                    failed = true;
                    tracing::warn!(?command, %error, "a change of the volume map failed");
                }
            }
        }
        core.tell();
        if failed {
            tokio::time::sleep(PAUSE).await;
            return;
        }
    }
}
