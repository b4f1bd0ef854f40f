//! Volumes, their tiers, their consistency and their losses.
//!
//! - Creating volumes returns 412 if the servers lack capacity.
//! - Sealing returns 412 during creation, and 503 if none of the volume's servers is reachable.
//! - Compacting returns 412 for a writable volume without garbage, and a move for a volume that is at its
//!   destination.
//! - A repair returns 412 for a writable volume or if the server in `without` is alive or unknown, and 503 if no
//!   source replica or free space remains.

use hay_common::error::ErrorCode::*;
use hay_common::limits::VOLUMES_PER_CREATE_MAX;
use hay_common::tiers::{Job, JobList};

use crate::limits::PROMOTION_TIME_MAX;
use crate::*;

pub const FROM: Parameter = Parameter::text("from", "The previous page's `next`.");
pub const VOLUME: Parameter =
    Parameter::text("volume", "Considers only the losses in the volume with this ID.");
pub const DOUBTFUL: Parameter =
    Parameter::flag("doubtful", "Also lists the files with data in a volume that awaits an audit.");
pub const SIZE_CLASS: Parameter =
    Parameter::text("class", "The size class: `small` (contents up to 256 KiB) or `large`.").required();
pub const COUNT: Parameter =
    Parameter::number("count", 1, VOLUMES_PER_CREATE_MAX, "Number of volumes. Default: 1.").with_default(1);
pub const MERGE: Parameter = Parameter::flag(
    "merge",
    "Instead merges each volume whose ID was reused into the registered volume with that ID.",
);
pub const DELETE_DAMAGED: Parameter = Parameter::flag(
    "delete_damaged",
    "Instead copies what is readable from damaged stale files and unused shards, and deletes them.",
);
pub const DESTINATION: Parameter = Parameter::text(
    "to",
    "`hot`, `warm`, `coded` or `cold`, or the ID or address of the volume server that receives one replica.",
)
.required();
pub const PROMOTION_SECONDS: Parameter =
    Parameter::seconds("seconds", 1, PROMOTION_TIME_MAX, "How long the copies stay at least.").required();
const DIRECTORY_IN_ANY_TREE: Parameter = PATH
    .describe("The directory's path. The prefix `tenant:NAME/` selects another tenant's tree.")
    .required();
pub const OLDER: Parameter =
    Parameter::flag("older", "Also deletes orphans that are older than the metadata.");

pub static CREATE_VOLUMES: Endpoint<(), CreatedVolumes> =
    Endpoint::post("/api/nfs/volumes", "createVolumes", AccessLevel::Administrator)
        .summary("Creates volumes.")
        .query(&[SIZE_CLASS, COUNT])
        .errors(&[PreconditionFailed]);

pub static ADOPT_VOLUMES: Endpoint<(), AdoptionResult> =
    Endpoint::post("/api/nfs/volumes/adopt", "adoptVolumes", AccessLevel::Administrator)
        .summary("Registers volumes that exist on volume servers but are unknown to the masters.")
        .query(&[DRY_RUN, MERGE, DELETE_DAMAGED]);

pub static SEAL_VOLUME: Endpoint<(), Volume> =
    Endpoint::post("/api/nfs/volumes/{volume}/seal", "sealVolume", AccessLevel::Administrator)
        .summary("Permanently seals a volume.")
        .query(&[DRY_RUN])
        .errors(&[NotFound, PreconditionFailed]);

pub static GET_VERIFICATION: Endpoint<(), VolumeMaintenance> =
    Endpoint::get("/api/nfs/volumes/{volume}/verify", "getVerification", AccessLevel::Administrator)
        .summary("Returns the progress of a volume's scrub on each of its servers.")
        .errors(&[NotFound]);

pub static VERIFY_VOLUME: Endpoint<(), VolumeMaintenance> =
    Endpoint::post("/api/nfs/volumes/{volume}/verify", "verifyVolume", AccessLevel::Administrator)
        .summary("Starts scrubbing every replica of a volume in the background.")
        .errors(&[NotFound, PreconditionFailed]);

pub static GET_COMPACTION: Endpoint<(), VolumeMaintenance> =
    Endpoint::get("/api/nfs/volumes/{volume}/compact", "getCompaction", AccessLevel::Administrator)
        .summary("Returns the progress of a volume's compaction on each of its servers.")
        .errors(&[NotFound]);

