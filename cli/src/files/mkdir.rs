//! `hay mkdir`.

use hay_command::{CommandError, Context, Exit};
use hay_http_client::remote::RemotePath;

use crate::flags::MkdirArgs;

/// Creates directories, including missing parents.
pub async fn make_directory(args: MkdirArgs, context: Context) -> Result<Exit, CommandError> {
    let mut created = Vec::new();
    for path in &args.paths {
        let path = RemotePath::parse_argument(path)?.as_directory();
        context
            .client
            .make_directory(&path)
            .await
            .map_err(|error| CommandError::from(error).about(&path.display()))?;
        created.push(path);
    }
    if context.out.json() {
        let paths: Vec<String> = created.iter().map(|path| format!("/{}", path.as_str())).collect();
        context.out.value(&serde_json::json!({ "directories": paths }))?;
    } else {
        for path in created {
            context.out.line(path.display())?;
        }
    }
    Ok(Exit::Ok)
}
