//! Buckets, and the settings of directories: quotas, fences, chunking, encryption and webhooks.

use hay_common::error::ErrorCode::*;

use crate::*;

const QUOTA_PATH: Parameter = PATH.describe("A bucket or another directory.").required();
const FENCE_PATH: Parameter = PATH.describe("A directory, or the root of a tree.").required();
const POLICY_PATH: Parameter = PATH.describe("A file or directory. Default: the root.");
const RULE_DIRECTORY: Parameter = PATH.describe("The directory. Default: the root.");
pub const ENCLOSING: Parameter =
    Parameter::flag("enclosing", "Also finds the quota of a readable directory above it.");
pub const RULE_NAME: Parameter = Parameter::text("name", "The rule's name.").required();
pub const RULES_FOR_ALL: Parameter =
    Parameter::flag("all_tenants", "Selects the rules for all tenants. Administrators only.");

pub static LIST_BUCKETS: Endpoint<(), BucketPage> =
    Endpoint::get("/api/nfs/buckets", "listBuckets", AccessLevel::Authenticated)
        .summary("Lists the buckets that the caller may list, without links and shared namespaces.")
        .query(&[TENANT, AFTER, LIMIT])
        .errors(&[NotFound]);

pub static GET_BUCKET: Endpoint<(), Bucket> =
    Endpoint::get("/api/nfs/buckets/{bucket}", "getBucket", AccessLevel::Viewer)
        .summary("Returns a bucket's size, quota and versioning, and whether it is public.");

pub static GET_TRAITS: Endpoint<TraitsRequest, TraitsList> =
    Endpoint::post("/api/nfs/traits", "getTraits", AccessLevel::Viewer)
        .summary("Reports which entries are buckets, are shared or keep versions. Follows no links.");

pub static GET_BUCKET_SETTING: Endpoint<(), BucketSetting> =
    Endpoint::get("/api/nfs/buckets/{bucket}/{setting}", "getBucketSetting", AccessLevel::Owner).summary(
        "Returns a setting of a bucket. Access is checked as in S3, so a viewer can read `versioning`.",
    );

pub static SET_BUCKET_SETTING: Endpoint<SetBucketSettingRequest, ()> =
    Endpoint::put("/api/nfs/buckets/{bucket}/{setting}", "setBucketSetting", AccessLevel::Owner)
        .summary("Replaces a setting of a bucket, as the corresponding S3 operation does.")
        .errors(&[AlreadyExists]);

pub static DELETE_BUCKET_SETTING: Endpoint<(), ()> =
    Endpoint::delete("/api/nfs/buckets/{bucket}/{setting}", "deleteBucketSetting", AccessLevel::Owner)
        .summary("Removes a bucket's policy, lifecycle rules, CORS rules or notifications.");

pub static GET_S3_SETTINGS: Endpoint<(), S3Settings> =
    Endpoint::get("/api/nfs/s3/settings", "getS3Settings", AccessLevel::Administrator)
        .summary("Returns the S3 settings for all tenants.");

pub static SET_S3_SETTINGS: Endpoint<SetS3SettingsRequest, S3Settings> =
    Endpoint::put("/api/nfs/s3/settings", "setS3Settings", AccessLevel::Administrator)
        .summary("Changes the S3 settings for all tenants. Omitted ones stay as they are.");

pub static GET_DIRECTORY_QUOTA: Endpoint<(), DirectoryQuotaStatus> =
    Endpoint::get("/api/nfs/directory-quota", "getDirectoryQuota", AccessLevel::Viewer)
        .summary("Returns a directory's quota and its exact usage.")
        .query(&[QUOTA_PATH, ENCLOSING]);

pub static SET_DIRECTORY_QUOTA: Endpoint<SetDirectoryQuotaRequest, ()> =
    Endpoint::put("/api/nfs/directory-quota", "setDirectoryQuota", AccessLevel::TenantWriter)
        .summary("Sets or removes a directory's quota. Existing data is counted in the background.")
        .query(&[QUOTA_PATH])
        .errors(&[NotFound, InvalidPath, PreconditionFailed]);

pub static GET_FENCE: Endpoint<(), FenceStatus> =
    Endpoint::get("/api/nfs/fence", "getFence", AccessLevel::Viewer)
        .summary("Returns the fence of exactly this directory.")
        .query(&[FENCE_PATH]);

pub static SET_FENCE: Endpoint<SetFenceRequest, ()> =
    Endpoint::put("/api/nfs/fence", "setFence", AccessLevel::Owner)
        .summary("Sets, changes or releases the fence that limits who may write a directory.")
        .query(&[FENCE_PATH])
        .errors(&[NotFound, PreconditionFailed, TooLarge]);

