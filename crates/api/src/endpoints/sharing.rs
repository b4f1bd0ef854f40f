//! Grants, shares, links, shared namespaces and the access review.

use hay_common::error::ErrorCode::{self, *};

use crate::*;

pub const GRANTEE: Parameter =
    Parameter::text("to", "`everybody`, `tenant:NAME`, `user:NAME` or `group:NAME`.");
pub const PRINCIPAL: Parameter =
    Parameter::text("principal", "The ID of one key, user or group of the tenant in `to`.");
pub const PERMISSION: Parameter = Parameter::text("permission", "`viewer`, `editor` or `owner`.");
pub const MEMBER_TENANT: Parameter = Parameter::text("member", "The tenant to remove.").required();
pub const SHARED_KINDS: Parameter = Parameter::text(
    "kind",
    "The kinds to list, separated by commas: `invitation`, `namespace`, `grant`, `share`, \
     `link`. Default: all.",
);
pub const USER_OR_KEY: Parameter = Parameter::text("principal", "`user:NAME` or `key:NAME`.").required();

const NAMESPACE_ERRORS: &[ErrorCode] = &[NotFound, AlreadyExists, PreconditionFailed, TooLarge];

pub static LIST_PERMISSIONS: Endpoint<(), GrantPage> =
    Endpoint::get("/api/nfs/permissions", "listPermissions", AccessLevel::Owner)
        .summary(
            "Lists the grants on a path and its ancestors. Without `path`, lists all grants in the caller's \
             tree.",
        )
        .query(&[PATH, AFTER, TENANT.describe("Without `path`, lets an administrator list another tenant.")]);

pub static GRANT_PERMISSION: Endpoint<GrantRequest, CreatedGrant> =
    Endpoint::post("/api/nfs/permissions", "grantPermission", AccessLevel::Owner)
        .summary("Grants access to a file, or to a directory and all its contents.")
        .status(201)
        .idempotent()
        .errors(&[TooLarge]);

pub static REVOKE_PERMISSION: Endpoint<(), ()> =
    Endpoint::delete("/api/nfs/permissions", "revokePermission", AccessLevel::Owner)
        .summary("Revokes a grant, or without `permission` all the grantee's grants on the path.")
        .query(&[PATH.required(), GRANTEE.required(), PRINCIPAL, PERMISSION])
        .idempotent();

pub static CHECK_PERMISSION: Endpoint<(), PermissionCheck> =
    Endpoint::get("/api/nfs/permissions/check", "checkPermission", AccessLevel::Viewer)
        .summary("Checks a permission for the caller. Owners may check it for the subject given by `to`.")
        .query(&[PATH.required(), PERMISSION.required(), GRANTEE, PRINCIPAL]);

pub static LIST_SHARES: Endpoint<(), SharePage> =
    Endpoint::get("/api/nfs/shares", "listShares", AccessLevel::TenantWriter)
        .summary("Lists a tenant's shares, without their references.")
        .query(&[TENANT, AFTER, LIMIT])
        .errors(&[NotFound]);

pub static CREATE_SHARE: Endpoint<CreateShareRequest, CreatedShare> =
    Endpoint::post("/api/nfs/shares", "createShare", AccessLevel::TenantWriter)
        .summary("Shares a file or directory by a secret reference, which is shown only in this response.")
        .status(201)
        .idempotent()
        .errors(&[NotFound, AlreadyExists, TooLarge]);

pub static REVOKE_SHARE: Endpoint<(), ()> =
    Endpoint::delete("/api/nfs/shares/{id}", "revokeShare", AccessLevel::TenantWriter)
        .summary(
            "Revokes a share. Imported files become unreadable unless the share has `on_revoke` set to \
             `keep`.",
        )
        .query(&[TENANT])
        .idempotent()
        .errors(&[NotFound]);

pub static IMPORT_SHARE: Endpoint<ImportRequest, ImportResult> =
    Endpoint::post("/api/nfs/imports", "importShare", AccessLevel::TenantWriter)
        .summary("Imports a file or directory tree that another tenant has shared, without copying its data.")
        .status(201)
        .idempotent()
        .errors(&[NotFound, ShareEnded, AlreadyExists, QuotaExceeded]);

pub static CREATE_LINK: Endpoint<CreateLinkRequest, Link> =
    Endpoint::post("/api/nfs/symlinks", "createLink", AccessLevel::Editor)
        .summary("Creates a link to a file or directory in another tenant's tree.")
        .status(201)
        .idempotent()
        .errors(&[AlreadyExists, IsLink]);

pub static LIST_NAMESPACES: Endpoint<(), NamespacePage> =
    Endpoint::get("/api/nfs/namespaces", "listNamespaces", AccessLevel::Tenant)
        .summary(
            "Lists the shared namespaces that the caller's tenant belongs to or is invited to. \
             Administrators see all.",
        )
        .query(&[AFTER, LIMIT]);

