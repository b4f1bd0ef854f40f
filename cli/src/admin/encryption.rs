//! `hay encryption …`.

mod apply;
#[cfg(feature = "servers")]
mod new_master_key;

use clap::Subcommand;
use hay_api as api;
use hay_command::{CommandError, Context, Exit};
use hay_common::encryption::Encryption;
use hay_http_client::remote::RemotePath;

use super::policies::{policy_line, with_policy_table};
use crate::support::display::{print, table, table_of, text};
use crate::support::environment::Global;
use crate::support::lookup::with_directory_slash;

/// `hay encryption …`.
#[derive(Debug, Clone, Subcommand)]
pub enum EncryptionCommand {
    /// Set the encryption policy of a directory or an entire tree
    #[command(after_help = "\
Examples:
  hay encryption set / content
  hay encryption set /tenant:acme/ tenant
  hay encryption set /tenant:acme/public none
  hay encryption set /tenant:acme/public inherit

  none      not encrypted
  content   encrypted; tenants with identical data still share one copy
  tenant    encrypted with a per-tenant key that is destroyed with the tenant

The nearest directory with a policy applies. A policy follows its directory when it is renamed, and one
that encrypts also stays at its path until you remove it. Existing files are unchanged until
`hay encryption apply`. Files that are moved in are encrypted in the background.
Requires a gateway with a master key (`hay gateway --master-key-file`). Administrators only. See
docs/operations/keys.md for what each mode protects against.")]
    Set {
        /// Directory, or / for the entire tree
        path: String,
        /// Encryption mode; `inherit` uses the parent directory's policy
        #[arg(value_parser = parse_mode, value_name = "none|content|tenant|inherit")]
        encryption: Mode,
    },
    /// Encrypt the existing files of a directory, as their policies require
    #[command(after_help = "\
Examples:
  hay encryption set /reports content
  hay encryption apply /reports --dry-run
  hay encryption apply /reports
  hay encryption apply /tenant:acme/ --json

The gateway encrypts the data of the files, their old versions, and their copies in the trash and in
snapshots. No metadata changes, and no quota is needed. The command can be interrupted and run again.
It reports what it leaves unencrypted, and fails if a file is still below its policy. The old data is erased
in the background; `hay encryption status` shows what is left. Administrators only.")]
    Apply {
        /// Directory, or / for the entire tree
        path: String,
        /// Only count what would be encrypted
        #[arg(long)]
        dry_run: bool,
    },
    /// Show the encryption policy that applies to a path
    #[command(after_help = "\
Examples:
  hay encryption show
  hay encryption show /reports/2026
  hay encryption show /tenant:acme/ --json")]
    Show {
        /// File or directory
        #[arg(default_value = "/")]
        path: String,
    },
    /// Show the cluster's encryption status and the master keys still in use
    #[command(after_help = "\
Examples:
  hay encryption status
  hay encryption status --json | jq -r '.master_keys[].name'

Exits with 1 if the gateway cannot use one of the keys. Administrators only.")]
    Status,
    /// Rewrap all encryption secrets with the newest master key
    #[command(after_help = "\
Examples:
  hay encryption rotate

First give every gateway the new key; docs/operations/keys.md has the steps, also for moving to or from Vault.
Rotation rewrites no files and does not interrupt reads or writes. If it is interrupted, run it again. Once
`hay encryption status` shows no secrets under the old key, only earlier backups need that key.
Administrators only.")]
    Rotate,
    /// Create a master key file, or append a new key to an existing one
    #[command(after_help = "\
Examples:
  hay encryption new-master-key ./master.key
  hay server --dir ./data --master-key-file ./master.key

Keep a copy outside the cluster. Encrypted data cannot be recovered without the key.")]
    #[cfg(feature = "servers")]
    NewMasterKey {
        /// Master key file
        file: std::path::PathBuf,
    },
}

/// A directory's encryption policy. `None` removes the policy, so the parent's applies.
pub type Mode = Option<Encryption>;

fn parse_mode(text: &str) -> Result<Mode, String> {
    match text {
        "inherit" => Ok(None),
        mode => mode.parse().map(Some).map_err(|_| "expected none, content, tenant or inherit".to_owned()),
    }
}

