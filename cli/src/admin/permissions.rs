//! `hay permission …`.

use std::sync::OnceLock;

use clap::{Args, Subcommand, ValueEnum};
use hay_api as api;
use hay_command::{CommandError, Context, Exit};
use hay_http_client::remote::RemotePath;
use hay_http_client::{ApiError, Grantee};
use serde_json::json;

use super::grant_effects::{remaining_access, stronger_access};
use super::review::{self, ReviewCommand};
use super::shared_with_me::suggest_shared;
use crate::support::display::{optional, print, table_of, text};
use crate::support::paging::all_pages;

/// A level of access to a file, or to a directory and everything below it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Permission {
    /// Read and list
    Viewer,
    /// Read, list and write
    Editor,
    /// Read, list, write and grant access
    Owner,
}

impl Permission {
    /// The name of the permission in the HTTP API.
    pub fn name(self) -> &'static str {
        match self {
            Self::Viewer => "viewer",
            Self::Editor => "editor",
            Self::Owner => "owner",
        }
    }
}

/// The recipient of a grant.
#[derive(Debug, Clone, Args)]
pub struct GranteeArgs {
    /// Grantee: another tenant (acme or tenant:acme), your own user or group (user:ann, group:staff), or
    /// `everybody` for any authenticated caller
    #[arg(long, value_name = "GRANTEE")]
    pub to: String,
    /// Id of a single key, user or group of that tenant. Its managers can find ids with `hay key list`, `hay
    /// user list` and `hay group list`, and a key's holder with `/api/nfs/whoami`
    #[arg(long, value_name = "ID")]
    pub key: Option<String>,
}

/// `hay permission …`.
#[derive(Debug, Clone, Subcommand)]
pub enum PermissionCommand {
    /// Grant a tenant, user, group or everybody access to a file or directory
    #[command(after_help = "\
Examples:
  hay permission grant /reports --to tenant:acme
  hay permission grant /inbox --to tenant:acme --permission editor \\
      --expires 2026-12-31
  hay permission grant /public --to everybody
  hay permission grant /plans --to group:staff --permission editor

In the first example, acme sees the directory as /tenant:NAME/reports, where NAME is your tenant. A grant
on a directory covers everything below it, including future files. A grant follows its file or directory
through renames, and does not pass to another one that takes the path.

A grant opens the snapshots and trash items that are saved from then on. Granting
again, also another permission, keeps that start.")]
    Grant {
        /// File or directory
        path: String,
        /// The grantee.
        #[command(flatten)]
        to: GranteeArgs,
        /// Permission to grant
        #[arg(long, value_enum, default_value = "viewer")]
        permission: Permission,
        /// Expiry: a duration such as 7d, a date (valid to the end of that day in UTC) or a time such as
        /// 2026-12-31T18:00:00Z
        #[arg(long, value_name = "WHEN")]
        expires: Option<String>,
        /// Also open the earlier snapshots and trash items that you can open, with the files that have since
        /// been moved or deleted
        #[arg(long)]
        include_earlier: bool,
    },
    /// Revoke a grant, effective immediately
    #[command(after_help = "\
Examples:
  hay permission revoke /reports --to tenant:acme
  hay permission revoke /inbox --to tenant:acme --permission editor

Grants on parent directories still apply; `hay permission list /reports` shows them.")]
    Revoke {
        /// File or directory that has the grant
        path: String,
        /// The grantee.
        #[command(flatten)]
        to: GranteeArgs,
        /// Revoke only this permission instead of all that the grantee has on the path
        #[arg(long, value_enum)]
        permission: Option<Permission>,
    },
    /// Check whether you or another grantee have a permission
    #[command(after_help = "\
Examples:
  hay permission check /tenant:partner/reports --permission editor
  hay permission check /reports/2026.pdf --to tenant:acme && echo allowed

The exit code is 0 if access is allowed and 1 if it is denied.")]
    Check {
        /// File or directory
        path: String,
        /// Permission to check
        #[arg(long, value_enum, default_value = "viewer")]
        permission: Permission,
        /// Check this grantee instead of yourself; same syntax as in `hay permission grant`
        #[arg(long, value_name = "GRANTEE")]
        to: Option<String>,
        /// Id of a single key, user or group of that tenant
        #[arg(long, value_name = "ID", requires = "to")]
        key: Option<String>,
    },
    /// List the grants on a path and its parent directories, or in the entire tree
    #[command(after_help = "\
Examples:
  hay permission list
  hay permission list /reports/2026.pdf
  hay permission list --json \\
      | jq -r '.permissions[] | select(.to == \"everybody\") | .path'

Each grant is listed under the present path of its file or directory.")]
    List {
        /// File or directory
        path: Option<String>,
    },
    #[command(flatten)]
    Review(ReviewCommand),
}