pub static CREATE_NAMESPACE: Endpoint<CreateNamespaceRequest, Namespace> =
    Endpoint::post("/api/nfs/namespaces", "createNamespace", AccessLevel::TenantWriter)
        .summary("Creates a shared namespace, which members access at `/shared/NAME`.")
        .status(201)
        .errors(&[KeyUnavailable])
        .idempotent()
        .errors(NAMESPACE_ERRORS);

pub static GET_NAMESPACE: Endpoint<(), Namespace> =
    Endpoint::get("/api/nfs/namespaces/{name}", "getNamespace", AccessLevel::Tenant)
        .summary("Returns a shared namespace with its members.")
        .errors(&[NotFound]);

pub static DELETE_NAMESPACE: Endpoint<(), DeletedNamespace> =
    Endpoint::delete("/api/nfs/namespaces/{name}", "deleteNamespace", AccessLevel::TenantWriter)
        .summary("Deletes a shared namespace and all its contents.")
        .status(202)
        .idempotent()
        .errors(NAMESPACE_ERRORS);

pub static ADD_NAMESPACE_MEMBER: Endpoint<AddNamespaceMemberRequest, Namespace> =
    Endpoint::post("/api/nfs/namespaces/{name}/members", "addNamespaceMember", AccessLevel::TenantWriter)
        .summary(
            "Invites a tenant or changes a member's permission. A tenant added by an administrator joins \
             immediately.",
        )
        .idempotent()
        .errors(NAMESPACE_ERRORS);

pub static REMOVE_NAMESPACE_MEMBER: Endpoint<(), ()> = Endpoint::delete(
    "/api/nfs/namespaces/{name}/members",
    "removeNamespaceMember",
    AccessLevel::TenantWriter,
)
.summary("Removes a member from a shared namespace.")
.query(&[MEMBER_TENANT])
.idempotent()
.errors(NAMESPACE_ERRORS);

pub static JOIN_NAMESPACE: Endpoint<(), Namespace> =
    Endpoint::post("/api/nfs/namespaces/{name}/join", "joinNamespace", AccessLevel::TenantWriter)
        .summary("Accepts an invitation and mounts the shared namespace in the tree of the caller's tenant.")
        .idempotent()
        .errors(NAMESPACE_ERRORS);

pub static LEAVE_NAMESPACE: Endpoint<(), ()> =
    Endpoint::post("/api/nfs/namespaces/{name}/leave", "leaveNamespace", AccessLevel::TenantWriter)
        .summary("Leaves a shared namespace, or declines an invitation to it.")
        .idempotent()
        .errors(NAMESPACE_ERRORS);

pub static SET_NAMESPACE_QUOTA: Endpoint<SetQuotaRequest, Namespace> =
    Endpoint::put("/api/nfs/namespaces/{name}/quota", "setNamespaceQuota", AccessLevel::Administrator)
        .summary(
            "Replaces the quota of a shared namespace. Omitted or null fields mean unlimited, even if they \
             were set before.",
        )
        .errors(&[NotFound]);

pub static LIST_SHARED_WITH_ME: Endpoint<(), SharedWithMePage> =
    Endpoint::get("/api/nfs/shared-with-me", "listSharedWithMe", AccessLevel::Authenticated)
        .summary("Lists the invitations, namespaces, grants, shares and links that the caller can use.")
        .query(&[SHARED_KINDS, AFTER, LIMIT]);

pub static LIST_READERS: Endpoint<(), AccessPage> =
    Endpoint::get("/api/nfs/permissions/readers", "listReaders", AccessLevel::Tenant)
        .summary("Lists who can open a file or directory, with the reason for each.")
        .query(&[PATH.required(), AFTER])
        .errors(&[NotFound, InvalidPath, TooLarge, NotDirectory, LinkRevoked, LinkDangling]);

pub static LIST_REACHABLE: Endpoint<(), AccessPage> =
    Endpoint::get("/api/nfs/permissions/reachable", "listReachable", AccessLevel::Tenant)
        .summary("Lists what a user or key can open, with the reason for each.")
        .query(&[USER_OR_KEY, TENANT.describe("Lets an administrator name the principal's tenant."), AFTER])
        .errors(&[NotFound]);

pub static LIST_OPEN_FILES: Endpoint<(), OpenFilePage> =
    Endpoint::get("/api/nfs/open-files", "listOpenFiles", AccessLevel::Tenant)
        .summary("Lists the locks and handles at and below a path.")
        .query(&[PATH.required(), AFTER])
        .errors(&[NotFound, InvalidPath]);

pub static END_OPEN_FILES: Endpoint<EndOpenFilesRequest, ()> =
    Endpoint::post("/api/nfs/open-files/end", "endOpenFiles", AccessLevel::TenantWriter)
        .summary("Ends locks and handles. A holder who still has access can take new ones.")
        .errors(&[NotFound, InvalidPath, TooLarge]);

pub static ACCEPT_LINK: Endpoint<AcceptLinkRequest, ()> =
    Endpoint::post("/api/nfs/symlinks/accept", "acceptLink", AccessLevel::TenantWriter)
        .summary("Allows writes through a link that another tenant or an ordinary user has created.")
        .errors(&[NotFound, InvalidPath, PreconditionFailed]);
