//! Users, groups, and the ways to sign in.

use hay_common::error::ErrorCode::*;

use crate::*;

pub const GROUP_MEMBER: Parameter = Parameter::text("member", "`user:NAME` or `group:NAME`.").required();
pub const ISSUER: Parameter = Parameter::text("issuer", "The issuer's URL, matched exactly.").required();
pub const SUBJECT: Parameter = Parameter::text("subject", "The user's subject at that issuer.").required();
pub const REDIRECT_URI: Parameter =
    Parameter::text("redirect_uri", "An address that is registered with the issuer.").required();
pub const LOOPBACK_PORT: Parameter =
    Parameter::number("port", 1, u16::MAX as usize, "The loopback port on which `hay login` waits.");
pub const SSO_CODE: Parameter =
    Parameter::text("code", "The code from the issuer's redirect. Omit it to renew.");

pub static LIST_USERS: Endpoint<(), UserPage> =
    Endpoint::get("/api/nfs/users", "listUsers", AccessLevel::Manager)
        .summary("Lists a tenant's users, sorted by name.")
        .query(&[TENANT, AFTER, LIMIT])
        .errors(&[NotFound]);

pub static CREATE_USER: Endpoint<CreateUserRequest, User> =
    Endpoint::post("/api/nfs/users", "createUser", AccessLevel::Manager)
        .summary("Creates a user. A user who is not a manager has no access until it is granted.")
        .status(201)
        .idempotent()
        .errors(&[NotFound, AlreadyExists, TooLarge]);

pub static SET_ROLE: Endpoint<SetRoleRequest, ()> =
    Endpoint::put("/api/nfs/users/{name}", "setRole", AccessLevel::Manager)
        .summary("Changes a user's role.")
        .query(&[TENANT])
        .idempotent()
        .errors(&[NotFound]);

pub static DELETE_USER: Endpoint<(), ()> =
    Endpoint::delete("/api/nfs/users/{name}", "deleteUser", AccessLevel::Manager)
        .summary("Deletes a user and invalidates the user's keys.")
        .query(&[TENANT])
        .idempotent()
        .errors(&[NotFound]);

pub static DISABLE_USER: Endpoint<(), ()> =
    Endpoint::post("/api/nfs/users/{name}/disable", "disableUser", AccessLevel::Manager)
        .summary("Disables a user, whose keys, tokens, sessions and links are then refused.")
        .query(&[TENANT])
        .idempotent()
        .errors(&[NotFound, PreconditionFailed]);

pub static ENABLE_USER: Endpoint<(), ()> =
    Endpoint::post("/api/nfs/users/{name}/enable", "enableUser", AccessLevel::Manager)
        .summary("Enables a disabled user. Credentials that have not expired work again.")
        .query(&[TENANT])
        .idempotent()
        .errors(&[NotFound]);

pub static LIST_GROUPS: Endpoint<(), GroupPage> =
    Endpoint::get("/api/nfs/groups", "listGroups", AccessLevel::Manager)
        .summary("Lists a tenant's groups, sorted by name.")
        .query(&[TENANT, AFTER, LIMIT])
        .errors(&[NotFound]);

pub static CREATE_GROUP: Endpoint<CreateGroupRequest, Group> =
    Endpoint::post("/api/nfs/groups", "createGroup", AccessLevel::Manager)
        .summary("Creates a group.")
        .status(201)
        .idempotent()
        .errors(&[NotFound, AlreadyExists, TooLarge]);

pub static DELETE_GROUP: Endpoint<(), ()> =
    Endpoint::delete("/api/nfs/groups/{name}", "deleteGroup", AccessLevel::Manager)
        .summary("Deletes a group.")
        .query(&[TENANT])
        .idempotent()
        .errors(&[NotFound]);

pub static LIST_MEMBERS: Endpoint<(), GroupMemberPage> =
    Endpoint::get("/api/nfs/groups/{name}/members", "listMembers", AccessLevel::Manager)
        .summary("Lists a group's direct members.")
        .query(&[TENANT, AFTER, LIMIT])
        .errors(&[NotFound]);