/// Runs a permission subcommand.
pub async fn run(command: PermissionCommand, context: Context) -> Result<Exit, CommandError> {
    let (client, out) = (&context.client, context.out);
    match command {
        PermissionCommand::Review(command) => review::run(command, &context).await,
        PermissionCommand::Grant { path, to, permission, expires, include_earlier } => {
            let path = RemotePath::parse_argument(&path)?;
            let request = api::GrantRequest {
                path: path.absolute(),
                permission: permission.name().to_owned(),
                to: to.to.clone(),
                principal: to.key.clone(),
                expires_at: expires,
                include_earlier,
            };
            let grant = client.create_grant(&request).await;
            let grant = grant.map_err(|error| CommandError::from(error).about(&path.display()))?;
            let until =
                grant.expires_at.as_ref().map(|expiry| format!(" until {expiry}")).unwrap_or_default();
            let remaining = note_remaining(
                stronger_access(&path, grantee(&to), permission.name(), &context).await,
                &context,
            );
            print(out, &GrantReport { grant, remaining }, |_| {
                format!("granted {} on {} to {}{until}", permission.name(), path.display(), to.to)
            })
        }
        PermissionCommand::Revoke { path, to, permission } => {
            let (path, permission) =
                (RemotePath::parse_argument(&path)?, permission.map(|level| level.name()));
            let revoked = client.revoke(&path, grantee(&to), permission).await;
            revoked.map_err(|error| CommandError::from(error).about(&path.display()))?;
            let remaining = note_remaining(remaining_access(&path, grantee(&to), &context).await, &context);
            let all = if remaining.is_empty() { "all permissions" } else { "the direct grants" };
            let report =
                json!({ "revoked": { "path": path.display(), "to": to.to }, "remaining": remaining });
            print(out, &report, |_| {
                format!("revoked {} on {} from {}", permission.unwrap_or(all), path.display(), to.to)
            })
        }
        PermissionCommand::Check { path, permission, to, key } => {
            let path = RemotePath::parse_argument(&path)?;
            let subject = to.as_deref().map(|to| Grantee { to, principal: key.as_deref() });
            let check = client.check_permission(&path, permission.name(), subject).await;
            let check = check.map_err(|error| CommandError::from(error).about(&path.display()))?;
            print(out, &check, |check| if check.allowed { "yes" } else { "no" }.to_owned())?;
            Ok(if check.allowed { Exit::Ok } else { Exit::Failed })
        }
        PermissionCommand::List { path } => {
            suggest_shared(context, async |context| list(path.as_deref(), &context).await).await
        }
    }
}

#[derive(serde::Serialize)]
struct GrantReport {
    #[serde(flatten)]
    grant: api::CreatedGrant,
    remaining: Vec<String>,
}

/// The change has been made, so a failed check does not fail the command.
fn note_remaining(found: Result<Vec<String>, ApiError>, context: &Context) -> Vec<String> {
    let remaining =
        found.unwrap_or_else(|error| vec![format!("cannot check which other access remains: {error}")]);
    remaining.iter().for_each(|line| context.out.note(format!("hay: {}", text(line))));
    remaining
}