pub static COMPACT_VOLUME: Endpoint<(), VolumeMaintenance> =
    Endpoint::post("/api/nfs/volumes/{volume}/compact", "compactVolume", AccessLevel::Administrator)
        .summary(
            "Starts compacting every replica of a volume in the background, which reclaims the space of \
             deleted needles. A writable volume with garbage is sealed first. A volume with garbage in the \
             bucket or in shards is moved instead; the reply then has no servers, and `listJobs` shows the \
             progress.",
        )
        .errors(&[NotFound, PreconditionFailed]);

pub static GET_TIER_STATUS: Endpoint<(), TierReport> =
    Endpoint::get("/api/nfs/tiers", "getTierStatus", AccessLevel::Administrator)
        .summary("Returns the capacity, use and share of reads of each tier, any problems, and the weights.");

pub static GET_FILE_TIER: Endpoint<(), FileTier> =
    Endpoint::get("/api/nfs/tiers/file", "getFileTier", AccessLevel::Administrator)
        .summary("Returns the tiers that a read of a file would touch now. Does not count as a read.")
        .query(&[PATH
            .describe("The file's path. The prefix `tenant:NAME/` selects another tenant's tree.")
            .required()])
        .errors(&[NotFound, IsDirectory, NotDirectory, ShareWithdrawn, LinkRevoked, LinkDangling, Corrupt]);

pub static GET_TENANT_WEIGHT: Endpoint<(), TenantWeight> =
    Endpoint::get("/api/nfs/tiers/weights/{tenant}", "getTenantWeight", AccessLevel::Administrator)
        .summary("Returns a tenant's weight in tiering decisions.")
        .errors(&[NotFound]);

pub static SET_TENANT_WEIGHT: Endpoint<SetTenantWeightRequest, TenantWeight> =
    Endpoint::put("/api/nfs/tiers/weights/{tenant}", "setTenantWeight", AccessLevel::Administrator)
        .summary("Stores or removes a tenant's weight, which overrides the gateways' settings.")
        .errors(&[NotFound]);

pub static GET_DIRECTORY_TIERS: Endpoint<(), DirectoryTiers> =
    Endpoint::get("/api/nfs/tiers/directory", "getDirectoryTiers", AccessLevel::Administrator)
        .summary("Returns the tiers of one page of the files below a directory. Does not count as a read.")
        .query(&[DIRECTORY_IN_ANY_TREE, AFTER])
        .errors(&[NotFound, NotDirectory, LinkRevoked, LinkDangling, Corrupt]);

pub static PROMOTE_DIRECTORY: Endpoint<(), DirectoryPromotion> =
    Endpoint::post("/api/nfs/tiers/promote", "promoteDirectory", AccessLevel::Administrator)
        .summary(
            "Copies one page of the files below a directory into the hot tier's cache, and keeps them there. \
             Repeating a request is safe.",
        )
        .query(&[DIRECTORY_IN_ANY_TREE, PROMOTION_SECONDS, AFTER])
        .errors(&[NotFound, NotDirectory, LinkRevoked, LinkDangling]);

pub static GET_TIER_PLAN: Endpoint<(), JobList> =
    Endpoint::get("/api/nfs/tiers/plan", "getTierPlan", AccessLevel::Administrator)
        .summary("Lists the moves that the masters would start now, with their reasons.");

pub static MOVE_VOLUME: Endpoint<(), Job> =
    Endpoint::post("/api/nfs/volumes/{volume}/move", "moveVolume", AccessLevel::Administrator)
        .summary("Seals a volume and starts moving it to another tier, or one replica to another server.")
        .query(&[DESTINATION, DRY_RUN])
        .errors(&[NotFound, PreconditionFailed]);

pub static LIST_JOBS: Endpoint<(), JobList> =
    Endpoint::get("/api/nfs/jobs", "listJobs", AccessLevel::Administrator)
        .summary("Lists the moves in progress. A move is listed until its old replicas are deleted.");

pub static PAUSE_JOB: Endpoint<(), Job> =
    Endpoint::post("/api/nfs/jobs/{job}/pause", "pauseJob", AccessLevel::Administrator)
        .summary("Pauses a move and discards its partial copy.")
        .query(&[DRY_RUN])
        .errors(&[NotFound, PreconditionFailed]);

pub static RESUME_JOB: Endpoint<(), Job> =
    Endpoint::post("/api/nfs/jobs/{job}/resume", "resumeJob", AccessLevel::Administrator)
        .summary("Resumes a paused move.")
        .query(&[DRY_RUN])
        .errors(&[NotFound, PreconditionFailed]);