pub static CLAIM_FENCE: Endpoint<ClaimFenceRequest, ()> =
    Endpoint::post("/api/nfs/fence/claim", "claimFence", AccessLevel::Editor)
        .summary("Makes a run of a mirror the only writer. Needs the fence's user or an owner.")
        .query(&[FENCE_PATH])
        .errors(&[PreconditionFailed, TooLarge]);

pub static GET_CHUNKING: Endpoint<(), EffectiveChunking> =
    Endpoint::get("/api/nfs/chunking", "getChunking", AccessLevel::Tenant)
        .summary("Returns the effective chunking policy at a path, and all such policies in its tree.")
        .query(&[POLICY_PATH]);

pub static SET_CHUNKING: Endpoint<SetChunkingRequest, EffectiveChunking> =
    Endpoint::put("/api/nfs/chunking", "setChunking", AccessLevel::Administrator)
        .summary("Sets the chunking policy for new writes below a directory.")
        .errors(&[NotFound, TooLarge]);

pub static GET_ENCRYPTION: Endpoint<(), EffectiveEncryption> =
    Endpoint::get("/api/nfs/encryption", "getEncryption", AccessLevel::Tenant)
        .summary("Returns the effective encryption policy at a path, and all such policies in its tree.")
        .query(&[POLICY_PATH]);

pub static SET_ENCRYPTION: Endpoint<SetEncryptionRequest, EffectiveEncryption> =
    Endpoint::put("/api/nfs/encryption", "setEncryption", AccessLevel::Administrator)
        .summary("Sets the encryption policy for new writes below a directory.")
        .errors(&[NotFound, TooLarge, KeyUnavailable]);

pub static APPLY_ENCRYPTION: Endpoint<ApplyEncryptionRequest, EncryptionBatch> =
    Endpoint::post("/api/nfs/encryption/apply", "applyEncryption", AccessLevel::Administrator)
        .summary(
            "Encrypts the next batch of a directory's existing files as their policies require. No metadata \
             changes.",
        )
        .errors(&[NotFound, KeyUnavailable]);

pub static GET_ENCRYPTION_STATUS: Endpoint<(), EncryptionStatus> =
    Endpoint::get("/api/nfs/encryption/status", "getEncryptionStatus", AccessLevel::Administrator).summary(
        "Returns the encryption policies of all tenants and shared namespaces, the master keys in use, \
             and the plaintext that is left.",
    );

pub static ROTATE_MASTER_KEY: Endpoint<(), MasterKeyRotation> =
    Endpoint::post("/api/nfs/encryption/rotate", "rotateMasterKey", AccessLevel::Administrator)
        .summary("Rewraps all encryption secrets with the newest master key. No file is rewritten.")
        .errors(&[KeyUnavailable]);

pub static LIST_WEBHOOK_TARGETS: Endpoint<(), WebhookTargets> =
    Endpoint::get("/api/nfs/webhooks/targets", "listWebhookTargets", AccessLevel::Administrator)
        .summary("Lists the webhook targets with the state of their delivery.");

pub static SET_WEBHOOK_TARGET: Endpoint<SetWebhookTargetRequest, WebhookTarget> =
    Endpoint::put("/api/nfs/webhooks/targets/{name}", "setWebhookTarget", AccessLevel::Administrator)
        .summary("Creates or changes a webhook target.")
        .errors(&[NotFound]);

pub static GET_WEBHOOK_SECRET: Endpoint<(), WebhookSecret> =
    Endpoint::get("/api/nfs/webhooks/targets/{name}/secret", "getWebhookSecret", AccessLevel::Administrator)
        .summary("Returns the secret with which a target's requests are signed.")
        .errors(&[NotFound]);

pub static DELETE_WEBHOOK_TARGET: Endpoint<(), ()> =
    Endpoint::delete("/api/nfs/webhooks/targets/{name}", "deleteWebhookTarget", AccessLevel::Administrator)
        .summary("Deletes a target, if it exists, with its rules and its undelivered events.");

pub static LIST_WEBHOOK_RULES: Endpoint<(), WebhookRules> =
    Endpoint::get("/api/nfs/webhooks/rules", "listWebhookRules", AccessLevel::Tenant)
        .summary("Lists the event rules at and below a directory, and the targets that they can use.")
        .query(&[RULE_DIRECTORY, RULES_FOR_ALL]);

pub static SET_WEBHOOK_RULE: Endpoint<SetWebhookRuleRequest, ()> =
    Endpoint::put("/api/nfs/webhooks/rules", "setWebhookRule", AccessLevel::TenantWriter)
        .summary("Sends the events below a directory to a target, from the next change on.")
        .errors(&[NotFound]);

pub static DELETE_WEBHOOK_RULE: Endpoint<(), ()> =
    Endpoint::delete("/api/nfs/webhooks/rules", "deleteWebhookRule", AccessLevel::TenantWriter)
        .summary("Deletes an event rule, if it exists. Its earlier events are still delivered.")
        .query(&[RULE_DIRECTORY, RULE_NAME, RULES_FOR_ALL]);
