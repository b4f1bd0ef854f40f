//! The cluster's status, members and maintenance, the off-site copy and backups.
//!
//! - Adding or removing a master or filer must leave a reachable quorum. A member must have caught up with the Raft
//!   log before it gets a vote.
//! - Moving a leader needs other voters that can elect one, and does nothing unless the named member leads.
//! - Compacting the filers returns 412 on PostgreSQL. Forgetting a server returns 412 while it sends heartbeats or
//!   holds a replica. Drains, balancing and replica counts return 412 if the servers cannot hold the result.
//! - The savings leave out copies that await garbage collection, and stored metadata backups.

use hay_common::error::ErrorCode::*;
use hay_common::limits::{MAINTENANCE_WINDOW_MAX, REPLICAS_MAX};
use hay_common::maintenance::{Balance, Drain, MaintenanceStatus, MaintenanceWindow, ReplicaChange};

use crate::limits::{BACKUP_RETENTION_MAX, BACKUP_RETENTION_S_DEFAULT};
use crate::*;

pub const MASTER: Parameter = Parameter::text("master", "The master's ID or address.").required();
pub const FILER: Parameter = Parameter::text("filer", "The filer's ID or address.").required();
pub const SERVER: Parameter = Parameter::text("server", "The volume server's ID or address.").required();
pub const CANCEL: Parameter = Parameter::flag("cancel", "Stops the work instead of starting it.");
pub const LACKING: Parameter = Parameter::flag(
    "lacking",
    "Lists only sealed volumes that are under-replicated or have divergent replicas.",
);
pub const GIVE_UP: Parameter = Parameter::flag("give_up", "Cancels the repair in progress instead.");
pub const LOST_SERVER: Parameter = Parameter::text(
    "without",
    "ID or address of a permanently lost volume server. Its replica is abandoned, even if it \
     may have held unique data.",
);
pub const WINDOW_SECONDS: Parameter =
    Parameter::seconds("seconds", 1, MAINTENANCE_WINDOW_MAX, "Time until the window ends.").required();
pub const REPLICAS: Parameter =
    Parameter::number("replicas", 1, REPLICAS_MAX, "The new replica count.").required();
pub const VOLUMES: Parameter = Parameter::text(
    "volumes",
    "Up to 1,000 volume IDs separated by commas, or `all` for all existing and future volumes.",
)
.required();
pub const KEEP: Parameter =
    Parameter::seconds("keep", 1, BACKUP_RETENTION_MAX, "Retention in seconds. Default: one week.")
        .with_default(BACKUP_RETENTION_S_DEFAULT);
pub const BACKUP_ID: Parameter =
    Parameter::text("id", "A client-chosen UUID. Repeating it renews that backup's retention.");
pub const BACKUP_OFFSET: Parameter = Parameter::number("from", 0, usize::MAX, "Byte offset to read from.");
pub const BACKUP_PART: Parameter =
    Parameter::number("part", 1, u32::MAX as usize, "Number of the 1 MiB part, from 1.");

pub static GET_CLUSTER_STATUS: Endpoint<(), ClusterStatus> =
    Endpoint::get("/api/nfs/cluster/status", "getClusterStatus", AccessLevel::Administrator).summary(
        "Returns an overview of the cluster. An unreachable role appears in `not_ready`, and its fields \
             are null.",
    );

pub static GET_SAVINGS: Endpoint<(), Savings> =
    Endpoint::get("/api/nfs/cluster/savings", "getSavings", AccessLevel::Administrator)
        .summary("Returns the space that deduplication and compression save, before replication.")
        .errors(&[PreconditionFailed, TooLarge]);

pub static GET_ENDPOINTS: Endpoint<(), Endpoints> =
    Endpoint::get("/api/nfs/endpoints", "getEndpoints", AccessLevel::Manager)
        .summary("Returns this gateway's S3 endpoint and OpenID Connect issuers.");

pub static LIST_VOLUMES: Endpoint<(), VolumePage> =
    Endpoint::get("/api/nfs/volumes", "listVolumes", AccessLevel::Administrator)
        .summary("Lists volumes, sorted by ID.")
        .query(&[AFTER, LIMIT, LACKING]);

pub static GET_VOLUME: Endpoint<(), Volume> =
    Endpoint::get("/api/nfs/volumes/{volume}", "getVolume", AccessLevel::Administrator)
        .summary("Returns a volume.")
        .errors(&[NotFound]);

