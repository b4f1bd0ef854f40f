//! `hay key …`.

use std::fs::File;
use std::io::{ErrorKind, IoSlice, IsTerminal};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Subcommand;
use hay_api as api;
use hay_command::{CommandError, Context, Exit};
use hay_common::disk::{OpenMode, RealDisk};
use hay_common::limits::ISSUED_TOKEN_TTL_MAX;
use hay_common::shell;
use hay_common::text_file;
use hay_common::units::parse_duration;
use hay_http_client::ApiError;
use hay_s3::access_key::AccessKey;
use hay_s3::documents::policy::session::parse_for_key;
use hay_s3::key_file::Ambiguous;
use hay_s3::limits::POLICY_BYTES_MAX;
use hay_settings::credentials::CredentialsFile;
use serde::Serialize;
use serde_json::json;

use super::own_tenant;
use super::users::state_name;
use crate::support::display::{optional, print, table_of, text, variant_name};
use crate::support::paging::all_pages;
use crate::support::prompt::{Confirmation, confirm, dry_run_help};

/// The owner, name and limits of a new key.
#[derive(Debug, Clone, clap::Args)]
pub struct NewKeyFlags {
    /// Tenant name; a manager may omit it
    tenant: String,
    /// Key name
    name: String,
    /// User who owns the key; by default it is a tenant key, with access to the entire tree
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Allow only reading and listing
    #[arg(long)]
    read_only: bool,
    /// Expiry: a duration such as 7d, a date (valid to the end of that day in UTC) or a time such as
    /// 2026-12-31T18:00:00Z
    #[arg(long, value_name = "WHEN")]
    pub expires: Option<String>,
    /// File with an IAM policy in JSON that narrows the key's access; the key then signs only S3 requests, and
    /// the policy cannot change
    #[arg(long, value_name = "FILE")]
    policy: Option<PathBuf>,
}

impl NewKeyFlags {
    fn read_policy(&self) -> Result<Option<String>, CommandError> {
        let Some(path) = &self.policy else { return Ok(None) };
        let unusable = |cause: String| CommandError::usage(format!("--policy {}: {cause}", path.display()));
        let policy = text_file::read_path(path, POLICY_BYTES_MAX as u64)
            .map_err(|error| unusable(error.to_string()))?;
        parse_for_key(&policy).map_err(|failure| unusable(failure.message))?;
        Ok(Some(policy))
    }

    fn request(self) -> api::CreateKeyRequest {
        let Self { tenant, name, user, read_only, expires, policy: _ } = self;
        let access = if read_only { api::Access::Read } else { api::Access::Write };
        api::CreateKeyRequest {
            tenant: Some(tenant),
            name,
            access,
            user,
            expires_at: expires,
            create_user: false,
        }
    }
}

/// `hay key …`.
#[derive(Debug, Clone, Subcommand)]
pub enum KeyCommand {
    /// List a tenant's keys, with their last use to within about an hour
    #[command(
        after_help = "Example:\n  hay key list acme\n\nWith --json, the list includes the text of each key's policy."
    )]
    List {
        /// Tenant name; a manager may omit it
        tenant: String,
    },
    /// Create a key and print its token, which is shown only once
    #[command(after_help = "\
Examples:
  hay key create acme laptop --save acme.toml
  hay --credentials acme.toml ls /
  hay key create acme backup --read-only --expires 2026-12-31
  hay key create acme ann-laptop --user ann --save ann.toml
  hay key create acme uploader --policy uploads-only.json
  HAY_TOKEN=$(hay key create acme job-17) hay put result.csv /results/17.csv

If the token is lost, `hay key rotate` issues a new one. A tenant key has access to the tenant's tree and
to whatever other tenants grant it. A user's key has that user's access.")]
    Create {
        #[command(flatten)]
        key: NewKeyFlags,
        /// Write the server URL and token to a new credentials file instead of printing the token
        #[arg(long, value_name = "FILE")]
        save: Option<PathBuf>,
    },
    /// Import an S3 access key id and secret, so that an application keeps its settings
    #[command(after_help = "\
