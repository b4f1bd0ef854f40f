//! Flags of `hay link`.

use clap::Args;

use super::permissions::Permission;

/// `hay link`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Examples:
  hay link /tenant:acme/reports/2026.pdf /from-acme/report.pdf
  hay link /reports /tenant:acme/from-us/reports
  hay link /drafts /tenant:acme/drafts --permission editor

In the first example, you link to another tenant's file from your own tree. In the others, you place a
link in acme's tree, which requires write access to that directory.

Access is checked at SOURCE each time the link is used. When you link to your own files, the other tenant
is also granted --permission unless it already has it. That access outlives the link: `hay rm` removes
only the link, and `hay permission revoke` ends the access.")]
pub struct LinkArgs {
    /// Path that the link points to, in your tree or another tenant's
    pub source: String,
    /// Path of the new link, in the other of the two trees
    pub target: String,
    /// Minimum permission on SOURCE for the tenant that receives the link
    #[arg(long, value_enum, default_value = "viewer")]
    pub permission: Permission,
}
