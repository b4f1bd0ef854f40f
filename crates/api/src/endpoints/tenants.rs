//! The caller, tenants, their keys, and the documents of `hay apply`.

use hay_common::error::ErrorCode::*;
use hay_common::limits::ISSUED_TOKEN_TTL_MAX;

use crate::limits::ISSUED_TOKEN_TTL_S_DEFAULT;
use crate::*;

pub const DELETED: Parameter =
    Parameter::flag("deleted", "Lists deleted tenants whose files are still being removed.");
pub const TTL: Parameter =
    Parameter::seconds("ttl", 1, ISSUED_TOKEN_TTL_MAX, "Lifetime in seconds. Default: one hour.")
        .with_default(ISSUED_TOKEN_TTL_S_DEFAULT);

pub static WHOAMI: Endpoint<(), Whoami> =
    Endpoint::get("/api/nfs/whoami", "whoami", AccessLevel::Authenticated).summary(
        "Returns the caller's identity. It needs no permission, so a 403 means that the token is blocked. \
         The message gives the reason, such as a suspended tenant or a disabled user.",
    );

pub static GET_USAGE: Endpoint<(), TenantUsage> =
    Endpoint::get("/api/nfs/usage", "getUsage", AccessLevel::Tenant)
        .summary("Returns the usage and quota of the caller's tenant.");

pub static LIST_TENANTS: Endpoint<(), TenantPage> =
    Endpoint::get("/api/nfs/tenants", "listTenants", AccessLevel::Provisioner)
        .summary("Lists tenants, sorted by name.")
        .query(&[AFTER, LIMIT, DELETED]);

pub static CREATE_TENANT: Endpoint<CreateTenantRequest, Tenant> =
    Endpoint::post("/api/nfs/tenants", "createTenant", AccessLevel::Provisioner)
        .summary("Creates a tenant.")
        .status(201)
        .idempotent()
        .errors(&[AlreadyExists]);

pub static GET_TENANT: Endpoint<(), Tenant> =
    Endpoint::get("/api/nfs/tenants/{tenant}", "getTenant", AccessLevel::Provisioner)
        .summary("Returns a tenant.")
        .errors(&[NotFound]);

pub static DELETE_TENANT: Endpoint<(), DeletedTenant> =
    Endpoint::delete("/api/nfs/tenants/{tenant}", "deleteTenant", AccessLevel::Provisioner)
        .summary("Deletes a tenant. Its files are removed in the background.")
        .status(202)
        .other_responses(&[(200, BodyType::of::<Tenant>())])
        .query(&[DRY_RUN])
        .idempotent()
        .errors(&[NotFound, PreconditionFailed]);

pub static SET_QUOTA: Endpoint<SetQuotaRequest, Tenant> =
    Endpoint::put("/api/nfs/tenants/{tenant}/quota", "setQuota", AccessLevel::Provisioner)
        .summary("Replaces a tenant's quota. Omitted or null fields mean unlimited.")
        .errors(&[NotFound]);

pub static SET_QUOTA_COUNT: Endpoint<SetQuotaCountRequest, Tenant> =
    Endpoint::put("/api/nfs/tenants/{tenant}/quota/count", "setQuotaCount", AccessLevel::Provisioner)
        .summary("Sets how a tenant's quota counts bytes. Repeating an interrupted request continues it.")
        .errors(&[NotFound]);

pub static GET_RATE_LIMITS: Endpoint<(), RateLimits> =
    Endpoint::get("/api/nfs/tenants/{tenant}/limits", "getRateLimits", AccessLevel::Provisioner)
        .summary("Returns a tenant's rate limits.")
        .errors(&[NotFound]);

pub static SET_RATE_LIMITS: Endpoint<SetRateLimitsRequest, RateLimits> =
    Endpoint::put("/api/nfs/tenants/{tenant}/limits", "setRateLimits", AccessLevel::Administrator)
        .summary(
            "Replaces a tenant's rate limits, which apply per gateway. Omitted or null fields mean \
             unlimited.",
        )
        .errors(&[NotFound]);

pub static SUSPEND_TENANT: Endpoint<(), Tenant> =
    Endpoint::post("/api/nfs/tenants/{tenant}/suspend", "suspendTenant", AccessLevel::Administrator)
        .summary("Suspends a tenant. Its keys are rejected, and the files it shares are hidden.")
        .idempotent()
        .errors(&[NotFound, PreconditionFailed]);

pub static RESUME_TENANT: Endpoint<(), Tenant> =
    Endpoint::post("/api/nfs/tenants/{tenant}/resume", "resumeTenant", AccessLevel::Administrator)
        .summary("Resumes a suspended tenant.")
        .idempotent()
        .errors(&[NotFound, PreconditionFailed]);

pub static RENAME_TENANT: Endpoint<RenameTenantRequest, Tenant> =
    Endpoint::post("/api/nfs/tenants/{tenant}/rename", "renameTenant", AccessLevel::Administrator)
        .summary("Renames a tenant.")
        .idempotent()
        .errors(&[NotFound, PreconditionFailed, AlreadyExists]);

pub static CREATE_PROVISIONER: Endpoint<CreateTenantRequest, Tenant> =
    Endpoint::post("/api/nfs/provisioners", "createProvisioner", AccessLevel::Administrator)
        .summary("Creates a provisioner: a tenant whose own keys create and manage other tenants.")
        .status(201)
        .idempotent()
        .errors(&[AlreadyExists]);

pub static SET_PROVISIONER: Endpoint<SetProvisionerRequest, Tenant> =
    Endpoint::put("/api/nfs/tenants/{tenant}/provisioner", "setProvisioner", AccessLevel::Administrator)
        .summary("Assigns a tenant to a provisioner, or to none. The tenant's keys stay valid.")
        .errors(&[NotFound, PreconditionFailed]);