Examples:
  hay key import acme app --file app.env
  hay key import acme ann-laptop --user ann --file credentials.json
  hay key import acme app --replace --file corrected.env

The input has one key: a line ID:SECRET, an environment file, an AWS, rclone or s3cmd profile, AWS's CSV, or
AWS's or MinIO's JSON. The secret only signs S3 requests; it is not a token. An id can be imported only once,
even if its key is revoked, so correct a wrong secret with --replace.")]
    Import {
        #[command(flatten)]
        key: NewKeyFlags,
        /// File with the id and secret, or - for standard input
        #[arg(long, value_name = "FILE", default_value = "-")]
        file: PathBuf,
        /// Replace the secret of the imported key that has this name, user and id. Its sessions and presigned
        /// URLs end, and it can never have the old secret again
        #[arg(long, conflicts_with_all = ["read_only", "expires", "policy"])]
        replace: bool,
    },
    /// Generate and print a new secret for a key; the old one stays valid for an overlap period
    #[command(after_help = "\
Examples:
  hay key rotate acme backup --save new.toml
  hay key rotate acme backup --overlap 0s

Clients must switch to the new secret before the overlap ends. After a leak, use --overlap 0s to
invalidate all older secrets immediately. Public links end with the secret that created them.")]
    Rotate {
        /// Tenant name; a manager may omit it
        tenant: String,
        /// Key name
        name: String,
        /// How long older secrets stay valid, e.g. 12h; defaults to one day
        #[arg(long, value_name = "TIME", value_parser = parse_duration)]
        overlap: Option<Duration>,
        /// Write the server URL and token to a new credentials file instead of printing the token
        #[arg(long, value_name = "FILE")]
        save: Option<PathBuf>,
    },
    /// Print a temporary token with your key's access
    #[command(after_help = "\
Examples:
  hay key token --ttl 15m
  HAY_TOKEN=$(hay key token) ./report.sh

Give the token to a one-off job instead of your key. It becomes invalid as soon as the key is revoked. It
cannot be used to create keys or issue further tokens.")]
    Token {
        /// Lifetime of the token, up to 12h; defaults to 1h
        #[arg(long, value_name = "TIME", value_parser = parse_ttl)]
        ttl: Option<Duration>,
    },
    /// Disable a key until it is enabled again, with its tokens, sessions and links
    #[command(after_help = "Example:\n  hay key disable acme laptop")]
    Disable {
        /// Tenant name; a manager may omit it
        tenant: String,
        /// Key name
        name: String,
    },
    /// Enable a disabled key; credentials that have not expired work again
    #[command(after_help = "Example:\n  hay key enable acme laptop")]
    Enable {
        /// Tenant name; a manager may omit it
        tenant: String,
        /// Key name
        name: String,
    },
    /// Revoke a key, invalidating its token immediately
    #[command(after_help = "\
