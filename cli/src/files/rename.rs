//! `hay mv`.

use hay_command::{CommandError, Context, Exit};
use hay_common::model::EntryKind;
use hay_http_client::remote::RemotePath;

use super::stat::GONE_CODE;
use crate::flags::MvArgs;
use crate::support::lookup::stat_file_or_directory;

/// Renames a file or a directory, or moves it into another directory.
pub async fn rename(args: MvArgs, context: Context) -> Result<Exit, CommandError> {
    let (from, to) = (RemotePath::parse_argument(&args.from)?, RemotePath::parse_argument(&args.to)?);
    let is_directory = match stat_file_or_directory(&context, &from).await {
        Ok(target_stat) => target_stat.is_own_directory(),
        Err(error) if error.code == GONE_CODE => false,
        Err(error) => return Err(error.about(&from.display())),
    };
    if from.is_root() {
        return Err(CommandError::usage("cannot move the root directory; move its entries instead"));
    }
    let from = if is_directory { from.as_directory() } else { from };
    let to = resolve_destination(&from, &to, &context).await?;
    let replaced = context.client.rename(&from, &to, args.replace).await;
    let replaced = replaced.map_err(|error| CommandError::from(error).about(&from.display()))?;
    if context.out.json() {
        let [from, to] = [from, to].map(|path| format!("/{}", path.as_str()));
        context.out.value(&serde_json::json!({ "from": from, "to": to, "replaced": replaced }))?;
    } else {
        context.out.line(format_args!("moved {} to {}", from.display(), to.display()))?;
    }
    Ok(Exit::Ok)
}

/// Resolves the destination: a path inside `to` if that is a directory, or else `to` itself.
pub(super) async fn resolve_destination(
    from: &RemotePath,
    to: &RemotePath,
    context: &Context,
) -> Result<RemotePath, CommandError> {
    let is_into_directory = match context.client.stat(&to.as_directory()).await {
        Ok(stat) => stat.kind == EntryKind::Directory,
        Err(error) if CommandError::from(error.clone()).exit == Exit::NotFound => {
            to.is_directory() && !from.is_directory()
        }
        // The target is a file, a broken link or an invalid path. Let the real request fail if it must:
        // unlike HEAD, it gets an error message.
        Err(hay_http_client::ApiError::Server { status: 400 | 409 | 410, .. }) => false,
        Err(error) => return Err(CommandError::from(error).about(&to.display())),
    };
    let to = if is_into_directory { to.join(from.name()?)? } else { to.clone() };
    Ok(if from.is_directory() { to.as_directory() } else { to })
}

#[cfg(test)]
mod tests {
    use hay_command::Output;
    use hay_common::clock::SystemClock;
    use hay_http_client::mock::{Step, response, start_mock};

    use super::*;

    async fn rename_request_paths(from: &str, kind: &str, to: &str, target_stat: Vec<u8>) -> String {
        let stat = response("200 OK", &format!("x-haystore-type: {kind}\r\n"), b"");
        let done = response("200 OK", "", br#"{"from":"","to":"","replaced":false}"#);
        let (client, log) =
            start_mock([stat, target_stat, done].into_iter().map(Step::Respond).collect()).await;
        let context = Context { client, out: Output::new(true), clock: SystemClock::shared() };
        let args = MvArgs { from: from.to_owned(), to: to.to_owned(), replace: false };
        assert_eq!(rename(args, context).await, Ok(Exit::Ok));
        let request: serde_json::Value = serde_json::from_slice(&log.lock()[2].body).unwrap();
        format!("{} {}", request["from"].as_str().unwrap(), request["to"].as_str().unwrap())
    }

    #[tokio::test]
    async fn source_moves_into_existing_directory() {
        let missing = || response("404 Not Found", "", b"");
        let file = || response("409 Conflict", "", b"");
        let invalid = || response("400 Bad Request", "", b"");
        let directory = || response("200 OK", "x-haystore-type: directory\r\n", b"");
        for (from, kind, to, target_stat, expected) in [
            ("/a/f", "file", "/b", missing(), "a/f b"),
            ("/a/f", "file", "/b", file(), "a/f b"),
            ("/a/f", "file", "/b", invalid(), "a/f b"),
            ("/a/f", "file", "/b", directory(), "a/f b/f"),
            ("/a/f", "file", "/b/", missing(), "a/f b/f"),
            ("/a/f", "file", "/", directory(), "a/f f"),
            ("/a", "directory", "/b", missing(), "a/ b/"),
            ("/a", "directory", "/b/", missing(), "a/ b/"),
            ("/a", "directory", "/b", directory(), "a/ b/a/"),
        ] {
            assert_eq!(rename_request_paths(from, kind, to, target_stat).await, expected, "{from} {to}");
        }
    }
}
