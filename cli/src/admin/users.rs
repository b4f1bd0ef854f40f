//! `hay user …` and `hay group …`.

use clap::{Args, Subcommand, ValueEnum};
use hay_api as api;
use hay_command::{CommandError, Context, Exit};
use serde_json::json;

use super::own_tenant;
use crate::support::display::{optional, print, table_of, text, variant_name};
use crate::support::paging::all_pages;
use crate::support::prompt::{Confirmation, confirm, dry_run_help};

/// A user's role within the tenant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Role {
    /// Has only the access that is granted
    Member,
    /// Has full access to the tenant's tree and manages its users
    Manager,
}

impl Role {
    /// The name of the role in the HTTP API.
    pub fn name(self) -> &'static str {
        match self {
            Self::Member => "member",
            Self::Manager => "manager",
        }
    }
}

/// `hay user …`.
#[derive(Debug, Clone, Subcommand)]
pub enum UserCommand {
    /// List a tenant's users
    #[command(after_help = "Examples:\n  hay user list\n  hay user list acme --json")]
    List {
        /// Tenant name; a manager may omit it
        tenant: String,
    },
    /// Create a user; a new member has no permissions
    #[command(after_help = "\
Examples:
  hay user create acme ann
  hay key create acme ann-laptop --user ann --save ann.toml
  hay permission grant /tenant:acme/reports --to user:ann
  hay --credentials ann.toml ls /reports
  hay user create acme eve --role manager
  hay user create bob                       as a manager, in your own tenant

A member has only the access granted to that user, to the user's groups or to `everybody`. A manager has
the same access as a tenant key, and also manages users, their keys and groups.")]
    Create {
        /// Tenant name; a manager may omit it
        tenant: String,
        /// User name
        name: String,
        /// The user's role
        #[arg(long, value_enum, default_value = "member")]
        role: Role,
    },
    /// Change a user's role to member or manager
    #[command(after_help = "Example:\n  hay user role acme ann manager")]
    Role {
        /// Tenant name; a manager may omit it
        tenant: String,
        /// User name
        name: String,
        /// New role
        #[arg(value_enum)]
        role: Role,
    },
    /// Refuse all of a user's keys, tokens, sessions and links at once
    #[command(after_help = "\
Examples:
  hay user disable acme ann
  hay user disable acme trainer:system:serviceaccount:ml:trainer

The user keeps its grants and groups. A rule does not recreate a disabled user, as it does a deleted one.")]
    Disable {
        /// Tenant name; a manager may omit it
        tenant: String,
        /// User name
        name: String,
    },
    /// Enable a disabled user; credentials that have not expired work again
    #[command(after_help = "Example:\n  hay user enable acme ann")]
    Enable {
        /// Tenant name; a manager may omit it
        tenant: String,
        /// User name
        name: String,
    },
    /// Manage a user's OpenID Connect identities, which can be used instead of keys
    #[command(subcommand)]
    Identity(IdentityCommand),
    /// Delete a user and revoke all of the user's keys immediately
    #[command(after_help = "\
Examples:
  hay user delete acme ann --dry-run
  hay user delete acme ann --yes

The user's files belong to the tenant and are kept. A new user with the same name inherits no
permissions.")]
    #[command(mut_args = dry_run_help("Only show the user that would be deleted"))]
    Delete {
        /// Tenant name; a manager may omit it
        tenant: String,
        /// User name
        name: String,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

/// `hay user identity …`.
#[derive(Debug, Clone, Subcommand)]
pub enum IdentityCommand {
    /// List a user's OpenID Connect identities
    #[command(after_help = "Example:\n  hay user identity list acme ann")]
    List {
        /// Tenant name; a manager may omit it
        tenant: String,
        /// User name
        user: String,
    },
    /// Map an OpenID Connect identity to a user, so that its tokens have the user's access
    #[command(after_help = "\
Example:
  hay user identity add acme ann --issuer https://id.example --subject 7421
  HAY_TOKEN=$TOKEN hay ls /reports          # a token from that issuer

The gateways must run with --oidc-issuer. The subject is the `sub` claim of the user's tokens. A cluster
administrator must add a tenant's first identity for each issuer.")]
    Add(IdentityArgs),
    /// Remove an identity from a user, invalidating its tokens immediately
    #[command(after_help = "\
Example:
  hay user identity remove acme ann --issuer https://id.example --subject 7421")]
    Remove(IdentityArgs),
}

/// A user and one of the user's OpenID Connect identities.
#[derive(Debug, Clone, Args)]
pub struct IdentityArgs {
    /// Tenant name; a manager may omit it
    pub tenant: String,
    /// User name
    pub user: String,
    /// Issuer URL, exactly as in the tokens' `iss` claim
    #[arg(long, value_name = "URL")]
    pub issuer: String,
    /// The issuer's permanent id for the user (the `sub` claim)
    #[arg(long, value_name = "SUB")]
    pub subject: String,
}

/// `hay group …`.
#[derive(Debug, Clone, Subcommand)]
pub enum GroupCommand {
    /// List a tenant's groups, or the members of one group
    #[command(after_help = "Examples:\n  hay group list acme\n  hay group list acme staff")]
    List {
        /// Tenant name; a manager may omit it
        tenant: String,
        /// List the direct members of this group
        group: Option<String>,
    },
    /// Create an empty group
    #[command(after_help = "\
Example:
  hay group create acme staff
  hay group add acme staff user:ann user:bob
  hay permission grant /tenant:acme/reports --to group:staff")]
    Create {
        /// Tenant name; a manager may omit it
        tenant: String,
        /// Group name
        name: String,
    },
    /// Delete a group; its members are kept but lose the access it gave them
    #[command(after_help = "\
Examples:
  hay group delete acme staff --dry-run
  hay group delete acme staff --yes

A new group with the same name inherits no permissions.")]
    #[command(mut_args = dry_run_help("Only show the group that would be deleted"))]
    Delete {
        /// Tenant name; a manager may omit it
        tenant: String,
        /// Group name
        name: String,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Add users or other groups to a group
    #[command(after_help = "\
Examples:
  hay group add acme staff user:ann
  hay group add acme everyone group:staff group:interns")]
    Add {
        /// Tenant name; a manager may omit it
        tenant: String,
        /// Group name
        group: String,
        /// user:NAME or group:NAME
        #[arg(required = true, value_name = "MEMBER")]
        members: Vec<String>,
    },
    /// Remove users or other groups from a group
    #[command(after_help = "Example:\n  hay group remove acme staff user:ann")]
    Remove {
        /// Tenant name; a manager may omit it
        tenant: String,
        /// Group name
        group: String,
        /// user:NAME or group:NAME
        #[arg(required = true, value_name = "MEMBER")]
        members: Vec<String>,
    },
}

/// Runs a user subcommand.
pub async fn run_user(mut command: UserCommand, context: Context) -> Result<Exit, CommandError> {
    match &mut command {
        UserCommand::List { tenant } => own_tenant::fill_in(tenant, None, &context).await?,
        UserCommand::Create { tenant, name, .. }
        | UserCommand::Role { tenant, name, .. }
        | UserCommand::Disable { tenant, name }
        | UserCommand::Enable { tenant, name }
        | UserCommand::Delete { tenant, name, .. }
        | UserCommand::Identity(
            IdentityCommand::List { tenant, user: name }
            | IdentityCommand::Add(IdentityArgs { tenant, user: name, .. })
            | IdentityCommand::Remove(IdentityArgs { tenant, user: name, .. }),
        ) => own_tenant::fill_in(tenant, Some(name), &context).await?,
    }
    let (client, out) = (&context.client, context.out);
    match command {
        UserCommand::List { tenant } => {
            let users = all_pages(async |after| {
                client.users(&tenant, after).await.map(|page| (page.users, page.next))
            })
            .await?;
            print(out, &json!({ "users": users }), |_| {
                table_of(["NAME", "ROLE", "CREATED", "ID", "STATE"], &users, |user| {
                    [
                        text(&user.name),
                        variant_name(user.role),
                        optional(user.created.as_ref()),
                        text(user.id),
                        state_name(user.disabled).to_owned(),
                    ]
                })
            })
        }
        UserCommand::Create { tenant, name, role } => {
            let created = client.create_user(&tenant, &name, api_role(role)).await?;
            let hint = match role {
                Role::Member => "; give the user access with `hay permission grant`",
                Role::Manager => " as a manager",
            };
            print(out, &created, |_| format!("created user {name} in tenant {tenant}{hint}"))
        }
        UserCommand::Role { tenant, name, role } => {
            client.set_role(&tenant, &name, api_role(role)).await?;
            let result = json!({ "tenant": tenant, "name": name, "role": role.name() });
            print(out, &result, |_| format!("user {name} of tenant {tenant} is now a {}", role.name()))
        }
        UserCommand::Disable { tenant, name } => set_disabled(&tenant, &name, true, &context).await,
        UserCommand::Enable { tenant, name } => set_disabled(&tenant, &name, false, &context).await,
        UserCommand::Identity(command) => identity(command, &context).await,
        UserCommand::Delete { tenant, name, confirmation: Confirmation { dry_run, yes } } => {
            // Fails if the user does not exist.
            client.identities(&tenant, &name).await?;
            let user = json!({ "tenant": tenant, "user": name });
            let description = format!("user {name} of tenant {tenant} and all the user's keys");
            if dry_run {
                return print(out, &json!({ "dry_run": true, "would_delete": user }), |_| {
                    format!("would delete {description}")
                });
            }
            confirm_deletion(&description, yes)?;
            client.delete_user(&tenant, &name).await?;
            print(out, &json!({ "deleted": user }), |_| format!("deleted {description}"))
        }
    }
}

pub(super) fn state_name(is_disabled: bool) -> &'static str {
    if is_disabled { "disabled" } else { "enabled" }
}

async fn set_disabled(
    tenant: &str,
    name: &str,
    is_disabled: bool,
    context: &Context,
) -> Result<Exit, CommandError> {
    context.client.set_user_disabled(tenant, name, is_disabled).await?;
    let result = json!({ "tenant": tenant, "name": name, "disabled": is_disabled });
    print(context.out, &result, |_| {
        format!("{} user {} of tenant {tenant}", state_name(is_disabled), text(name))
    })
}

fn api_role(role: Role) -> api::Role {
    match role {
        Role::Member => api::Role::Member,
        Role::Manager => api::Role::Manager,
    }
}

async fn identity(command: IdentityCommand, context: &Context) -> Result<Exit, CommandError> {
    let (client, out) = (&context.client, context.out);
    match command {
        IdentityCommand::List { tenant, user } => {
            print(out, &client.identities(&tenant, &user).await?, |list| {
                table_of(["ISSUER", "SUBJECT", "CREATED"], &list.identities, |identity| {
                    [text(&identity.issuer), text(&identity.subject), optional(identity.created.as_ref())]
                })
            })
        }
        IdentityCommand::Add(IdentityArgs { tenant, user, issuer, subject }) => {
            let added = client.add_identity(&tenant, &user, &issuer, &subject).await?;
            print(out, &added, |_| {
                format!("mapped subject {subject} of {issuer} to user {user} of tenant {tenant}")
            })
        }
        IdentityCommand::Remove(IdentityArgs { tenant, user, issuer, subject }) => {
            client.remove_identity(&tenant, &user, &issuer, &subject).await?;
            let result = json!({ "removed": { "issuer": issuer, "subject": subject } });
            print(out, &result, |_| format!("removed subject {subject} of {issuer} from user {user}"))
        }
    }
}

async fn fill_in_tenant(command: &mut GroupCommand, context: &Context) -> Result<(), CommandError> {
    match command {
        GroupCommand::List { tenant, group } => {
            if group.is_none() {
                *group = own_tenant::displace(tenant, context).await?;
            }
            own_tenant::fill_in(tenant, None, context).await
        }
        GroupCommand::Create { tenant, name } | GroupCommand::Delete { tenant, name, .. } => {
            own_tenant::fill_in(tenant, Some(name), context).await
        }
        GroupCommand::Add { tenant, group, members } | GroupCommand::Remove { tenant, group, members } => {
            if matches!(group.split_once(':'), Some(("user" | "group", _)))
                && let Some(name) = own_tenant::displace(tenant, context).await?
            {
                members.insert(0, std::mem::replace(group, name));
            }
            own_tenant::fill_in(tenant, Some(group), context).await
        }
    }
}

/// Runs a group subcommand.
pub async fn run_group(mut command: GroupCommand, context: Context) -> Result<Exit, CommandError> {
    fill_in_tenant(&mut command, &context).await?;
    let (client, out) = (&context.client, context.out);
    match command {
        GroupCommand::List { tenant, group: None } => {
            let groups = all_pages(async |after| {
                client.groups(&tenant, after).await.map(|page| (page.groups, page.next))
            })
            .await?;
            print(out, &json!({ "groups": groups }), |_| {
                table_of(["NAME", "CREATED", "ID"], &groups, |group| {
                    [text(&group.name), optional(group.created.as_ref()), text(group.id)]
                })
            })
        }
        GroupCommand::List { tenant, group: Some(group) } => {
            let members = all_pages(async |after| {
                client.group_members(&tenant, &group, after).await.map(|page| (page.members, page.next))
            })
            .await?;
            print(out, &json!({ "members": members }), |_| {
                table_of(["MEMBER", "ID"], &members, |member| [text(&member.member), text(member.id)])
            })
        }
        GroupCommand::Create { tenant, name } => {
            let created = client.create_group(&tenant, &name).await?;
            print(out, &created, |_| format!("created group {name} in tenant {tenant}"))
        }
        GroupCommand::Delete { tenant, name, confirmation: Confirmation { dry_run, yes } } => {
            // Fails if the group does not exist.
            client.group_members(&tenant, &name, "").await?;
            let group = json!({ "tenant": tenant, "group": name });
            let description = format!("group {name} of tenant {tenant}");
            if dry_run {
                return print(out, &json!({ "dry_run": true, "would_delete": group }), |_| {
                    format!("would delete {description}")
                });
            }
            confirm_deletion(&description, yes)?;
            client.delete_group(&tenant, &name).await?;
            print(out, &json!({ "deleted": group }), |_| format!("deleted {description}"))
        }
        GroupCommand::Add { tenant, group, members } => {
            for member in &members {
                let added = client.add_group_member(&tenant, &group, member).await;
                added.map_err(|error| CommandError::from(error).about(member))?;
            }
            let result = json!({ "tenant": tenant, "group": group, "added": members });
            print(out, &result, |_| format!("added {} to group {group}", members.join(", ")))
        }
        GroupCommand::Remove { tenant, group, members } => {
            for member in &members {
                let removed = client.remove_group_member(&tenant, &group, member).await;
                removed.map_err(|error| CommandError::from(error).about(member))?;
            }
            let result = json!({ "tenant": tenant, "group": group, "removed": members });
            print(out, &result, |_| format!("removed {} from group {group}", members.join(", ")))
        }
    }
}

/// Asks before deleting a user or group, because recreating it does not restore its grants.
fn confirm_deletion(description: &str, yes: bool) -> Result<(), CommandError> {
    let no_terminal = "deleting a user or group permanently removes its grants, and there is no terminal to confirm on; add --yes";
    confirm(yes, &format!("Permanently delete {description}?"), no_terminal, "nothing was deleted")
}

#[cfg(test)]
mod tests {
    use hay_common::error::ErrorCode;

    use super::*;
    use crate::admin::testing::{MockGateway, NO_CONTENT, error_body, parse_command, uuid};
    use crate::syntax::Command;

    async fn run(gateway: &MockGateway, arguments: &[&str]) -> Result<Exit, CommandError> {
        match parse_command(arguments) {
            Command::User(command) => run_user(command, gateway.context()).await,
            Command::Group(command) => run_group(command, gateway.context()).await,
            _ => panic!("wrong command"),
        }
    }

    #[tokio::test]
    async fn commands_send_their_arguments() {
        let page = |member: &str, next: Option<&str>| json!({ "members": [{ "member": member, "id": uuid(2) }], "next": next });
        let created = json!({ "id": uuid(1), "name": "a b", "role": "member" });
        let responses = [created, NO_CONTENT, NO_CONTENT, page("user:a", Some("6a")), page("user:b", None)];
        let gateway = MockGateway::start(responses).await;
        for arguments in [
            &["user", "create", "x", "a b"][..],
            &["group", "add", "x", "g/1", "user:a b", "group:c"],
            &["group", "list", "x", "g"],
        ] {
            assert_eq!(run(&gateway, arguments).await, Ok(Exit::Ok), "{arguments:?}");
        }
        let expected = [
            "POST /api/nfs/users",
            "POST /api/nfs/groups/g%2F1/members?tenant=x",
            "POST /api/nfs/groups/g%2F1/members?tenant=x",
            "GET /api/nfs/groups/g/members?tenant=x&after=",
            "GET /api/nfs/groups/g/members?tenant=x&after=6a",
        ];
        assert_eq!(gateway.requests(), expected);
        assert_eq!(gateway.body(1), json!({ "member": "user:a b" }));
        assert!(gateway.has_idempotency_key(1));
    }

    #[tokio::test]
    async fn delete_looks_up_the_user_or_group_first() {
        let missing = error_body(ErrorCode::NotFound, "the tenant has no user a");
        let found = || json!({ "identities": [], "members": [] });
        let gateway =
            MockGateway::start([missing, found(), found(), NO_CONTENT, found(), found(), NO_CONTENT]).await;
        assert_eq!(
            run(&gateway, &["user", "delete", "x", "a", "--yes"]).await.unwrap_err().exit,
            Exit::NotFound
        );
        for kind in ["user", "group"] {
            for flag in ["--dry-run", "--yes"] {
                assert_eq!(
                    run(&gateway, &[kind, "delete", "x", "a", flag]).await,
                    Ok(Exit::Ok),
                    "{kind} {flag}"
                );
            }
        }
        let user = "GET /api/nfs/users/a/identities?tenant=x";
        let group = "GET /api/nfs/groups/a/members?tenant=x&after=";
        let [delete_user, delete_group] =
            ["users", "groups"].map(|kind| format!("DELETE /api/nfs/{kind}/a?tenant=x"));
        assert_eq!(gateway.requests(), [user, user, user, &delete_user, group, group, &delete_group]);
    }
}