/// Runs an encryption subcommand.
pub async fn run(command: EncryptionCommand, global: &Global) -> Result<Exit, CommandError> {
    let line = |policy: &api::EffectiveEncryption| {
        policy_line(&policy.path, policy.encryption.as_str(), policy.set_on.as_deref())
    };
    match command {
        EncryptionCommand::Set { path, encryption } => {
            let context = global.context()?;
            let path = RemotePath::parse_argument(&path)?;
            let policy = context.client.set_encryption(&path, encryption).await;
            print(
                context.out,
                &policy.map_err(|error| CommandError::from(error).about(&path.display()))?,
                line,
            )
        }
        EncryptionCommand::Apply { path, dry_run } => {
            apply::run(&global.context()?, &RemotePath::parse_argument(&path)?, dry_run).await
        }
        EncryptionCommand::Show { path } => {
            let context = global.context()?;
            let path = RemotePath::parse_argument(&path)?;
            let path = with_directory_slash(&context, &path).await;
            let policy = context.client.encryption(&path).await;
            let mut policy = policy.map_err(|error| CommandError::from(error).about(&path.display()))?;
            let directory = format!("{}/", policy.path);
            // The path has a policy that has outlasted its directory.
            if policy.directories.iter().any(|other| other.path == directory) {
                policy = context.client.encryption(&path.as_directory()).await?;
            }
            print(context.out, &policy, |policy| {
                with_policy_table(line(policy), "ENCRYPTION", &policy.directories, row)
            })
        }
        EncryptionCommand::Status => status(global.context()?).await,
        EncryptionCommand::Rotate => {
            let context = global.context()?;
            print(context.out, &context.client.rotate_master_key().await?, |rotation| {
                format!(
                    "rewrapped {} secrets; all secrets now use master key {}",
                    rotation.rewrapped,
                    text(&rotation.master_key)
                )
            })
        }
        #[cfg(feature = "servers")]
        EncryptionCommand::NewMasterKey { file } => new_master_key::new_master_key(&file, global.output()),
    }
}

fn row(policy: &api::DirectoryEncryption) -> [String; 3] {
    [text(&policy.path), text(policy.encryption.as_str()), text(&policy.since)]
}

async fn status(context: Context) -> Result<Exit, CommandError> {
    let status = context.client.encryption_status().await?;
    print(context.out, &status, status_text)?;
    if status.retired_secrets > 0 && !context.out.json() {
        context.out.note(
            "hay: imported files still use secrets of deleted tenants; a background job is migrating them",
        );
    }
    Ok(if status.master_keys.iter().any(|key| key.problem.is_some()) { Exit::Failed } else { Exit::Ok })
}

fn status_text(status: &api::EncryptionStatus) -> String {
    let mut policies = table(&["TENANT", "DIRECTORY", "ENCRYPTION", "SINCE"]);
    for tree in &status.trees {
        policies.add_rows(
            tree.directories.iter().map(|policy| [text(&tree.name)].into_iter().chain(row(policy))),
        );
    }
    let keys = table_of(["MASTER KEY", "SECRETS", "STATE"], &status.master_keys, |key| {
        let state = match key.lost {
            _ if key.problem.is_some() => "unusable",
            true => "declared lost",
            false if key.secrets == 0 => "usable, unused",
            false => "usable",
        };
        [text(&key.name), text(key.secrets), state.to_owned()]
    });
    let problem =
        |key: &api::MasterKey| Some(format!("{}: {}", text(&key.name), text(key.problem.as_ref()?)));
    let mut sections = vec![policies.trim_fmt(), keys];
    sections.extend(status.master_keys.iter().filter_map(problem));
    sections.extend(status.master_keys.iter().filter(|key| key.secrets == 0).map(|key| {
        format!(
            "No stored secret needs {}. If it is the old key, remove it from the gateways, but keep it for \
             backups and off-site recovery points from before the rotation.",
            text(&key.name)
        )
    }));
    sections.extend(remaining_text(&status.remaining));
    sections.join("\n\n")
}

fn remaining_text(remaining: &api::RemainingPlaintext) -> Option<String> {
    let counts = [
        (remaining.pending, "files and directories that wait to be encrypted"),
        (remaining.awaiting_deletion, "old chunks that wait for the end of --gc-grace, or of older backups"),
        (remaining.held_by_others, "old chunks that another tenant also stores"),
        (remaining.volumes, "volumes that wait for compaction"),
    ];
    let counts = counts.into_iter().filter(|(count, _)| *count > 0);
    let mut lines: Vec<_> = counts.map(|(count, what)| format!("  {what}: {count}")).collect();
    if remaining.in_metadata {
        lines.push("  small files in the filers' metadata, which waits for compaction".to_owned());
    }
    let bound = if remaining.more { ", at least" } else { "" };
    (!lines.is_empty()).then(|| format!("Plaintext still on disk{bound}:\n{}", lines.join("\n")))
}