pub static REPAIR_VOLUME: Endpoint<(), RepairPlan> =
    Endpoint::post("/api/nfs/volumes/{volume}/repair", "repairVolume", AccessLevel::Administrator)
        .summary("Starts restoring a sealed volume's replica count in the background.")
        .query(&[DRY_RUN, GIVE_UP, LOST_SERVER])
        .errors(&[NotFound, PreconditionFailed]);

pub static ADD_MASTER: Endpoint<(), MembershipChange> =
    Endpoint::post("/api/nfs/masters/add", "addMaster", AccessLevel::Administrator)
        .summary("Promotes a non-voting master to a voter.")
        .query(&[MASTER, DRY_RUN])
        .errors(&[NotFound, PreconditionFailed]);

pub static REMOVE_MASTER: Endpoint<(), MembershipChange> =
    Endpoint::post("/api/nfs/masters/remove", "removeMaster", AccessLevel::Administrator)
        .summary("Permanently removes a master from its Raft group.")
        .query(&[MASTER, DRY_RUN])
        .errors(&[NotFound, PreconditionFailed]);

pub static MOVE_MASTER_LEADER: Endpoint<(), MembershipChange> =
    Endpoint::post("/api/nfs/masters/move-leader", "moveMasterLeader", AccessLevel::Administrator)
        .summary("Has another master elected if this one is the leader, and returns the leader.")
        .query(&[MASTER, DRY_RUN])
        .errors(&[NotFound, PreconditionFailed]);

pub static ADD_FILER: Endpoint<(), MembershipChange> =
    Endpoint::post("/api/nfs/filers/add", "addFiler", AccessLevel::Administrator)
        .summary("Promotes a non-voting filer to a voter.")
        .query(&[FILER, DRY_RUN])
        .errors(&[NotFound, PreconditionFailed]);

pub static REMOVE_FILER: Endpoint<(), MembershipChange> =
    Endpoint::post("/api/nfs/filers/remove", "removeFiler", AccessLevel::Administrator)
        .summary("Permanently removes a filer from its Raft group.")
        .query(&[FILER, DRY_RUN])
        .errors(&[NotFound, PreconditionFailed]);

pub static MOVE_FILER_LEADER: Endpoint<(), MembershipChange> =
    Endpoint::post("/api/nfs/filers/move-leader", "moveFilerLeader", AccessLevel::Administrator)
        .summary("Has another filer elected if this one is the leader, and returns the leader.")
        .query(&[FILER, DRY_RUN])
        .errors(&[NotFound, PreconditionFailed]);

pub static FORGET_SERVER: Endpoint<(), ForgottenServer> =
    Endpoint::post("/api/nfs/servers/forget", "forgetServer", AccessLevel::Administrator)
        .summary("Unregisters a permanently lost volume server.")
        .query(&[SERVER, DRY_RUN])
        .errors(&[NotFound, PreconditionFailed]);

pub static GET_MAINTENANCE_STATUS: Endpoint<(), MaintenanceStatus> =
    Endpoint::get("/api/nfs/cluster/maintenance", "getMaintenanceStatus", AccessLevel::Administrator)
        .summary("Returns the progress of repair, drains and balancing, and the maintenance window.")
        .errors(&[PreconditionFailed]);

pub static OPEN_MAINTENANCE_WINDOW: Endpoint<(), MaintenanceWindow> =
    Endpoint::post("/api/nfs/cluster/maintenance", "openMaintenanceWindow", AccessLevel::Administrator)
        .summary("Holds back the replacement of absent volume servers, and automatic balancing, for a time.")
        .query(&[WINDOW_SECONDS, DRY_RUN])
        .errors(&[PreconditionFailed]);

pub static END_MAINTENANCE_WINDOW: Endpoint<(), MaintenanceWindow> =
    Endpoint::delete("/api/nfs/cluster/maintenance", "endMaintenanceWindow", AccessLevel::Administrator)
        .summary("Ends the maintenance window.")
        .query(&[DRY_RUN])
        .errors(&[PreconditionFailed]);

pub static DRAIN_SERVER: Endpoint<(), Drain> =
    Endpoint::post("/api/nfs/servers/drain", "drainServer", AccessLevel::Administrator)
        .summary("Starts moving all replicas off a volume server, without lowering redundancy.")
        .query(&[SERVER, CANCEL, DRY_RUN])
        .errors(&[NotFound, PreconditionFailed]);

