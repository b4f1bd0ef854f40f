//! Presigned URLs, narrow tokens and public links.

use hay_common::error::ErrorCode::{self, *};

use super::files::READ_CONDITIONS;
use crate::*;

const TREE: Parameter = PATH
    .describe("The link's path or tree, if neither its file nor its creator belongs to the caller's tenant.");
pub const FOLLOW_NAME: Parameter =
    Parameter::flag("follow_name", "Lets the link pass to any file or directory that later takes its path.");

const CREATION_ERRORS: &[ErrorCode] = &[Forbidden, IsDirectory, NotDirectory, CustomerKeyRequired];

pub static PRESIGN: Endpoint<PresignRequest, PresignedUrl> =
    Endpoint::post("/api/nfs/presign", "presign", AccessLevel::Viewer)
        .summary(
            "Creates a URL with which a client without a token can download or upload one path. An upload \
             URL requires `editor` access.",
        )
        .status(201)
        .errors(CREATION_ERRORS);

pub static CREATE_NARROW_TOKEN: Endpoint<NarrowTokenRequest, NarrowToken> =
    Endpoint::post("/api/nfs/narrow-tokens", "createNarrowToken", AccessLevel::Viewer)
        .summary(
            "Creates a bearer token that only reads or uploads at one path, for at most 12 hours. A token \
             that writes requires `editor` access.",
        )
        .status(201)
        .errors(&[Forbidden, IsDirectory, IsLink]);

pub static READ_PRESIGNED: Endpoint<(), Binary> =
    Endpoint::get("/api/nfs/presigned/{*path}", "readPresigned", AccessLevel::Presigned)
        .summary(
            "Downloads the file of a presigned URL, or its directory as a zip archive. For an upload URL, \
             returns a page with a file chooser. A browser that opens a public link also gets a page.",
        )
        .binary_reply("application/octet-stream")
        .other_responses(&[(206, BodyType::Bytes("application/octet-stream")), (204, BodyType::Empty)])
        .query(&[SIGNATURE, ENTRY, PAGE_AFTER, DOWNLOAD, PREVIEW, UNLOCK])
        .lenient()
        .headers(READ_CONDITIONS)
        .errors(&[Forbidden, NotFound, PreconditionFailed, RangeNotSatisfiable, CustomerKeyRequired]);

pub static WRITE_PRESIGNED: Endpoint<Binary, ()> =
    Endpoint::put("/api/nfs/presigned/{*path}", "writePresigned", AccessLevel::Presigned)
        .summary(
            "Creates or replaces the file of a presigned upload URL. A folder's upload link adds a file, \
             under another name if its own is taken.",
        )
        .binary_body("application/octet-stream")
        .query(&[SIGNATURE, UPLOAD_NAME])
        .lenient()
        .errors(&[Forbidden, DigestMismatch, TooLarge, QuotaExceeded]);

pub static CREATE_PUBLIC_LINK: Endpoint<PublicLinkRequest, CreatedPublicLink> =
    Endpoint::post("/api/nfs/public-links", "createPublicLink", AccessLevel::Editor)
        .summary(
            "Creates a presigned URL that can be listed and revoked. Uploads require `editor` access. An \
             upload link for a directory accepts any number of files. A new path names a directory if it \
             ends in a slash or has no extension.",
        )
        .status(201)
        .query(&[FOLLOW_NAME])
        .idempotent()
        .errors(CREATION_ERRORS)
        .errors(&[TooLarge, AlreadyExists, QuotaExceeded]);

pub static LIST_PUBLIC_LINKS: Endpoint<(), PublicLinkPage> =
    Endpoint::get("/api/nfs/public-links", "listPublicLinks", AccessLevel::Authenticated)
        .summary("Lists unexpired public links, newest first. Ordinary users see only their own.")
        .query(&[
            PATH.describe(
                "Selects the links at, below and above this path, in its tree. Default: the links to the \
                 files of the caller's tenant and of the shared namespaces that it owns, and those that the \
                 tenant has created elsewhere.",
            ),
            AFTER,
        ])
        .errors(&[NotFound, InvalidPath]);

pub static REVOKE_PUBLIC_LINK: Endpoint<(), ()> =
    Endpoint::delete("/api/nfs/public-links/{id}", "revokePublicLink", AccessLevel::Authenticated)
        .summary("Revokes a public link that the caller can list. A read-only key revokes only its own.")
        .query(&[TREE])
        .idempotent()
        .errors(&[NotFound, InvalidPath, Forbidden]);

pub static RESUME_PUBLIC_LINK: Endpoint<(), ()> =
    Endpoint::post("/api/nfs/public-links/{id}/resume", "resumePublicLink", AccessLevel::Authenticated)
        .summary("Resumes a suspended public link that the caller can revoke, with what its path has now.")
        .query(&[TREE])
        .errors(&[NotFound, InvalidPath, Forbidden, PreconditionFailed, NotDirectory, IsLink, QuotaExceeded]);

pub static GET_LINK_POLICY: Endpoint<(), LinkPolicy> =
    Endpoint::get("/api/nfs/public-link-policy", "getLinkPolicy", AccessLevel::Authenticated)
        .summary("Returns who may create public links to the files of a tree, and for how long.")
        .query(&[PATH.describe("Any path in the tree. Default: `/`.")])
        .errors(&[NotFound, InvalidPath]);

pub static SET_LINK_POLICY: Endpoint<LinkPolicyChange, LinkPolicy> =
    Endpoint::put("/api/nfs/public-link-policy", "setLinkPolicy", AccessLevel::TenantWriter)
        .summary("Changes the link policy of a tree. Existing links stop working while it forbids them.")
        .query(&[PATH.describe("`/` (the default), `/shared/NAME` or `/tenant:NAME`.")])
        .errors(&[NotFound, InvalidPath]);