Examples:
  hay key revoke acme laptop --dry-run
  hay key revoke acme laptop --yes")]
    #[command(mut_args = dry_run_help("Only show the key that would be revoked"))]
    Revoke {
        /// Tenant name; a manager may omit it
        tenant: String,
        /// Key name
        name: String,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

fn parse_ttl(text: &str) -> Result<Duration, String> {
    let ttl = parse_duration(text).map_err(|error| error.to_string())?;
    if ttl.as_secs() == 0 || ttl > ISSUED_TOKEN_TTL_MAX {
        return Err("the lifetime must be between 1s and 12h; create a key for longer access".to_owned());
    }
    Ok(ttl)
}

/// Runs a subcommand of `hay key`.
pub async fn run(mut command: KeyCommand, context: Context) -> Result<Exit, CommandError> {
    match &mut command {
        KeyCommand::List { tenant } => own_tenant::fill_in(tenant, None, &context).await?,
        KeyCommand::Create { key: NewKeyFlags { tenant, name, .. }, .. }
        | KeyCommand::Import { key: NewKeyFlags { tenant, name, .. }, .. }
        | KeyCommand::Rotate { tenant, name, .. }
        | KeyCommand::Disable { tenant, name }
        | KeyCommand::Enable { tenant, name }
        | KeyCommand::Revoke { tenant, name, .. } => {
            own_tenant::fill_in(tenant, Some(name), &context).await?
        }
        KeyCommand::Token { .. } => {}
    }
    match command {
        KeyCommand::List { tenant } => list(&tenant, context).await,
        KeyCommand::Create { key, save } => {
            let policy = key.read_policy()?;
            create(&key.request(), policy.as_deref(), save.as_deref(), context).await
        }
        KeyCommand::Import { key, file, replace: false } => import(key, &file, context).await,
        KeyCommand::Import { key, file, replace: true } => replace_secret(key, &file, context).await,
        KeyCommand::Rotate { tenant, name, overlap, save } => {
            rotate(&tenant, &name, overlap, save.as_deref(), context).await
        }
        KeyCommand::Disable { tenant, name } => set_disabled(&tenant, &name, true, &context).await,
        KeyCommand::Enable { tenant, name } => set_disabled(&tenant, &name, false, &context).await,
        KeyCommand::Token { ttl } => issue_token(ttl, context).await,
        KeyCommand::Revoke { tenant, name, confirmation } => {
            revoke(&tenant, &name, confirmation, context).await
        }
    }
}

async fn all_keys(tenant: &str, context: &Context) -> Result<Vec<api::Key>, ApiError> {
    all_pages(async |after| context.client.keys(tenant, after).await.map(|page| (page.keys, page.next))).await
}

fn access_level(key: &api::Key) -> String {
    if key.administrator { "administrator".to_owned() } else { variant_name(key.access) }
}

#[derive(Serialize)]
struct ListedKey<'a> {
    #[serde(flatten)]
    key: &'a api::Key,
    #[serde(skip_serializing_if = "Option::is_none")]
    policy: Option<String>,
}

/// Lists a tenant's keys.
async fn list(tenant: &str, context: Context) -> Result<Exit, CommandError> {
    let keys = all_keys(tenant, &context).await?;
    let mut listed = Vec::new();
    for key in keys.iter().filter(|_| context.out.json()) {
        let policy = match key.has_policy {
            true => context.client.key_policy(tenant, &key.name).await?.policy,
            false => None,
        };
        listed.push(ListedKey { key, policy });
    }
    print(context.out, &json!({ "keys": listed }), |_| {
        let titles = [
            "NAME",
            "USER",
            "ACCESS",
            "CREATED",
            "EXPIRES",
            "ID",
            "S3 ACCESS KEY ID",
            "STATE",
            "LAST USED",
            "POLICY",
        ];
        table_of(titles, &keys, |key| {
            let (user, expires) = (optional(key.user.as_ref()), optional(key.expires_at.as_ref()));
            let access_key_id = optional(key.access_key_id.as_ref());
            [
                text(&key.name),
                user,
                access_level(key),
                text(&key.created),
                expires,
                text(key.id),
                access_key_id,
                state_name(key.disabled).to_owned(),
                optional(key.last_used.as_ref()),
                optional(key.has_policy.then_some("yes")),
            ]
        })
    })
}

async fn set_disabled(
    tenant: &str,
    name: &str,
    is_disabled: bool,
    context: &Context,
) -> Result<Exit, CommandError> {
    context.client.set_key_disabled(tenant, name, is_disabled).await?;
    let result = json!({ "tenant": tenant, "name": name, "disabled": is_disabled });
    print(context.out, &result, |_| {
        format!("{} key {} of tenant {tenant}", state_name(is_disabled), text(name))
    })
}

/// Creates a key and prints its token or saves it to a file.
async fn create(
    request: &api::CreateKeyRequest,
    policy: Option<&str>,
    save: Option<&Path>,
    context: Context,
) -> Result<Exit, CommandError> {
    check_writable(save)?;
    let created = context.client.create_key_with_policy(request, policy).await;
    let created =
        created.map_err(|error| suggest_user(error, request.tenant.as_deref(), request.user.as_deref()))?;
    let (tenant, name) = (request.tenant.as_deref().unwrap_or_default(), request.name.as_str());
    let recovery_hint = format!(
        "the key was created but its token was not saved; revoke it with `hay key revoke {} {}`",
        shell::word(tenant),
        shell::word(name)
    );
    if policy.is_some() && !context.out.json() {
        context.out.note("hay: this key has a policy, so it signs only S3 requests");
    }
    deliver_token(&created, &created.token, tenant, name, save, &recovery_hint, &context)
}