fn grantee(args: &GranteeArgs) -> Grantee<'_> {
    Grantee { to: &args.to, principal: args.key.as_deref() }
}

async fn list(path: Option<&str>, context: &Context) -> Result<Exit, CommandError> {
    let path = path.map(RemotePath::parse_argument).transpose()?;
    let s3 = OnceLock::new();
    let grants = all_pages(async |after| {
        let page = context.client.permissions(path.as_ref(), after).await?;
        s3.get_or_init(|| page.s3);
        Ok((page.permissions, page.next))
    })
    .await?;
    let s3 = s3.into_inner().flatten();
    if s3.as_ref().is_some_and(|s3| !s3.complete) {
        context.out.note(
            "hay: some bucket policies and ACLs are not listed; an owner of a bucket sees all with its path",
        );
    }
    print(context.out, &json!({ "permissions": grants, "s3": s3 }), |_| {
        let grants =
            table_of(["PATH", "PERMISSION", "GRANTEE", "KEY", "EXPIRES", "GRANTED"], &grants, |grant| {
                [
                    text(format_args!("/{}", grant.path)),
                    text(&grant.permission),
                    text(&grant.to),
                    optional(grant.principal),
                    optional(grant.expires_at.as_ref()),
                    text(&grant.granted_at),
                ]
            });
        match s3.as_ref().filter(|s3| !s3.rules.is_empty()) {
            Some(s3) => format!("{grants}\n\nBucket policies and ACLs:\n{}", rules_table(&s3.rules)),
            None => grants.to_string(),
        }
    })
}

fn rules_table(rules: &[api::S3AccessRule]) -> impl std::fmt::Display {
    table_of(["PATH", "SOURCE", "EFFECT", "TO", "ACTIONS", "RESOURCES"], rules, |rule| {
        [
            text(format_args!("/{}", rule.path)),
            text(&rule.source),
            text(format_args!("{}{}", rule.effect, if rule.conditional { " (conditional)" } else { "" })),
            text(&rule.to),
            text(&rule.actions),
            optional(rule.resources.as_ref()),
        ]
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::testing::{MockGateway, NO_CONTENT, parse_command};
    use crate::syntax::Command;

    #[tokio::test]
    async fn commands_send_their_arguments() {
        let granted = json!({ "path": "a b", "permission": "editor", "to": "tenant:x&y" });
        let no = || json!({ "allowed": false });
        let page = || json!({ "permissions": [], "next": null });
        let gateway =
            MockGateway::start([granted, no(), NO_CONTENT, page(), page(), no(), no(), no(), no()]).await;
        let run = async |arguments: &[&str]| {
            let Command::Permission(command) = parse_command(&[&["permission"], arguments].concat()) else {
                panic!("wrong command")
            };
            run(command, gateway.context()).await
        };
        let to = ["/a b", "--to", "tenant:x&y"];
        let options = ["--permission", "editor", "--expires", "2026-12-31"];
        assert_eq!(run(&[&["grant"][..], &to, &options].concat()).await, Ok(Exit::Ok));
        assert_eq!(run(&[&["revoke"][..], &to].concat()).await, Ok(Exit::Ok));
        assert_eq!(run(&["check", "/a b", "--permission", "editor"]).await, Ok(Exit::Failed));
        let expected = json!({
            "path": "/a b", "permission": "editor", "to": "tenant:x&y", "principal": null, "expires_at": "2026-12-31"
        });
        assert_eq!(gateway.body(0), expected);
        let expected = [
            "DELETE /api/nfs/permissions?path=%2Fa%20b&to=tenant%3Ax%26y",
            "GET /api/nfs/permissions/check?path=%2Fa%20b&permission=editor",
        ];
        assert_eq!([2, 8].map(|index| gateway.requests()[index].clone()), expected);
        assert!(gateway.has_idempotency_key(2));
    }
}