pub static LIST_KEYS: Endpoint<(), KeyPage> =
    Endpoint::get("/api/nfs/keys", "listKeys", AccessLevel::KeyManager)
        .summary("Lists a tenant's keys, without their secrets.")
        .query(&[TENANT, AFTER, LIMIT])
        .errors(&[NotFound]);

pub static CREATE_KEY: Endpoint<CreateKeyRequest, CreatedKey> =
    Endpoint::post("/api/nfs/keys", "createKey", AccessLevel::KeyManager)
        .summary(
            "Creates a key for a user or, as an administrator or a provisioner, for the tenant itself. \
             The token is shown only in this response.",
        )
        .api_key_only()
        .status(201)
        .idempotent()
        .errors(&[NotFound, AlreadyExists, TooLarge]);

pub static CREATE_KEY_WITH_POLICY: Endpoint<CreateKeyWithPolicyRequest, CreatedKey> =
    Endpoint::post("/api/nfs/policy-keys", "createKeyWithPolicy", AccessLevel::KeyManager)
        .summary("Creates a key that signs only the S3 requests that a policy allows.")
        .api_key_only()
        .status(201)
        .idempotent()
        .errors(&[NotFound, AlreadyExists, TooLarge]);

pub static GET_KEY_POLICY: Endpoint<(), KeyPolicy> =
    Endpoint::get("/api/nfs/keys/{name}/policy", "getKeyPolicy", AccessLevel::KeyManager)
        .summary("Returns the policy that narrows a key's access.")
        .query(&[TENANT])
        .errors(&[NotFound]);

pub static ROTATE_KEY: Endpoint<RotateKeyRequest, RotatedKey> =
    Endpoint::post("/api/nfs/keys/{name}/rotate", "rotateKey", AccessLevel::KeyManager)
        .summary("Gives a key a new token, which is shown only in this response.")
        .api_key_only()
        .status(201)
        .query(&[TENANT])
        .idempotent()
        .errors(&[NotFound, AlreadyExists, PreconditionFailed, TooLarge]);

pub static DISABLE_KEY: Endpoint<(), ()> =
    Endpoint::post("/api/nfs/keys/{name}/disable", "disableKey", AccessLevel::KeyManager)
        .summary("Disables a key, whose secrets, tokens, sessions and links are then refused.")
        .query(&[TENANT])
        .idempotent()
        .errors(&[NotFound, PreconditionFailed]);

pub static ENABLE_KEY: Endpoint<(), ()> =
    Endpoint::post("/api/nfs/keys/{name}/enable", "enableKey", AccessLevel::KeyManager)
        .summary("Enables a disabled key. Credentials that have not expired work again.")
        .query(&[TENANT])
        .idempotent()
        .errors(&[NotFound]);

pub static REVOKE_KEY: Endpoint<(), ()> =
    Endpoint::delete("/api/nfs/keys/{name}", "revokeKey", AccessLevel::KeyManager)
        .summary("Revokes a key and invalidates its token.")
        .query(&[TENANT])
        .idempotent()
        .errors(&[NotFound, PreconditionFailed]);

pub static ISSUE_TOKEN: Endpoint<(), IssuedToken> =
    Endpoint::post("/api/nfs/tokens", "issueToken", AccessLevel::Authenticated)
        .summary(
            "Issues a temporary token for the caller's key. A temporary token cannot issue further tokens.",
        )
        .api_key_only()
        .status(201)
        .query(&[TTL]);

pub static IMPORT_KEY: Endpoint<ImportKeyRequest, ImportedKey> =
    Endpoint::post("/api/nfs/imported-keys", "importKey", AccessLevel::Administrator)
        .summary("Creates a key with an existing access key ID and secret, which only sign S3 requests.")
        .api_key_only()
        .status(201)
        .idempotent()
        .errors(&[NotFound, AlreadyExists, TooLarge]);

pub static IMPORT_KEY_WITH_POLICY: Endpoint<ImportKeyWithPolicyRequest, ImportedKey> =
    Endpoint::post("/api/nfs/policy-keys/import", "importKeyWithPolicy", AccessLevel::Administrator)
        .summary("Imports a key that signs only the S3 requests that a policy allows.")
        .api_key_only()
        .status(201)
        .idempotent()
        .errors(&[NotFound, AlreadyExists, TooLarge]);

pub static CHECK_IMPORT: Endpoint<ImportKeyRequest, ImportCheck> =
    Endpoint::post("/api/nfs/imported-keys/check", "checkImport", AccessLevel::Administrator)
        .summary("Tells whether a key has been imported, and with this secret. Changes nothing.")
        .api_key_only();

pub static REPLACE_SECRET: Endpoint<ReplaceSecretRequest, ()> =
    Endpoint::post("/api/nfs/imported-keys/replace", "replaceSecret", AccessLevel::Administrator)
        .summary("Replaces an imported key's secret, which ends its sessions and presigned URLs.")
        .api_key_only()
        .idempotent()
        .errors(&[NotFound, AlreadyExists, PreconditionFailed]);

pub static LIST_DECLARATIONS: Endpoint<(), DeclarationPage> =
    Endpoint::get("/api/nfs/declarations", "listDeclarations", AccessLevel::Tenant)
        .summary("Lists which documents of `hay apply` have a tenant's users, keys and bucket policies.")
        .query(&[TENANT, AFTER])
        .errors(&[NotFound]);

pub static DECLARE: Endpoint<DeclareRequest, ()> =
    Endpoint::put("/api/nfs/declarations", "declare", AccessLevel::TenantWriter)
        .summary("Records what a document of `hay apply` lists, and disables or enables it.")
        .query(&[TENANT])
        .errors(&[NotFound, PreconditionFailed, TooLarge]);
