//! `hay chunking …`.

use hay_api as api;
use hay_command::{CommandError, Context, Exit};
use hay_http_client::remote::RemotePath;

use super::display::{print, text};
use super::policies::{policy_line, with_policy_table};
use crate::flags::ChunkingCommand;

/// Sets or shows a chunking policy.
pub async fn chunking(command: ChunkingCommand, context: Context) -> Result<Exit, CommandError> {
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
