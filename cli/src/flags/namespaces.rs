//! Flags of `hay namespace`.

use clap::Subcommand;
use clap::builder::PossibleValuesParser;

use super::permissions::Permission;
use super::tenants::QuotaArgs;

/// `hay namespace …`.
#[derive(Debug, Clone, Subcommand)]
pub enum NamespaceCommand {
    /// Create a shared namespace, mounted at /shared/NAME in each member's tree
    #[command(after_help = "\
Examples:
  hay namespace create consortium --member acme --member globex
  hay namespace create lab --member acme=editor --default-permission viewer
  hay namespace create lab --owner initech --member acme

Your tenant owns the namespace and manages its members; an administrator can choose another --owner.
Other tenants are invited and must accept with `hay namespace join`. Tenants added by an administrator
become members immediately.

A namespace has its own quota and does not count against any tenant's. A tenant with a hard quota must
therefore ask an administrator to create one.")]
    Create {
        /// Namespace name
        name: String,
        /// Tenant to invite, optionally with =viewer, =editor or =owner; can be repeated
        #[arg(long = "member", value_name = "TENANT[=PERMISSION]")]
        members: Vec<String>,
        /// Permission for members that are added without one
        #[arg(long, value_parser = PossibleValuesParser::new(["viewer", "editor"]), default_value = "viewer")]
        default_permission: String,
        /// Owning tenant (administrators only); defaults to your own
        #[arg(long, value_name = "TENANT")]
        owner: Option<String>,
    },
    /// List the shared namespaces that your tenant has joined or is invited to
    #[command(after_help = "\
Examples:
  hay namespace list
  hay namespace list --json | jq -r '.namespaces[].path'

Administrators see all namespaces in the cluster.")]
    List,
    /// Show a shared namespace's usage and members
    #[command(after_help = "Example:\n  hay namespace show consortium")]
    Show {
        /// Namespace name
        name: String,
    },
    /// Permanently delete a shared namespace and its contents
    #[command(after_help = "\
Examples:
  hay namespace delete consortium --dry-run
  hay namespace delete consortium --yes

The namespace disappears from all members' trees immediately. Its contents are removed in the background.")]
    Delete {
        /// Namespace name
        name: String,
        /// Only show what would be deleted
        #[arg(long)]
        dry_run: bool,
        /// Do not ask for confirmation
        #[arg(long, short)]
        yes: bool,
    },
    /// Invite a tenant, or change a member's permission
    #[command(after_help = "\
Examples:
  hay namespace add-member consortium umbrella
  hay namespace add-member consortium acme --permission editor")]
    AddMember {
        /// Namespace name
        name: String,
        /// Tenant to invite or update
        tenant: String,
        /// Permission to grant; defaults to the namespace's default permission
        #[arg(long, value_enum)]
        permission: Option<Permission>,
    },
    /// Remove a member, revoking its access immediately
    #[command(after_help = "Example:\n  hay namespace remove-member consortium umbrella")]
    RemoveMember {
        /// Namespace name
        name: String,
        /// Tenant to remove
        tenant: String,
    },
    /// Accept an invitation and mount the namespace at /shared/NAME
    #[command(after_help = "\
Example:
  hay namespace join consortium
  hay ls /shared/consortium

A 409 error means that this path already exists in your tree. Rename it first.")]
    Join {
        /// Namespace name
        name: String,
    },
    /// Leave a namespace, decline an invitation, or remove a dead mount; no files are deleted
    #[command(after_help = "Example:\n  hay namespace leave consortium")]
    Leave {
        /// Namespace name
        name: String,
    },
    /// Show a shared namespace's quota, or set it (administrators only)
    #[command(after_help = "\
Examples:
  hay namespace quota consortium
  hay namespace quota consortium --bytes 500GB --objects 1000000")]
    Quota {
        /// Namespace name
        name: String,
        /// The limits to set.
        #[command(flatten)]
        limits: QuotaArgs,
    },
}
