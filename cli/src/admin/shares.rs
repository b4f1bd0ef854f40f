//! `hay share …` and `hay import`.

use std::io::{self, Read};
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use hay_api as api;
use hay_command::{CommandError, Context, Exit};
use hay_common::ids::ShareId;
use hay_common::model::EntryKind;
use hay_common::shell;
use hay_common::text::escape_controls;
use hay_common::text_file;
use hay_common::units::{format_bytes, pluralize};
use hay_http_client::ApiError;
use hay_http_client::remote::RemotePath;
use serde_json::json;

use crate::limits::SECRET_FILE_BYTES_MAX;
use crate::support::display::{comma_separated, optional, print, table_of, text, variant_name};
use crate::support::lookup::stat_file_or_directory;
use crate::support::paging::all_pages;
use crate::support::prompt::{Confirmation, confirm, dry_run_help};

/// `hay share …`.
#[derive(Debug, Clone, Subcommand)]
pub enum ShareCommand {
    /// Share a file or directory and print its secret reference, which is shown only once
    #[command(after_help = "\
Examples:
  hay share create /reports/2026.pdf --to acme
  hay share create /photos --to acme --to initech --expires 2026-12-31
  hay share create /plans --password-file secret.txt --json | jq -r .share_ref

Give the reference to the recipients, who pass it to `hay import`. Importing copies no data. Imported
files belong to the importer, and your later changes do not affect them. `hay share revoke` makes them
unreadable, unless the share was created with --keep.

The share offers the files that are there now. Imports leave out a file that is added, changed, moved or
restored later.

Without --to, any tenant that has the reference can import it.")]
    Create(ShareArgs),
    /// List a tenant's shares
    #[command(after_help = "\
Examples:
  hay share list
  hay share list --tenant acme
  hay share list --json | jq -r '.shares[] | select(.expired) | .id'")]
    List {
        /// Tenant to list (administrators only); defaults to your own
        #[arg(long, value_name = "NAME")]
        tenant: Option<String>,
    },
    /// List the contents that a tenant imported, or that others imported from it
    #[command(after_help = "\
Examples:
  hay share contents
  hay share contents --to-others
  hay share contents --json | jq -r '.contents[].content_hash'

A content is listed from its import until the importer has no file that uses it.")]
    Contents(SharedContentsArgs),
    /// Revoke a share, immediately blocking new imports and reads of imported files
    #[command(after_help = "\
Examples:
  hay share revoke 5b0c6f0e-6f57-4c5e-9d7e-2f1f0f3a8d11 --dry-run
  hay share revoke 5b0c6f0e-6f57-4c5e-9d7e-2f1f0f3a8d11 --yes

`hay share list` shows the ids. Files imported from a share created with --keep stay readable.")]
    #[command(mut_args = dry_run_help("Only show the share and the effect on imported files"))]
    Revoke {
        /// Share id
        id: ShareId,
        /// Tenant that owns the share (administrators only); defaults to your own
        #[arg(long, value_name = "NAME")]
        tenant: Option<String>,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

/// `hay share contents`.
#[derive(Debug, Clone, Args)]
pub struct SharedContentsArgs {
    /// Tenant to list (administrators only); defaults to your own
    #[arg(long, value_name = "NAME")]
    pub tenant: Option<String>,
    /// List the contents that others imported from the tenant
    #[arg(long)]
    pub to_others: bool,
    /// List only the content with this hash
    #[arg(long, value_name = "SHA-256")]
    pub hash: Option<String>,
}

/// `hay share create`.
#[derive(Debug, Clone, Args)]
pub struct ShareArgs {
    /// File or directory to share
    pub path: String,
    /// Tenant that may import the share, e.g. acme or tenant:acme; can be repeated
    #[arg(long = "to", value_name = "TENANT")]
    pub tenants: Vec<String>,
    /// Deadline for imports: a duration such as 7d, a date (to the end of that day in UTC) or a time such as
    /// 2026-12-31T12:00:00Z
    #[arg(long, value_name = "TIME")]
    pub expires: Option<String>,
    /// Maximum number of imports
    #[arg(long, value_name = "N")]
    pub max_imports: Option<u64>,
    /// File with a password that importers must provide, or `-` for stdin
    #[arg(long, value_name = "FILE")]
    pub password_file: Option<PathBuf>,
    /// Keep imported files readable after the share is revoked
    #[arg(long)]
    pub keep: bool,
}

/// `hay import`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Examples:
  hay import hays_0f3c… /from-acme/report.pdf
  hay import hays_0f3c… /from-acme/photos --password-file secret.txt

PATH must not exist. The imported files belong to your tenant and count against its quota; no data is
copied. If the owner revokes the share, reads fail with `share_withdrawn`, and the files can only be
renamed, replaced or removed.")]
pub struct ImportArgs {
    /// Share reference received from another tenant
    pub reference: String,
    /// Destination path
    pub path: String,
    /// File with the share's password, or `-` for stdin
    #[arg(long, value_name = "FILE")]
    pub password_file: Option<PathBuf>,
}

/// Runs a subcommand of `hay share`.
pub async fn run(command: ShareCommand, context: Context) -> Result<Exit, CommandError> {
    match command {
        ShareCommand::Create(args) => create(args, context).await,
        ShareCommand::List { tenant } => list(&tenant.unwrap_or_default(), context).await,
        ShareCommand::Contents(args) => list_contents(args, context).await,
        ShareCommand::Revoke { id, tenant, confirmation } => {
            revoke(id, &tenant.unwrap_or_default(), confirmation, context).await
        }
    }
}

/// Creates a share and prints its reference, the secret token with which other tenants import it.
async fn create(args: ShareArgs, context: Context) -> Result<Exit, CommandError> {
    let path = RemotePath::parse_argument(&args.path)?;
    let password = args.password_file.as_deref().map(read_password).transpose()?;
    let stat = stat_file_or_directory(&context, &path).await.map_err(|error| error.about(&path.display()))?;
    let path = if stat.kind == EntryKind::Directory { path.as_directory() } else { path };
    let request = api::CreateShareRequest {
        path: path.as_str().to_owned(),
        expires_at: args.expires,
        allowed_tenants: Some(args.tenants).filter(|tenants| !tenants.is_empty()),
        permissions: None,
        max_imports: args.max_imports,
        password,
        on_revoke: if args.keep { api::OnRevoke::Keep } else { api::OnRevoke::Withdraw },
    };
    let created = context.client.create_share(&request).await;
    let created = created.map_err(|error| CommandError::from(error).about(&path.display()))?;
    if created.share.expired {
        context.out.note("hay: the share has already expired, so it cannot be imported");
    }
    print(context.out, &created, |created| text(&created.share_ref))?;
    if !context.out.json() {
        let revoke = revoke_command(&created.share.id.to_string(), &path);
        context.out.note(format_args!(
            "hay: this reference will not be shown again; revoke the share with `{revoke}`"
        ));
    }
    Ok(Exit::Ok)
}

/// Returns the shell command that revokes the share `id` of `path`.
fn revoke_command(id: &str, path: &RemotePath) -> String {
    let Some(name) = path.tenant() else { return format!("hay share revoke {id}") };
    format!("hay share revoke {id} --tenant {}", shell::word(name))
}

/// Reads a password from the first line of a file, or of stdin for `-`.
pub(super) fn read_password(file: &Path) -> Result<String, CommandError> {
    let name = escape_controls(&file.display().to_string());
    let io_error = |error: io::Error| CommandError::local(format!("{name}: {error}"));
    let source: Box<dyn Read> = match file == Path::new("-") {
        true => Box::new(io::stdin()),
        false => Box::new(std::fs::File::open(file).map_err(io_error)?),
    };
    let contents = text_file::read_bytes(source, SECRET_FILE_BYTES_MAX).map_err(io_error)?;
    match text_file::first_line(&contents).map_err(io_error)?.as_str() {
        "" => Err(CommandError::usage(format!(
            "the first line of {name} is empty; it must contain the password"
        ))),
        password => Ok(password.to_owned()),
    }
}

/// Fetches all shares of a tenant. An empty name means the caller's tenant.
async fn all_shares(tenant: &str, context: &Context) -> Result<Vec<api::Share>, ApiError> {
    all_pages(async |after| {
        let page = context.client.shares(tenant, after).await?;
        Ok((page.shares, page.next.map(|id| id.to_string())))
    })
    .await
}

/// Lists a tenant's shares. An empty name means the caller's tenant.
async fn list(tenant: &str, context: Context) -> Result<Exit, CommandError> {
    let shares = all_shares(tenant, &context).await?;
    let header = ["PATH", "TO", "IMPORTS", "EXPIRES", "ON REVOKE", "ID"];
    print(context.out, &json!({ "shares": shares }), |_| table_of(header, &shares, row))
}

fn row(share: &api::Share) -> [String; 6] {
    let importers = match share.allowed_tenants.as_deref() {
        None | Some([]) => "any tenant".to_owned(),
        Some(names) => comma_separated(names.iter().map(|name| name.trim_start_matches("tenant:"))),
    };
    let imports = match share.max_imports {
        Some(max) => format!("{} of {max}", share.imports),
        None => share.imports.to_string(),
    };
    let expires = match optional(share.expires_at.as_ref()) {
        _ if share.missing => "missing: moved, deleted or changed".to_owned(),
        _ if share.locked => "locked: too many wrong passwords".to_owned(),
        expiry if share.expired => format!("{expiry} (expired)"),
        expiry => expiry,
    };
    [text(&share.path), importers, imports, expires, variant_name(share.on_revoke), text(share.id)]
}

/// Lists the contents that a tenant imported, or that others imported from it.
async fn list_contents(args: SharedContentsArgs, context: Context) -> Result<Exit, CommandError> {
    let (tenant, hash) =
        (args.tenant.as_deref().unwrap_or_default(), args.hash.as_deref().unwrap_or_default());
    let contents = all_pages(async |after| {
        let page = context.client.shared_contents(tenant, args.to_others, hash, after).await?;
        Ok((page.contents, page.next))
    })
    .await?;
    let direction = if args.to_others { "TO TENANT" } else { "FROM TENANT" };
    print(context.out, &json!({ "contents": contents }), |_| {
        table_of(["CONTENT", "SIZE", direction, "SHARE", "SINCE"], &contents, |content| {
            let size = format_bytes(content.size.into());
            [
                text(&content.content_hash),
                size,
                text(content.tenant),
                text(&content.share_type),
                text(&content.since),
            ]
        })
    })
}

/// Revokes a share. An empty tenant name means the caller's tenant. Looks the share up before asking for
/// confirmation, so a wrong id changes nothing.
async fn revoke(
    id: ShareId,
    tenant: &str,
    Confirmation { dry_run, yes }: Confirmation,
    context: Context,
) -> Result<Exit, CommandError> {
    let shares = all_shares(tenant, &context).await?;
    let Some(share) = shares.iter().find(|share| share.id == id) else {
        let message = format!("share {id} does not exist; see `hay share list`");
        return Err(CommandError { exit: Exit::NotFound, code: "not_found".into(), message });
    };
    let path = text(&share.path);
    let effect = match share.on_revoke {
        api::OnRevoke::Keep => "remain readable",
        api::OnRevoke::Withdraw => "become unreadable",
    };
    if dry_run {
        let result = json!({ "dry_run": true, "would_revoke": share });
        return print(context.out, &result, |_| {
            format!("would revoke share {id} of {path}; imported files would {effect}")
        });
    }
    let question = format!("Permanently revoke share {id} of {path}? Imported files will {effect}.");
    confirm(
        yes,
        &question,
        "revoking a share is permanent, and there is no terminal to confirm on; add --yes",
        "the share was not revoked",
    )?;
    context.client.revoke_share(tenant, id).await?;
    print(context.out, &json!({ "revoked": id }), |_| format!("revoked share {id}"))
}

/// Imports another tenant's share.
pub async fn import(args: ImportArgs, context: Context) -> Result<Exit, CommandError> {
    let path = RemotePath::parse_argument(&args.path)?;
    let request = api::ImportRequest {
        share_ref: args.reference.trim().to_owned(),
        target_path: path.as_str().to_owned(),
        password: args.password_file.as_deref().map(read_password).transpose()?,
    };
    let result = context.client.import(&request).await;
    let result = result.map_err(|error| CommandError::from(error).about(&path.display()))?;
    if result.skipped > 0 {
        let files = pluralize(result.skipped, "file", "files");
        context.out.note(format_args!(
            "hay: skipped {files} that the share does not offer, or whose destination already exists; for files \
             that were added or changed after the share was created, ask its owner for a new reference"
        ));
    }
    print(context.out, &result, |result| {
        let files = pluralize(result.files, "file", "files");
        format!("imported {files} ({}) to /{}", format_bytes(result.bytes), text(&result.path))
    })?;
    Ok(if result.skipped > 0 { Exit::Partial } else { Exit::Ok })
}

#[cfg(test)]
mod tests {
    use hay_http_client::mock::{Step, response};
    use serde_json::Value;

    use super::*;
    use crate::admin::testing::{MockGateway, NO_CONTENT, TIME, YES, merged, parse, uuid};

    fn sample_share(overrides: Value) -> Value {
        let share = json!({
            "id": uuid(1), "path": "a", "created": TIME, "expired": false, "permissions": ["viewer"], "imports": 1,
            "password": false, "locked": false, "on_revoke": "keep",
        });
        merged(share, overrides)
    }

    #[tokio::test]
    async fn directory_is_shared_without_a_trailing_slash() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("password");
        std::fs::write(&file, "secret word\nand more\n").unwrap();
        let stat = response("200 OK", "x-haystore-type: directory\r\n", b"");
        let created = response(
            "201 Created",
            "",
            sample_share(json!({ "share_ref": "hays_00" })).to_string().as_bytes(),
        );
        let gateway = MockGateway::with_script(vec![Step::Respond(stat), Step::Respond(created)]).await;
        let args = ShareArgs {
            path: "/photos".to_owned(),
            tenants: vec!["acme".to_owned()],
            expires: None,
            max_imports: Some(2),
            password_file: Some(file),
            keep: false,
        };
        assert_eq!(create(args, gateway.context()).await, Ok(Exit::Ok));
        let expected = json!({
            "path": "photos/", "allowed_tenants": ["acme"], "expires_at": null, "max_imports": 2,
            "password": "secret word", "on_revoke": "withdraw",
        });
        assert_eq!(gateway.body(1), expected);
    }

    #[tokio::test]
    async fn revoke_looks_up_the_share_first() {
        let page = json!({ "shares": [sample_share(json!({}))] });
        let gateway = MockGateway::start([page.clone(), page.clone(), page, NO_CONTENT]).await;
        let revoke =
            async |id: u8, flags| revoke(uuid(id).parse().unwrap(), "acme", flags, gateway.context()).await;
        assert_eq!(revoke(2, YES).await.unwrap_err().exit, Exit::NotFound);
        assert_eq!(revoke(1, Confirmation { dry_run: true, ..YES }).await, Ok(Exit::Ok));
        assert_eq!(revoke(1, YES).await, Ok(Exit::Ok));
        let list = "GET /api/nfs/shares?after=&tenant=acme";
        let delete = format!("DELETE /api/nfs/shares/{}?tenant=acme", uuid(1));
        assert_eq!(gateway.requests(), [list, list, list, &delete]);
    }

    #[test]
    fn revoke_command_names_and_quotes_the_tenant() {
        for (path, expected) in [
            ("/photos", "hay share revoke 0a"),
            ("/tenant:acme/photos/", "hay share revoke 0a --tenant acme"),
            ("/tenant:Bob's firm/a", r#"hay share revoke 0a --tenant "Bob's firm""#),
        ] {
            assert_eq!(revoke_command("0a", &RemotePath::parse_argument(path).unwrap()), expected);
        }
    }

    #[test]
    fn row_shows_importers_count_and_expiry() {
        let share = parse(sample_share(json!({
            "expires_at": TIME, "expired": true, "allowed_tenants": ["tenant:A", "tenant:C"], "max_imports": 3,
        })));
        assert_eq!(row(&share), ["a", "A, C", "1 of 3", &format!("{TIME} (expired)"), "keep", &uuid(1)]);
    }
}
