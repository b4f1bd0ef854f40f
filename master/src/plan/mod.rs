//! Planning: pure functions of the replicated state and the heartbeat reports that decide the leader's next
//! actions and the volumes to lease.

mod abandon;
mod actions;
mod adopt;
mod balance;
mod capacity;
mod census;
mod cleanup;
mod compare;
mod confirm;
mod decide;
mod disks;
mod drain;
mod faults;
mod garbage;
mod growth;
mod heal;
mod jobs;
mod last_resort;
mod lease;
mod leftovers;
mod manual;
mod mixed;
mod moves;
mod placement;
mod repair;
mod repair_plan;
mod replica_count;
mod replicas;
mod salvage;
mod shards;
mod slots;
mod successors;
mod survey;
mod targets;
mod tiers;
mod usage;
mod view;

#[cfg(test)]
mod tests;

pub use abandon::{Unabandonable, plan_abandonment, returned_volumes};
pub use actions::Plan;
pub use adopt::{
    Adoption, Plan as AdoptionPlan, SkipReason, adoptions, forced_salvages, merges, skip_ids, unknown_volumes,
};
pub use balance::{BalancePlan, BalanceRequest, balance_blocker, plan_balance};
pub use capacity::Shortfall;
pub use compare::divergent;
pub use confirm::confirm;
pub use decide::decide;
pub use disks::disk_warnings;
pub use drain::{DrainCursors, check_drain, continue_drain, drain_problem, holdings, plan_drain};
pub use faults::{Fault, FaultPage, fault_page};
pub use growth::{Excluded, excluded};
pub use heal::{HealPass, Healing, StaleScan, scan_stale, superseded_members};
pub use jobs::{MoveRejection, describe_job, jobs, planned_job, resolve_goal};
pub use lease::{
    Selection, Shortage, covers_all_size_classes, select, select_with_fallback, shortage, storage_full,
};
pub use leftovers::{StaleReplicas, dead_empty_servers, stale_replicas};
pub use manual::{Unsealable, extra_volumes, seal_now};
pub use mixed::{MemberDigests, MixedScan, absent_mixed_members, plan_member_loss, scan_mixed};
pub use moves::is_rebalancing;
pub use placement::host_changes;
pub use repair::{cancel_repair, catch_up, repair};
pub use repair_plan::{Cancelled, Irreparable, Repair, RepairStep};
pub use replica_count::{CountChange, SurplusPlan, plan_count, plan_surplus};
pub use salvage::{SalvageStep, plan_salvages, salvage_problem};
pub use shards::adopt::unmapped_volumes;
pub use shards::cleanup::plan_shard_cleanup;
pub use shards::foreign::foreign_shard_warnings;
pub use shards::index::Restorer;
pub use shards::rebuild::{ShardPass, requested_rebuilds, start_command};
pub use shards::relocate::drain_shards;
pub use shards::status::{retired_shards_warning, shard_move_job, volume_coding};
pub use survey::{HealthTracker, Survey, survey};
pub use tiers::{Scope, TierPlan, plan_tiers, pressured};
pub use usage::{bucket_problems, bucket_warning, server_usage, tier_status};
pub use view::{HealingPolicy, Policy, SIZE_CLASSES, View};