pub static ADD_MEMBER: Endpoint<AddGroupMemberRequest, ()> =
    Endpoint::post("/api/nfs/groups/{name}/members", "addMember", AccessLevel::Manager)
        .summary("Adds a user or another group to a group.")
        .query(&[TENANT])
        .idempotent()
        .errors(&[NotFound]);

pub static REMOVE_MEMBER: Endpoint<(), ()> =
    Endpoint::delete("/api/nfs/groups/{name}/members", "removeMember", AccessLevel::Manager)
        .summary("Removes a user or group from a group.")
        .query(&[TENANT, GROUP_MEMBER])
        .idempotent()
        .errors(&[NotFound]);

pub static LIST_IDENTITIES: Endpoint<(), IdentityList> =
    Endpoint::get("/api/nfs/users/{name}/identities", "listIdentities", AccessLevel::Manager)
        .summary("Lists a user's external identities.")
        .query(&[TENANT])
        .errors(&[NotFound]);

pub static ADD_IDENTITY: Endpoint<AddIdentityRequest, Identity> =
    Endpoint::post("/api/nfs/users/{name}/identities", "addIdentity", AccessLevel::Manager)
        .summary(
            "Maps an external issuer's subject to a user. Tokens for that subject then have the user's \
             access.",
        )
        .api_key_only()
        .status(201)
        .query(&[TENANT])
        .idempotent()
        .errors(&[NotFound, AlreadyExists, TooLarge, PreconditionFailed]);

pub static REMOVE_IDENTITY: Endpoint<(), ()> =
    Endpoint::delete("/api/nfs/users/{name}/identities", "removeIdentity", AccessLevel::Manager)
        .summary("Removes an identity from a user and invalidates its tokens.")
        .query(&[TENANT, ISSUER, SUBJECT])
        .idempotent()
        .errors(&[NotFound]);

pub static GET_SSO: Endpoint<(), SsoStatus> = Endpoint::get("/api/nfs/sso", "getSso", AccessLevel::Public)
    .summary("Reports whether single sign-on is configured.");

pub static START_SSO: Endpoint<(), SsoStart> =
    Endpoint::post("/api/nfs/sso/start", "startSso", AccessLevel::Public)
        .summary("Begins a sign-in at the issuer.")
        .query(&[REDIRECT_URI, LOOPBACK_PORT])
        .errors(&[PreconditionFailed]);

pub static REDEEM_SSO_TICKET: Endpoint<(), SsoToken> =
    Endpoint::post("/api/nfs/sso/token", "redeemSsoTicket", AccessLevel::Public)
        .summary("Completes or renews a sign-in. Send the latest ticket as the bearer token.")
        .query(&[SSO_CODE])
        .errors(&[Unauthenticated, PreconditionFailed]);

pub static REVOKE_SSO_TICKET: Endpoint<(), SsoLogout> =
    Endpoint::post("/api/nfs/sso/logout", "revokeSsoTicket", AccessLevel::Public)
        .summary("Ends the renewal of a sign-in. Send the latest ticket as the bearer token.")
        .errors(&[Unauthenticated, PreconditionFailed]);

pub static GET_ROOT_SIGN_IN: Endpoint<(), RootSignInStatus> =
    Endpoint::get("/api/nfs/root-sign-in", "getRootSignIn", AccessLevel::Public)
        .summary("Reports whether the server accepts MinIO's root credentials.");

pub static SIGN_IN_AS_ROOT: Endpoint<(), RootToken> =
    Endpoint::post("/api/nfs/root-sign-in", "signInAsRoot", AccessLevel::Public)
        .summary("Issues a temporary token. Send the root credentials with HTTP Basic authentication.")
        .errors(&[Unauthenticated, Forbidden, PreconditionFailed, Overloaded]);
