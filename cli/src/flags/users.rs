//! Flags of `hay user` and `hay group`.

use clap::{Args, Subcommand, ValueEnum};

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
    #[command(after_help = "Examples:\n  hay user list acme\n  hay user list acme --json")]
    List {
        /// Tenant name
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

A member has only the access granted to that user, to the user's groups or to `everybody`. A manager has
the same access as a tenant key, and also manages users, their keys and groups.")]
    Create {
        /// Tenant name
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
        /// Tenant name
        tenant: String,
        /// User name
        name: String,
        /// New role
        #[arg(value_enum)]
        role: Role,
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
    Delete {
        /// Tenant name
        tenant: String,
        /// User name
        name: String,
        /// Only show the user that would be deleted
        #[arg(long)]
        dry_run: bool,
        /// Do not ask for confirmation
        #[arg(long, short)]
        yes: bool,
    },
}

/// `hay user identity …`.
#[derive(Debug, Clone, Subcommand)]
pub enum IdentityCommand {
    /// List a user's OpenID Connect identities
    #[command(after_help = "Example:\n  hay user identity list acme ann")]
    List {
        /// Tenant name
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
    /// Tenant name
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
        /// Tenant name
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
        /// Tenant name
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
    Delete {
        /// Tenant name
        tenant: String,
        /// Group name
        name: String,
        /// Only show the group that would be deleted
        #[arg(long)]
        dry_run: bool,
        /// Do not ask for confirmation
        #[arg(long, short)]
        yes: bool,
    },
    /// Add users or other groups to a group
    #[command(after_help = "\
Examples:
  hay group add acme staff user:ann
  hay group add acme everyone group:staff group:interns")]
    Add {
        /// Tenant name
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
        /// Tenant name
        tenant: String,
        /// Group name
        group: String,
        /// user:NAME or group:NAME
        #[arg(required = true, value_name = "MEMBER")]
        members: Vec<String>,
    },
}
