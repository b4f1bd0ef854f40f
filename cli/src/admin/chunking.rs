//! `hay chunking …`.

use hay_command::{Context, Exit, Stop};
use hay_http_client::remote::RemotePath;

use super::encryption::{say, say_all};
use crate::flags::ChunkingCommand;

/// Sets or shows a chunking policy.
pub async fn chunking(command: ChunkingCommand, context: Context) -> Result<Exit, Stop> {
    let (ChunkingCommand::Set { path, .. } | ChunkingCommand::Show { path }) = &command;
    let path = RemotePath::parse(path)?;
    let about = |error| Stop::from(error).about(&path.shown());
    match command {
        ChunkingCommand::Set { chunking, .. } => {
            let mode = chunking.map(|chunking| chunking.as_str());
            let told = context.client.set_chunking(&path, mode).await.map_err(about)?;
            say(&told, "chunking", context.out)
        }
        ChunkingCommand::Show { .. } => {
            let told = context.client.chunking(&path).await.map_err(about)?;
            say_all(&told, "chunking", context.out)
        }
    }
}
