//! `hay mv`.

use hay_command::{Context, Exit, Stop};
use hay_http_client::EntryType;
use hay_http_client::remote::RemotePath;

use super::stat::{GONE, stat_either};
use crate::flags::MvArgs;

/// Renames a file or a directory, or moves it into another directory.
pub async fn rename(args: MvArgs, context: Context) -> Result<Exit, Stop> {
    let (from, to) = (RemotePath::parse(&args.from)?, RemotePath::parse(&args.to)?);
    let is_directory = match stat_either(&context, &from).await {
        Ok(there) => there.is_own_directory(),
        Err(stop) if stop.code == GONE => false,
        Err(stop) => return Err(stop.about(&from.shown())),
    };
    if from.is_root() {
        return Err(Stop::usage("the root stays; name the directories in it"));
    }
    let from = if is_directory { from.as_directory() } else { from };
    let to = new_name(&from, &to, &context).await?;
    let replaced = context.client.rename(&from, &to, args.replace).await;
    let replaced = replaced.map_err(|error| Stop::from(error).about(&from.shown()))?;
    if context.out.json() {
        let [from, to] = [from, to].map(|path| format!("/{}", path.as_str()));
        context.out.value(&serde_json::json!({ "from": from, "to": to, "replaced": replaced }))?;
    } else {
        context.out.line(format_args!("{} is now {}", from.shown(), to.shown()))?;
    }
    Ok(Exit::Ok)
}

/// Resolves the destination: a path inside `to` if that is a directory, or else `to` itself.
pub(super) async fn new_name(
    from: &RemotePath,
    to: &RemotePath,
    context: &Context,
) -> Result<RemotePath, Stop> {
    let takes_it = match context.client.stat(&to.as_directory()).await {
        Ok(stat) => stat.kind == EntryType::Directory,
        Err(error) if Stop::from(error.clone()).exit == Exit::NotFound => {
            to.is_directory() && !from.is_directory()
        }
        // The target is a file, a broken link or an invalid path. Let the real request fail if it must:
        // unlike HEAD, it gets an error message.
        Err(hay_http_client::ApiError::Refused { status: 400 | 409 | 410, .. }) => false,
        Err(error) => return Err(Stop::from(error).about(&to.shown())),
    };
    let to = if takes_it { to.join(from.name()?)? } else { to.clone() };
    Ok(if from.is_directory() { to.as_directory() } else { to })
}

#[cfg(test)]
mod tests {
    use hay_command::Output;
    use hay_common::clock::SystemClock;
    use hay_http_client::scripted::{Act, answer, play};

    use super::*;

    async fn moved(from: &str, kind: &str, to: &str, there: Vec<u8>) -> String {
        let stat = answer("200 OK", &format!("x-haystore-type: {kind}\r\n"), b"");
        let done = answer("200 OK", "", br#"{"from":"","to":"","replaced":false}"#);
        let (client, log) = play([stat, there, done].into_iter().map(Act::Answer).collect()).await;
        let context = Context { client, out: Output::new(true), clock: SystemClock::shared() };
        let args = MvArgs { from: from.to_owned(), to: to.to_owned(), replace: false };
        assert_eq!(rename(args, context).await, Ok(Exit::Ok));
        let wanted: serde_json::Value = serde_json::from_slice(&log.lock()[2].body).unwrap();
        format!("{} {}", wanted["from"].as_str().unwrap(), wanted["to"].as_str().unwrap())
    }

    #[tokio::test]
    async fn a_directory_that_is_there_takes_what_is_moved() {
        let nothing = || answer("404 Not Found", "", b"");
        let file = || answer("409 Conflict", "", b"");
        let impossible = || answer("400 Bad Request", "", b"");
        let directory = || answer("200 OK", "x-haystore-type: directory\r\n", b"");
        for (from, kind, to, there, expected) in [
            ("/a/f", "file", "/b", nothing(), "a/f b"),
            ("/a/f", "file", "/b", file(), "a/f b"),
            ("/a/f", "file", "/b", impossible(), "a/f b"),
            ("/a/f", "file", "/b", directory(), "a/f b/f"),
            ("/a/f", "file", "/b/", nothing(), "a/f b/f"),
            ("/a/f", "file", "/", directory(), "a/f f"),
            ("/a", "directory", "/b", nothing(), "a/ b/"),
            ("/a", "directory", "/b/", nothing(), "a/ b/"),
            ("/a", "directory", "/b", directory(), "a/ b/a/"),
        ] {
            assert_eq!(moved(from, kind, to, there).await, expected, "{from} {to}");
        }
    }
}
