//! `hay watch`.

use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;

use hay_api::{ChangeEvent, ChangePage};
use hay_command::{CommandError, Context, Exit};
use hay_common::text::escape_controls;
use hay_http_client::ApiError;
use hay_http_client::remote::RemotePath;
use hay_transfer::local::error::LocalError;
use hay_transfer::local::root::open_root;

use super::get::split_target;
use crate::flags::WatchArgs;
use crate::limits::CURSOR_BYTES_MAX;
use crate::support::display::describe_actor;

/// How long one long-poll request waits for a change, in seconds.
const WAIT_S: u64 = 30;
/// Retry interval while the server is unavailable.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Prints changes as they occur, until the process is stopped.
pub async fn watch(args: WatchArgs, context: Context) -> Result<Exit, CommandError> {
    let prefix = RemotePath::parse_argument(&args.prefix)?;
    let saved = args.resume.as_deref().map(read_cursor).transpose()?.flatten();
    let mut after = args.after.or(saved);
    if after.is_none() {
        // Get the current cursor without waiting, so that no later change is missed even if the server fails.
        after = Some(page(&context, &prefix, None, 0).await?.next);
        save_cursor(&context, args.resume.as_deref(), after.as_deref())?;
    }
    loop {
        let ChangePage { changes, next, .. } = page(&context, &prefix, after.as_deref(), WAIT_S).await?;
        print(&changes, context.out.json(), args.actors)?;
        if after.as_ref() != Some(&next) {
            after = Some(next);
            save_cursor(&context, args.resume.as_deref(), after.as_deref())?;
        }
    }
}

/// Fetches the next page, retrying transient errors indefinitely.
async fn page(
    context: &Context,
    prefix: &RemotePath,
    after: Option<&str>,
    wait_s: u64,
) -> Result<ChangePage, CommandError> {
    let mut is_reported = false;
    loop {
        match context.client.changes(prefix, after, wait_s).await {
            Ok(page) => {
                if is_reported {
                    context.out.note("hay: reconnected");
                }
                return Ok(page);
            }
            Err(error) if error.is_transient() => report_once(context, &error, &mut is_reported),
            Err(error) => return Err(error.into()),
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

fn report_once(context: &Context, error: &ApiError, is_reported: &mut bool) {
    if !std::mem::replace(is_reported, true) {
        context.out.note(format_args!("hay: {error}; retrying"));
    }
}

/// Prints and flushes complete lines, so that the cursor can safely be saved afterwards.
fn print(changes: &[ChangeEvent], json: bool, shows_actors: bool) -> io::Result<()> {
    let mut lines = Vec::new();
    for change in changes {
        if json {
            serde_json::to_writer(&mut lines, &serde_json::json!(change))?;
        } else {
            lines.extend_from_slice(line(change).as_bytes());
            if let Some(actor) = change.actor.as_ref().filter(|_| shows_actors) {
                write!(lines, "  (by {})", escape_controls(&describe_actor(actor)))?;
            }
        }
        lines.push(b'\n');
    }
    let mut out = io::stdout().lock();
    out.write_all(&lines)?;
    out.flush()
}

fn line(change: &ChangeEvent) -> String {
    let path = format!("/{}", escape_controls(&change.path));
    let path = match change.from.as_deref().unwrap_or_default() {
        "" => path,
        from => format!("/{} → {path}", escape_controls(from)),
    };
    format!("{:<24}  {:<8}  {path}", escape_controls(&change.time.0), escape_controls(&change.change))
}

fn read_cursor(path: &Path) -> Result<Option<String>, CommandError> {
    let io_error = |error: io::Error| CommandError::local(format!("{}: {error}", path.display()));
    let file = match std::fs::File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        file => file.map_err(io_error)?,
    };
    let text = hay_common::text_file::read(file, CURSOR_BYTES_MAX).map_err(io_error)?;
    match text.trim() {
        "" => Err(CommandError::local(format!(
            "{} contains no cursor; remove it to watch from the current position",
            path.display()
        ))),
        cursor => Ok(Some(cursor.to_owned())),
    }
}

fn save_cursor(context: &Context, file: Option<&Path>, cursor: Option<&str>) -> Result<(), CommandError> {
    let Some((path, cursor)) = file.zip(cursor) else { return Ok(()) };
    let (directory, name) = split_target(path)?;
    let root = open_root(&directory)?;
    let write = || -> Result<(), LocalError> {
        let mut part = root.create(&name, context.client.random().as_ref())?;
        writeln!(part, "{cursor}")?;
        part.publish()?;
        root.sync_directories()
    };
    write().map_err(|error| CommandError::local(format!("{}: {error}", path.display())))
}

#[cfg(test)]
mod tests {
    use hay_command::Output;
    use hay_common::clock::SystemClock;
    use hay_http_client::mock::{Step, response, start_mock};
    use serde_json::json;

    use super::*;

    fn change(value: serde_json::Value) -> ChangeEvent {
        serde_json::from_value(value).unwrap()
    }

    #[test]
    fn line_shows_change_and_paths() {
        let time = "2026-01-31T08:15:30.123Z";
        let file = change(
            json!({ "change": "created", "type": "file", "id": "1", "cursor": "01", "path": "a\u{1b}b", "from": null, "time": time }),
        );
        assert_eq!(line(&file), "2026-01-31T08:15:30.123Z  created   /a\\u{1b}b");
        let moved = change(
            json!({ "change": "renamed", "type": "directory", "id": "2", "cursor": "02", "path": "b/", "from": "a/", "time": time }),
        );
        assert_eq!(line(&moved), "2026-01-31T08:15:30.123Z  renamed   /a/ → /b/");
    }

    #[tokio::test]
    async fn watch_resumes_from_cursor() {
        let page = |next: &str| {
            let body = json!({ "changes": [], "next": next, "more": false }).to_string();
            Step::Respond(response("200 OK", "", body.as_bytes()))
        };
        let gone =
            json!({ "error": { "code": "changes_gone", "message": "list the tree again" } }).to_string();
        let gone = || Step::Respond(response("410 Gone", "", gone.as_bytes()));
        let script = vec![page("01"), page("02"), Step::Disconnect, page("03"), gone(), gone()];
        let (client, log) = start_mock(script).await;
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("cursor");
        let run = || {
            let context =
                Context { client: client.clone(), out: Output::new(true), clock: SystemClock::shared() };
            let args =
                WatchArgs { prefix: "/a b/".into(), after: None, resume: Some(file.clone()), actors: false };
            watch(args, context)
        };
        assert_eq!(run().await.unwrap_err().code, "changes_gone");
        assert_eq!(run().await.unwrap_err().message, "list the tree again");
        let requests: Vec<String> =
            log.lock().iter().map(|request| request.head.split(' ').nth(1).unwrap().to_owned()).collect();
        let at = |rest: &str| format!("/api/nfs/changes?prefix=a%20b%2F&wait={rest}");
        let expected =
            ["0", "30&after=01", "30&after=02", "30&after=02", "30&after=03", "30&after=03"].map(at);
        assert_eq!(requests, expected);
    }
}
