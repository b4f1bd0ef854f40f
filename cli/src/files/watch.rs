//! `hay watch`.

use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;

use hay_command::{Context, Exit, Stop};
use hay_common::text::shown;
use hay_http_client::remote::RemotePath;
use hay_http_client::{ApiError, Change, Changes};

use super::get::{named_target, open_root};
use super::local::LocalError;
use crate::flags::WatchArgs;

/// How long one long-poll request waits for a change, in seconds.
const WAIT_S: u64 = 30;
/// Retry interval while the server is unavailable.
const AGAIN: Duration = Duration::from_millis(500);
/// Size limit for the cursor file, larger than any cursor.
const CURSOR_BYTES_MAX: u64 = 256;

/// Prints changes as they occur, until the process is stopped.
pub async fn watch(args: WatchArgs, context: Context) -> Result<Exit, Stop> {
    let prefix = RemotePath::parse(&args.prefix)?;
    let kept = args.resume.as_deref().map(read_cursor).transpose()?.flatten();
    let mut after = args.after.or(kept);
    if after.is_none() {
        // Get the current cursor without waiting, so that no later change is missed even if the server fails.
        after = Some(page(&context, &prefix, None, 0).await?.next);
        keep(&context, args.resume.as_deref(), after.as_deref())?;
    }
    loop {
        let Changes { changes, next } = page(&context, &prefix, after.as_deref(), WAIT_S).await?;
        print(&changes, context.out.json())?;
        if after.as_ref() != Some(&next) {
            after = Some(next);
            keep(&context, args.resume.as_deref(), after.as_deref())?;
        }
    }
}

/// Fetches the next page, retrying transient errors indefinitely.
async fn page(
    context: &Context,
    prefix: &RemotePath,
    after: Option<&str>,
    wait_s: u64,
) -> Result<Changes, Stop> {
    let mut is_told = false;
    loop {
        match context.client.changes(prefix, after, wait_s).await {
            Ok(page) => {
                if is_told {
                    context.out.note("hay: it goes on");
                }
                return Ok(page);
            }
            Err(error) if error.is_transient() => tell(context, &error, &mut is_told),
            Err(error) => return Err(error.into()),
        }
        tokio::time::sleep(AGAIN).await;
    }
}

fn tell(context: &Context, error: &ApiError, is_told: &mut bool) {
    if !std::mem::replace(is_told, true) {
        context.out.note(format_args!("hay: {error}; waiting for it"));
    }
}

/// Prints and flushes complete lines, so that the cursor can safely be saved afterwards.
fn print(changes: &[Change], json: bool) -> io::Result<()> {
    let mut lines = Vec::new();
    for change in changes {
        if json {
            serde_json::to_writer(&mut lines, &change.0)?;
        } else {
            lines.extend_from_slice(line(change).as_bytes());
        }
        lines.push(b'\n');
    }
    let mut out = io::stdout().lock();
    out.write_all(&lines)?;
    out.flush()
}

fn line(change: &Change) -> String {
    let path = format!("/{}", shown(change.text("path")));
    let path = match change.text("from") {
        "" => path,
        from => format!("/{} → {path}", shown(from)),
    };
    format!("{:<24}  {:<8}  {path}", shown(change.text("time")), shown(change.text("change")))
}

fn read_cursor(path: &Path) -> Result<Option<String>, Stop> {
    let told = |error: io::Error| Stop::local(format!("{}: {error}", path.display()));
    let mut text = String::new();
    let file = match std::fs::File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        file => file.map_err(told)?,
    };
    io::Read::read_to_string(&mut io::Read::take(file, CURSOR_BYTES_MAX), &mut text).map_err(told)?;
    match text.trim() {
        "" => Err(Stop::local(format!("{} holds no cursor: remove it to begin from now on", path.display()))),
        cursor => Ok(Some(cursor.to_owned())),
    }
}

fn keep(context: &Context, file: Option<&Path>, cursor: Option<&str>) -> Result<(), Stop> {
    let Some((path, cursor)) = file.zip(cursor) else { return Ok(()) };
    let (directory, name) = named_target(path)?;
    let root = open_root(&directory)?;
    let write = || -> Result<(), LocalError> {
        let mut part = root.create(&name, context.client.random().as_ref())?;
        writeln!(part, "{cursor}")?;
        part.publish()?;
        root.sync_names()
    };
    write().map_err(|error| Stop::local(format!("{}: {error}", path.display())))
}

#[cfg(test)]
mod tests {
    use hay_command::Output;
    use hay_common::clock::SystemClock;
    use hay_http_client::scripted::{Act, answer, play};
    use serde_json::json;

    use super::*;

    fn change(value: serde_json::Value) -> Change {
        serde_json::from_value(value).unwrap()
    }

    #[test]
    fn lines_say_what_became_of_what() {
        let time = "2026-01-31T08:15:30.123Z";
        let file = change(json!({ "change": "created", "path": "a\u{1b}b", "from": null, "time": time }));
        assert_eq!(line(&file), "2026-01-31T08:15:30.123Z  created   /a\\u{1b}b");
        let moved = change(json!({ "change": "renamed", "path": "b/", "from": "a/", "time": time }));
        assert_eq!(line(&moved), "2026-01-31T08:15:30.123Z  renamed   /a/ → /b/");
    }

    #[tokio::test]
    async fn it_goes_on_from_its_cursor_while_the_server_is_away_and_after_it_was_ended() {
        let page = |next: &str| {
            let body = json!({ "changes": [], "next": next, "more": false }).to_string();
            Act::Answer(answer("200 OK", "", body.as_bytes()))
        };
        let gone =
            json!({ "error": { "code": "changes_gone", "message": "list the tree anew" } }).to_string();
        let gone = || Act::Answer(answer("410 Gone", "", gone.as_bytes()));
        let script = vec![page("01"), page("02"), Act::Hang, page("03"), gone(), gone()];
        let (client, log) = play(script).await;
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("cursor");
        let run = || {
            let context =
                Context { client: client.clone(), out: Output::new(true), clock: SystemClock::shared() };
            let args = WatchArgs { prefix: "/a b/".into(), after: None, resume: Some(file.clone()) };
            watch(args, context)
        };
        assert_eq!(run().await.unwrap_err().code, "changes_gone");
        assert_eq!(run().await.unwrap_err().message, "list the tree anew");
        let asked: Vec<String> =
            log.lock().iter().map(|asked| asked.head.split(' ').nth(1).unwrap().to_owned()).collect();
        let at = |rest: &str| format!("/api/nfs/changes?prefix=a%20b%2F&wait={rest}");
        let wanted = ["0", "30&after=01", "30&after=02", "30&after=02", "30&after=03", "30&after=03"].map(at);
        assert_eq!(asked, wanted);
    }
}