fn import_request(key: &NewKeyFlags, file: &Path) -> Result<api::ImportKeyRequest, CommandError> {
    let AccessKey { id: access_key_id, secret: secret_access_key } = read_key(file)?;
    let api::CreateKeyRequest { tenant, name, access, user, expires_at, .. } = key.clone().request();
    Ok(api::ImportKeyRequest { tenant, name, access, user, expires_at, access_key_id, secret_access_key })
}

async fn replace_secret(key: NewKeyFlags, file: &Path, context: Context) -> Result<Exit, CommandError> {
    let request = api::ReplaceSecretRequest::from(import_request(&key, file)?);
    context.client.replace_secret(&request).await?;
    let result = json!({ "name": key.name, "access_key_id": request.access_key_id, "replaced": true });
    print(context.out, &result, |_| {
        format!("replaced the secret of key {} of tenant {}", key.name, key.tenant)
    })
}

async fn import(key: NewKeyFlags, file: &Path, context: Context) -> Result<Exit, CommandError> {
    let policy = key.read_policy()?;
    let request = import_request(&key, file)?;
    let message = format!("imported {} as key {} of tenant {}", request.access_key_id, key.name, key.tenant);
    let imported = context.client.import_key_with_policy(&request, policy.as_deref()).await;
    let imported =
        imported.map_err(|error| suggest_user(error, request.tenant.as_deref(), request.user.as_deref()))?;
    print(context.out, &imported, |_| message.clone())
}

/// Adds the next step if a new key's user does not exist. A missing tenant has the same error code.
fn suggest_user(error: ApiError, tenant: Option<&str>, user: Option<&str>) -> CommandError {
    let mut error = CommandError::from(error);
    if let (Some(tenant), Some(user)) = (tenant, user)
        && error.exit == Exit::NotFound
        && error.message.starts_with("user ")
    {
        let (tenant, user) = (shell::word(tenant), shell::word(user));
        error.message = format!("{}; create the user with `hay user create {tenant} {user}`", error.message);
    }
    error
}

fn read_key(file: &Path) -> Result<AccessKey, CommandError> {
    let (source, keys) = if file != Path::new("-") {
        (
            file.display().to_string(),
            File::open(file).and_then(|file| AccessKey::read(file, Ambiguous::Refuse)),
        )
    } else if std::io::stdin().is_terminal() {
        return Err(CommandError::usage("no key was given; pass --file FILE, or pipe ID:SECRET to stdin"));
    } else {
        ("standard input".to_owned(), AccessKey::read(std::io::stdin(), Ambiguous::Refuse))
    };
    let cause = match keys.map(<[AccessKey; 1]>::try_from) {
        Ok(Ok([key])) => return Ok(key),
        Ok(Err(keys)) => format!("it contains {} keys; import one at a time", keys.len()),
        Err(error) => error.to_string(),
    };
    Err(CommandError::usage(format!("cannot import a key from {source}: {cause}")))
}

/// Rotates a key and prints the new token or saves it to a file.
async fn rotate(
    tenant: &str,
    name: &str,
    overlap: Option<Duration>,
    save: Option<&Path>,
    context: Context,
) -> Result<Exit, CommandError> {
    check_writable(save)?;
    let overlap_s = overlap.map(|time| time.as_secs());
    let rotated = context.client.rotate_key(tenant, name, overlap_s).await?;
    let old_token_state = if overlap_s == Some(0) { "is no longer valid" } else { "is still valid" };
    let recovery_hint =
        format!("the new token was not saved, and the old one {old_token_state}; rotate the key again");
    deliver_token(&rotated, &rotated.token, tenant, name, save, &recovery_hint, &context)
}

/// Prints a temporary token for the caller's key.
async fn issue_token(ttl: Option<Duration>, context: Context) -> Result<Exit, CommandError> {
    let issued = context.client.issue_token(ttl.map(|time| time.as_secs())).await?;
    print(context.out, &issued, |issued| issued.token.clone())?;
    if !context.out.json() {
        context.out.note(format_args!("hay: the token expires at {}", text(&issued.expires_at)));
    }
    Ok(Exit::Ok)
}

