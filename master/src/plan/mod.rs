//! Planning: pure functions of the replicated state and the heartbeat reports that decide the leader's next
//! actions and the volumes to lease.
//!
//! # Layers
//!
//! A module imports only from its own layer and those before it.
//!
//! 1. `view`, `actions`: the inputs and the results of planning.
//! 2. `facts`, `confirm`: the condition of volumes and servers.
//! 3. `placement`, `absence`: which servers take new data, and which count as lost.
//! 4. `shards`, `survey`: the stripes of coded volumes, and the volumes that need attention.
//! 5. `moves`: changes of tier.
//! 6. `recovery`: abandonment, adoption and salvage.
//! 7. `repair`, `writes`: replaces lost data, and provides volumes for new data.
//! 8. `redistribution`: balancing, drains and the replica count.
//! 9. `decide`, `status`: the leader's next actions, and reports for operators.

mod absence;
mod actions;
mod confirm;
mod decide;
mod facts;
mod moves;
mod placement;
mod recovery;
mod redistribution;
mod repair;
mod shards;
mod status;
mod survey;
mod view;
mod writes;

#[cfg(test)]
mod tests;

pub use absence::missing_servers;
pub use actions::Plan;
pub use actions::adoption::{Adoption, Plan as AdoptionPlan, SkipReason};
pub use actions::repair::{Cancelled, Irreparable, Repair, RepairStep};
pub use confirm::confirm;
pub use decide::decide;
pub use facts::compare::divergent;
pub use facts::eligibility::{Excluded, excluded};
pub use facts::faults::Fault;
pub use facts::mixed::{MemberDigests, MixedScan, absent_mixed_members, plan_member_loss, scan_mixed};
pub use facts::space::pressured;
pub use facts::tiers::is_store_copy;
pub use moves::jobs::{describe_job, jobs, planned_job, resolve_goal};
pub use moves::progress::{MoveRejection, is_rebalancing};
pub use moves::tiers::{Scope, TierPlan, plan_tiers};
pub use placement::capacity::Shortfall;
pub use placement::new_volumes::host_changes;
pub use recovery::abandon::{Unabandonable, plan_abandonment, returned_volumes};
pub use recovery::adopt::{adoptions, forced_salvages, merges, skip_ids, unknown_volumes};
pub use recovery::foreign_shards::foreign_shard_warnings;
pub use recovery::leftovers::{StaleReplicas, dead_empty_servers, stale_replicas};
pub use recovery::salvage::{SalvageStep, plan_salvages, salvage_problem};
pub use redistribution::balance::{BalancePlan, BalanceRequest, balance_blocker, plan_balance};
pub use redistribution::drain::{check_drain, continue_drain, drain_problem, holdings, plan_drain};
pub use redistribution::replica_count::{
    CountChange, SurplusPlan, differing_volumes, plan_count, plan_restored_count, plan_surplus,
};
pub use redistribution::shards::{DrainCursors, drain_shards};
pub use repair::automatic::{HealPass, Healing, StaleScan, scan_stale, superseded_members};
pub use repair::backfills::{cancel_repair, catch_up, repair};
pub use repair::shards::{ShardPass, requested_rebuilds, start_command};
pub use shards::adopt::unmapped_volumes;
pub use shards::cleanup::plan_shard_cleanup;
pub use shards::index::Restorer;
pub use status::coding::{retired_shards_warning, shard_move_job, volume_coding};
pub use status::disks::{disk_warnings, hung_disks, link_warnings, suspected_servers};
pub use status::survival::survival;
pub use status::usage::{bucket_problems, bucket_warning, server_usage, tier_status};
pub use survey::{FaultPage, HealthTracker, Survey, fault_page, survey};
pub use view::{HealingPolicy, Policy, SIZE_CLASSES, View};
pub use writes::lease::{
    Selection, Shortage, covers_all_size_classes, select, select_with_fallback, shortage, storage_full,
};
pub use writes::manual::{Unsealable, extra_volumes, seal_now};