pub static BALANCE_VOLUMES: Endpoint<(), Balance> =
    Endpoint::post("/api/nfs/volumes/balance", "balanceVolumes", AccessLevel::Administrator)
        .summary(
            "Starts evening out the servers of each tier, and spreading replicas over zones, racks and \
             hosts.",
        )
        .query(&[CANCEL, DRY_RUN])
        .errors(&[PreconditionFailed]);

pub static SET_REPLICAS: Endpoint<(), ReplicaChange> =
    Endpoint::post("/api/nfs/volumes/replicas", "setReplicas", AccessLevel::Administrator)
        .summary("Changes the replica count of volumes. Replicas are added or deleted in the background.")
        .query(&[REPLICAS, VOLUMES, DRY_RUN])
        .errors(&[NotFound, PreconditionFailed]);

pub static LIST_BACKGROUND_JOBS: Endpoint<(), BackgroundJobs> =
    Endpoint::get("/api/nfs/jobs/background", "listBackgroundJobs", AccessLevel::Administrator)
        .summary("Lists the background jobs of one master, one filer, every volume server and this gateway.");

pub static REQUEST_OFFSITE_POINT: Endpoint<(), OffsiteRequested> =
    Endpoint::post("/api/nfs/offsite/point", "requestOffsitePoint", AccessLevel::Administrator)
        .summary("Starts to publish a recovery point. The cluster's status shows when it is complete.")
        .errors(&[PreconditionFailed]);

pub static AUDIT_OFFSITE: Endpoint<(), OffsiteRequested> =
    Endpoint::post("/api/nfs/offsite/audit", "auditOffsite", AccessLevel::Administrator)
        .summary("Starts to read the entire off-site copy, and to ship again what is damaged.")
        .errors(&[PreconditionFailed]);

pub static END_OFFSITE: Endpoint<(), OffsiteRequested> =
    Endpoint::post("/api/nfs/offsite/end", "endOffsite", AccessLevel::Administrator)
        .summary("Ends an off-site copy whose setting was removed. The bucket is not changed.")
        .errors(&[PreconditionFailed]);

pub static HEAL_FROM_OFFSITE: Endpoint<(), OffsiteHealing> =
    Endpoint::post("/api/nfs/offsite/heal", "healFromOffsite", AccessLevel::Administrator)
        .summary("Starts to heal lost contents from the off-site copy, unless that is in progress.")
        .errors(&[PreconditionFailed]);

pub static GET_OFFSITE_HEALING: Endpoint<(), OffsiteHealing> =
    Endpoint::get("/api/nfs/offsite/heal", "getOffsiteHealing", AccessLevel::Administrator)
        .summary("Returns the progress of the latest healing.")
        .errors(&[NotFound, PreconditionFailed]);

pub static LIST_BACKUPS: Endpoint<(), BackupList> =
    Endpoint::get("/api/nfs/backups", "listBackups", AccessLevel::Administrator)
        .summary("Lists the retained metadata backups.");

pub static BEGIN_BACKUP: Endpoint<(), BackupList> =
    Endpoint::post("/api/nfs/backups", "beginBackup", AccessLevel::Administrator)
        .summary(
            "Starts a metadata backup and retains the data it references. Returns the same list as \
             `listBackups`.",
        )
        .query(&[KEEP, BACKUP_ID])
        .errors(&[PreconditionFailed]);

pub static RELEASE_BACKUP: Endpoint<(), ()> =
    Endpoint::delete("/api/nfs/backups/{id}", "releaseBackup", AccessLevel::Administrator)
        .summary("Releases the data retained for a backup.");

pub static READ_BACKUP: Endpoint<(), Binary> =
    Endpoint::get("/api/nfs/backups/{id}/rows", "readBackup", AccessLevel::Administrator)
        .summary("Returns the next bytes of a backup, or an empty body past its end.")
        .binary_reply("application/octet-stream")
        .query(&[BACKUP_OFFSET])
        .errors(&[NotFound]);

pub static STORE_BACKUP: Endpoint<(), StoredBackupPart> =
    Endpoint::post("/api/nfs/backups/{id}/volumes", "storeBackup", AccessLevel::Administrator)
        .summary("Stores a part of a backup in a volume. A final call without `part` stores a descriptor.")
        .query(&[BACKUP_PART])
        .errors(&[NotFound, KeyUnavailable]);