/// Checks that `save` can be created and written, before generating a secret that would otherwise be lost.
fn check_writable(save: Option<&Path>) -> Result<(), CommandError> {
    let Some(path) = save else { return Ok(()) };
    let disk = RealDisk::shared();
    let probe = disk.open(path, OpenMode::CreateNew).and_then(|file| {
        // Creating an empty file can succeed on a full disk, so write some data too.
        let written = file.write_all_at(&[IoSlice::new(&[b'\n'; 512])], 0).and_then(|()| file.sync_data());
        disk.remove_file(path).and(written)
    });
    probe.map_err(|error| match error.kind() {
        ErrorKind::AlreadyExists => {
            CommandError::local(format!("{} already exists and was not overwritten", path.display()))
        }
        _ => CommandError::local(format!("{}: {error}", path.display())),
    })
}

/// Prints a key's new token or saves it to a file. `recovery_hint` tells the user what to do if saving fails.
fn deliver_token(
    response: &impl Serialize,
    token: &str,
    tenant: &str,
    name: &str,
    save: Option<&Path>,
    recovery_hint: &str,
    context: &Context,
) -> Result<Exit, CommandError> {
    let mut result = json!(response);
    if let Some(id) = result.get("access_key_id").and_then(|id| id.as_str()).filter(|_| !context.out.json()) {
        context.out.note(format_args!("hay: for S3, the access key id is {id} and the token is the secret"));
    }
    let Some(file) = save else {
        print(context.out, response, |_| token.to_owned())?;
        if !context.out.json() {
            context.out.note("hay: store this token now; it will not be shown again");
        }
        return Ok(Exit::Ok);
    };
    // Save every gateway's address, since the key works on each of them.
    let target = context.client.target();
    let ca_file = target.ca_file.as_ref().and_then(|file| std::path::absolute(file).ok());
    let server = target.servers.join(",");
    let credentials = CredentialsFile {
        server: &server,
        token,
        ca_file: ca_file.as_deref(),
        ca_certificates: target.ca_certificates.as_deref(),
    };
    let stored = credentials.store(RealDisk::shared().as_ref(), file);
    stored.map_err(|error| CommandError::local(format!("{}: {error}: {recovery_hint}", file.display())))?;
    if let Some(ca_file) = &credentials.ca_file {
        context.out.note(format_args!(
            "hay: on another machine, also copy {} and adjust ca_file in {}, unless that machine already trusts \
             the server's certificate",
            ca_file.display(),
            file.display()
        ));
    }
    if let Some(fields) = result.as_object_mut() {
        fields.remove("token");
        fields.insert("file".into(), json!(file));
    }
    print(context.out, &result, |_| format!("saved key {name} of tenant {tenant} to {}", file.display()))
}

/// Revokes a key. Looks it up before asking for confirmation, so a wrong name changes nothing.
async fn revoke(
    tenant: &str,
    name: &str,
    Confirmation { dry_run, yes }: Confirmation,
    context: Context,
) -> Result<Exit, CommandError> {
    let keys = all_keys(tenant, &context).await?;
    let Some(key) = keys.iter().find(|key| key.name == name) else {
        let message = format!("tenant {tenant:?} has no key {name:?}");
        return Err(CommandError { exit: Exit::NotFound, code: "not_found".into(), message });
    };
    let details = format!("{} access, created {}", access_level(key), text(&key.created));
    if dry_run {
        let result = json!({ "dry_run": true, "would_revoke": key });
        return print(context.out, &result, |_| {
            format!("would revoke key {name} of tenant {tenant} ({details})")
        });
    }
    let question = format!("Permanently revoke key {name} of tenant {tenant} ({details})?");
    confirm(
        yes,
        &question,
        "revoking a key is permanent, and there is no terminal to confirm on; add --yes",
        "the key was not revoked",
    )?;
    context.client.revoke_key(tenant, name).await?;
    let result = json!({ "revoked": { "tenant": tenant, "name": name } });
    print(context.out, &result, |_| format!("revoked key {name} of tenant {tenant}"))
}

