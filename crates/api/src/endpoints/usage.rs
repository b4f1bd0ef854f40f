//! Usage, charges, activity and the audit log.

use hay_common::error::ErrorCode::*;

use crate::limits::{ACTIVITY_ROWS_DEFAULT, ACTIVITY_ROWS_MAX};
use crate::*;

const ACTIVITY_LIMIT: Parameter =
    Parameter::number(LIMIT.name, 1, ACTIVITY_ROWS_MAX, "The length of each list. Default: 20.")
        .with_default(ACTIVITY_ROWS_DEFAULT);
const DIRECTORY: Parameter = PATH.describe("The directory, or `/` for the whole tree.").required();
pub const FIRST_DAY: Parameter = Parameter::text(
    "from",
    "The first day in UTC, such as 2026-12-01. Default: the first day of the month of `to`.",
);
pub const LAST_DAY: Parameter = Parameter::text("to", "The last day in UTC. Default: today.");
pub const FORMAT: Parameter = Parameter::text("format", "`json` (default) or `csv`.");
pub const TO_OTHERS: Parameter =
    Parameter::flag("to_others", "Lists contents given to other tenants instead.");
pub const HASH: Parameter = Parameter::text("hash", "Checks only the content with this SHA-256.");
pub const ACTOR: Parameter = Parameter::text("principal", "Selects records by the actor's ID.");
pub const UNTIL_MS: Parameter = Parameter::text("until_ms", "End of the time range, in Unix milliseconds.")
    .of_type(ParameterType::UnixMs);
pub const ORDER: Parameter = Parameter::text(
    "order",
    "`chain` (the default) lists one hash chain after another. `oldest` and `newest` merge the \
     chains by time, with the oldest or the newest record first.",
);
pub const PROOF: Parameter = Parameter::flag("proof", "Includes the fields needed to verify each record.");

pub static GET_USAGE_REPORT: Endpoint<(), UsageReport> =
    Endpoint::get("/api/nfs/usage/report", "getUsageReport", AccessLevel::Tenant)
        .summary("Returns a tenant's daily and total usage, as JSON or CSV.")
        .other_responses(&[(200, BodyType::Bytes("text/csv"))])
        .query(&[TENANT, FIRST_DAY, LAST_DAY, FORMAT])
        .errors(&[NotFound]);

pub static EXPORT_USAGE: Endpoint<(), UsageExport> = Endpoint::get(
    "/api/nfs/usage/export",
    "exportUsage",
    AccessLevel::Provisioner,
)
.summary(
    "Returns the usage of all tenants and shared namespaces, including deleted ones. JSON comes in pages, \
             and CSV in one response.",
)
.other_responses(&[(200, BodyType::Bytes("text/csv"))])
.query(&[FIRST_DAY, LAST_DAY, FORMAT, AFTER]);

pub static GET_CHARGING: Endpoint<(), ChargingStatus> =
    Endpoint::get("/api/nfs/usage/charging", "getCharging", AccessLevel::Administrator)
        .summary("Returns the charging policy.");

pub static SET_CHARGING: Endpoint<SetChargingRequest, ChargingStatus> =
    Endpoint::put("/api/nfs/usage/charging", "setCharging", AccessLevel::Administrator)
        .summary("Sets the charging policy. Setting the same policy again recalculates the charges.");

pub static LIST_CONTENTS_OF_FILE: Endpoint<(), ContentHashPage> =
    Endpoint::get("/api/nfs/usage/contents", "listContentsOfFile", AccessLevel::Administrator)
        .summary("Lists a file's content hashes in order, one per chunk.")
        .query(&[PATH.describe("Path of the file.").required(), AFTER])
        .errors(&[NotFound, IsDirectory]);

pub static GET_CONTENT: Endpoint<(), Content> =
    Endpoint::get("/api/nfs/contents/{hash}", "getContent", AccessLevel::Administrator)
        .summary("Returns a content's copies, and each tenant's references and charges for it.")
        .errors(&[NotFound, TooLarge]);

pub static LIST_SHARED_CONTENTS: Endpoint<(), SharedContentPage> =
    Endpoint::get("/api/nfs/shares/contents", "listSharedContents", AccessLevel::TenantWriter)
        .summary("Lists the contents that a tenant has received or given through shares.")
        .query(&[TENANT, TO_OTHERS, HASH, AFTER, LIMIT])
        .errors(&[NotFound]);

pub static GET_ACTIVITY: Endpoint<(), Activity> =
    Endpoint::get("/api/nfs/activity", "getActivity", AccessLevel::Tenant)
        .summary("Returns the busiest tenants and callers. Only administrators see other tenants.")
        .query(&[ACTIVITY_LIMIT]);

pub static LIST_AUDIT: Endpoint<(), AuditPage> =
    Endpoint::get("/api/nfs/audit", "listAudit", AccessLevel::Tenant)
        .summary(
            "Lists audit records. Administrators see all records; other callers see those of their own \
             tenant.",
        )
        .query(&[
            TENANT.describe(
                "A tenant's name or ID (even a deleted tenant's), or `cluster` for cluster records. \
                 `/tenant:NAME` always means a tenant.",
            ),
            ACTOR,
            SINCE_MS,
            UNTIL_MS,
            PATH.describe("Selects records by a prefix of the object's path or name."),
            ORDER,
            LIMIT,
            AFTER,
            PROOF,
        ])
        .errors(&[NotFound, TooLarge]);

pub static LIST_AUDITED_DIRECTORIES: Endpoint<(), AuditedDirectories> =
    Endpoint::get("/api/nfs/audit/directories", "listAuditedDirectories", AccessLevel::Tenant)
        .summary("Lists the audited directories of a tree.")
        .query(&[PATH.describe("Any path in the tree. Default: `/`.")]);

pub static ENABLE_AUDITING: Endpoint<(), AuditedDirectories> =
    Endpoint::put("/api/nfs/audit/directories", "enableAuditing", AccessLevel::TenantWriter)
        .summary("Records the tenant's own reads, overwrites, deletes and renames below a directory.")
        .query(&[DIRECTORY])
        .errors(&[NotFound, TooLarge]);

pub static DISABLE_AUDITING: Endpoint<(), AuditedDirectories> =
    Endpoint::delete("/api/nfs/audit/directories", "disableAuditing", AccessLevel::TenantWriter)
        .summary("Ends the auditing of a directory. Its records stay.")
        .query(&[DIRECTORY])
        .errors(&[NotFound, PreconditionFailed]);