pub static CANCEL_JOB: Endpoint<(), Job> =
    Endpoint::post("/api/nfs/jobs/{job}/cancel", "cancelJob", AccessLevel::Administrator)
        .summary("Cancels a move and discards its partial copy.")
        .query(&[DRY_RUN])
        .errors(&[NotFound, PreconditionFailed]);

pub static COMPARE_VOLUME: Endpoint<(), VolumeCheck> =
    Endpoint::get("/api/nfs/volumes/{volume}/records", "compareVolume", AccessLevel::Administrator)
        .summary("Checks a page of a sealed volume's needles against the filer's metadata.")
        .query(&[FROM])
        .errors(&[NotFound, PreconditionFailed]);

pub static REMOVE_STRAYS: Endpoint<(), VolumeCheck> =
    Endpoint::post("/api/nfs/volumes/{volume}/records", "removeStrays", AccessLevel::Administrator)
        .summary("Checks a page of a sealed volume's needles, and deletes orphans older than two days.")
        .query(&[FROM, OLDER])
        .errors(&[NotFound, PreconditionFailed]);

pub static TRY_CONTENTS: Endpoint<(), ContentsCheck> =
    Endpoint::get("/api/nfs/contents", "tryContents", AccessLevel::Administrator)
        .summary("Checks that a page of referenced contents is readable.")
        .query(&[AFTER.describe("The previous page's `next`: a content hash.")]);

pub static SCRUB_MASTERS: Endpoint<(), MetadataScrub> =
    Endpoint::post("/api/nfs/masters/scrub", "scrubMasters", AccessLevel::Administrator)
        .summary("Starts verifying the metadata of every master.")
        .errors(&[PreconditionFailed]);

pub static GET_MASTERS_SCRUB: Endpoint<(), MetadataScrub> =
    Endpoint::get("/api/nfs/masters/scrub", "getMastersScrub", AccessLevel::Administrator)
        .summary("Returns the progress or result of the masters' metadata scrub.")
        .errors(&[PreconditionFailed]);

pub static SCRUB_FILERS: Endpoint<(), MetadataScrub> =
    Endpoint::post("/api/nfs/filers/scrub", "scrubFilers", AccessLevel::Administrator)
        .summary("Starts verifying the metadata of every filer.")
        .errors(&[PreconditionFailed]);

pub static GET_FILERS_SCRUB: Endpoint<(), MetadataScrub> =
    Endpoint::get("/api/nfs/filers/scrub", "getFilersScrub", AccessLevel::Administrator)
        .summary("Returns the progress or result of the filers' metadata scrub.")
        .errors(&[PreconditionFailed]);

pub static COMPACT_FILERS: Endpoint<(), MetadataScrub> =
    Endpoint::post("/api/nfs/filers/compact", "compactFilers", AccessLevel::Administrator)
        .summary("Starts removing deleted data from the files of every filer, followed by a metadata scrub.")
        .errors(&[PreconditionFailed]);

pub static GET_LOSSES: Endpoint<(), Losses> =
    Endpoint::get("/api/nfs/losses", "getLosses", AccessLevel::Administrator)
        .summary("Returns the volumes with data that cannot be read.")
        .query(&[VOLUME])
        .errors(&[PreconditionFailed]);

pub static LIST_ALL_LOST_FILES: Endpoint<(), LostFilePage> =
    Endpoint::get("/api/nfs/losses/files", "listAllLostFiles", AccessLevel::Administrator)
        .summary("Lists the files and versions of all tenants that cannot be read.")
        .query(&[VOLUME, DOUBTFUL, AFTER])
        .errors(&[PreconditionFailed]);

pub static LIST_LOST_FILES: Endpoint<(), LostFilePage> =
    Endpoint::get("/api/nfs/lost/{*path}", "listLostFiles", AccessLevel::Viewer)
        .summary(
            "Lists the files and versions at a path that cannot be read. A path that ends in a slash \
             selects everything below a directory.",
        )
        .query(&[VOLUME, DOUBTFUL, AFTER])
        .errors(&[PreconditionFailed]);

pub static ABANDON_VOLUME: Endpoint<(), AbandonedVolume> =
    Endpoint::post("/api/nfs/volumes/{volume}/abandon", "abandonVolume", AccessLevel::Administrator)
        .summary("Gives up the data in a volume that cannot be read. Readable data stays.")
        .query(&[DRY_RUN])
        .errors(&[PreconditionFailed]);
