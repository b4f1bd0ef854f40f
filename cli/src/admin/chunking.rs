//! `hay chunking …`.

use clap::Subcommand;
use hay_api as api;
use hay_command::{CommandError, Context, Exit};
use hay_common::chunking::Chunking;
use hay_http_client::remote::RemotePath;

use super::policies::{policy_line, with_policy_table};
use crate::support::display::{print, text};
use crate::support::lookup::with_directory_slash;

/// `hay chunking …`.
#[derive(Debug, Clone, Subcommand)]
pub enum ChunkingCommand {
    /// Set the chunking policy of a directory or an entire tree
    #[command(after_help = "\
Examples:
  hay chunking set /backups content
  hay chunking set /tenant:acme/ content
  hay chunking set /tenant:acme/videos fixed
  hay chunking set /tenant:acme/videos inherit

  fixed     8 MiB chunks. Best for files that are written once
  content   content-defined chunks: a modified file stores only the chunks
            around its changes. Best for dumps, archives and disk images

The directory must exist. The nearest directory with a policy applies, and a policy follows its directory
when it is renamed. Existing files are unchanged; upload them again to rechunk them. Administrators only.
See docs/guides/uploads.md for the costs.")]
    Set {
        /// Directory, or / for the entire tree
        path: String,
        /// Chunking mode; `inherit` uses the parent directory's policy
        #[arg(value_parser = parse_mode, value_name = "fixed|content|inherit")]
        chunking: Mode,
    },
    /// Show the chunking policy that applies to a path
    #[command(after_help = "\
Examples:
  hay chunking show
  hay chunking show /backups/today.tar
  hay chunking show /tenant:acme/ --json

`hay stat --chunks PATH` lists the chunks of a file.")]
    Show {
        /// File or directory
        #[arg(default_value = "/")]
        path: String,
    },
}

/// A directory's chunking policy. `None` removes the policy, so the parent's applies.
pub type Mode = Option<Chunking>;

fn parse_mode(text: &str) -> Result<Mode, String> {
    match text {
        "inherit" => Ok(None),
        mode => mode.parse().map(Some).map_err(|_| "expected fixed, content or inherit".to_owned()),
    }
}

/// Sets or shows a chunking policy.
pub async fn run(command: ChunkingCommand, context: Context) -> Result<Exit, CommandError> {
    let (ChunkingCommand::Set { path, .. } | ChunkingCommand::Show { path }) = &command;
    let path = RemotePath::parse_argument(path)?;
    let with_path = |error| CommandError::from(error).about(&path.display());
    let line = |policy: &api::EffectiveChunking| {
        policy_line(&policy.path, policy.chunking.as_str(), policy.set_on.as_deref())
    };
    match command {
        ChunkingCommand::Set { chunking, .. } => {
            print(context.out, &context.client.set_chunking(&path, chunking).await.map_err(with_path)?, line)
        }
        ChunkingCommand::Show { .. } => {
            let path = with_directory_slash(&context, &path).await;
            let policy = context.client.chunking(&path).await.map_err(with_path)?;
            let row = |directory: &api::DirectoryChunking| {
                [text(&directory.path), text(directory.chunking.as_str()), text(&directory.since)]
            };
            print(context.out, &policy, |policy| {
                with_policy_table(line(policy), "CHUNKING", &policy.directories, row)
            })
        }
    }
}