#[cfg(test)]
mod tests {
    use hay_http_client::Client;
    use hay_http_client::config::Target;
    use hay_server::directory::Credentials;
    use serde_json::Value;

    use super::*;
    use crate::admin::testing::{MockGateway, NO_CONTENT, TIME, YES, parse, uuid};

    fn new_secret() -> Value {
        json!({ "tenant": uuid(1), "name": "ci", "access": "read", "access_key_id": "0a", "token": "hay_secret" })
    }

    #[tokio::test]
    async fn token_is_saved_as_a_new_credentials_file() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("acme.toml");
        let gateway = MockGateway::start([new_secret()]).await;
        let body = json!({ "tenant": "acme", "name": "ci", "access": "read" });
        let request = parse(body.clone());
        assert_eq!(create(&request, None, Some(&file), gateway.context()).await, Ok(Exit::Ok));
        let saved = Credentials::load(RealDisk::shared().as_ref(), &file).unwrap().unwrap();
        assert_eq!((saved.server.as_str(), saved.token.as_str()), (gateway.client.server(), "hay_secret"));
        assert_eq!(gateway.body(0), body);
        // The second call sends no request and leaves the file unchanged.
        assert!(create(&request, None, Some(&file), gateway.context()).await.is_err());
        assert_eq!(gateway.requests().len(), 1);
    }

    #[tokio::test]
    async fn revoke_looks_up_the_key_first() {
        let key = json!({ "id": uuid(2), "name": "ci", "access": "read", "administrator": false, "created": TIME, "replaced": [] });
        let page = json!({ "tenant": uuid(1), "keys": [key] });
        let gateway = MockGateway::start([page.clone(), page.clone(), page, NO_CONTENT]).await;
        let revoke = async |name: &str, flags| revoke("acme", name, flags, gateway.context()).await;
        assert_eq!(revoke("c", YES).await.unwrap_err().exit, Exit::NotFound);
        assert_eq!(revoke("ci", Confirmation { dry_run: true, ..YES }).await, Ok(Exit::Ok));
        assert_eq!(revoke("ci", YES).await, Ok(Exit::Ok));
        let list = "GET /api/nfs/keys?tenant=acme&after=";
        assert_eq!(gateway.requests(), [list, list, list, "DELETE /api/nfs/keys/ci?tenant=acme"]);
    }

    #[tokio::test]
    async fn rotation_checks_the_file_first_and_explains_a_failed_save() {
        let dir = tempfile::tempdir().unwrap();
        let mut gateway = MockGateway::start(vec![new_secret(); 3]).await;
        // Two gateways of one cluster.
        let servers = vec![gateway.client.server().to_owned(), "http://127.0.0.1:1".to_owned()];
        let target = Target { servers, ..gateway.client.target().clone() };
        gateway.client = Client::new(target, gateway.client.random().clone()).unwrap();
        let rotate =
            async |file: &Path, overlap| rotate("acme", "ci", overlap, Some(file), gateway.context()).await;
        assert!(rotate(&dir.path().join("missing/acme.toml"), None).await.is_err());
        assert_eq!(gateway.requests().len(), 0, "the key is unchanged");

        // The check passes, but the final write fails.
        let file = dir.path().join("acme.toml");
        let temporary = dir.path().join("acme.toml.new");
        std::fs::create_dir(&temporary).unwrap();
        let message = rotate(&file, None).await.unwrap_err().message;
        assert!(message.ends_with("the old one is still valid; rotate the key again"), "{message}");
        let message = rotate(&file, Some(Duration::ZERO)).await.unwrap_err().message;
        assert!(message.ends_with("is no longer valid; rotate the key again"), "{message}");
        std::fs::remove_dir(&temporary).unwrap();
        assert_eq!(rotate(&file, None).await, Ok(Exit::Ok));
        let saved = Credentials::load(RealDisk::shared().as_ref(), &file).unwrap().unwrap();
        assert_eq!(saved.server, gateway.client.target().servers.join(","));
    }
}
