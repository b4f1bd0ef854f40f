//! `hay rm`.

use std::io::{self, Write};
use std::time::Duration;

use hay_command::{CommandError, Context, Exit};
use hay_common::error::ErrorCode;
use hay_common::shell;
use hay_common::text::escape_controls;
use hay_common::units::pluralize;
use hay_http_client::remote::RemotePath;
use serde::Serialize;

use super::stat::GONE_CODE;
use crate::flags::RmArgs;
use crate::support::lookup::stat_file_or_directory;
use crate::support::prompt::confirm;

/// The removal has succeeded, so a failing server must not delay the exit for the sake of a hint.
const HINT_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Serialize)]
struct Removed {
    path: String,
    entries: Option<u64>,
}

/// Removes files and directories.
pub async fn remove(args: RmArgs, context: Context) -> Result<Exit, CommandError> {
    let is_ignored = |path: &RemotePath, error: &CommandError| {
        args.force && error.exit == Exit::NotFound && is_surely_missing(path)
    };
    let mut targets = Vec::new();
    for argument in &args.paths {
        let path = RemotePath::parse_argument(argument)?;
        // In another tenant's tree, `not_found` may be a denial. Send the delete anyway, so that the audit
        // log shows it. With several paths, a missing one still stops the command before it removes anything.
        let try_anyway = args.paths.len() == 1 && !args.dry_run && path.as_str().starts_with("tenant:");
        let directory = match stat_file_or_directory(&context, &path).await {
            Ok(stat) => stat.is_own_directory(),
            Err(error) if error.code == GONE_CODE || (try_anyway && error.exit == Exit::NotFound) => false,
            Err(error) if is_ignored(&path, &error) => continue,
            // A bucket's policy can deny reading a file, and still allow deleting it.
            Err(error) if error.code == ErrorCode::Forbidden.as_str() && !args.dry_run => false,
            Err(error) => return Err(error.about(&path.display())),
        };
        if directory && !args.recursive {
            return Err(CommandError::usage(format!("{} is a directory; use -r", path.display())));
        }
        if directory && path.is_root() {
            return Err(CommandError::usage("cannot remove the root directory; remove its entries instead"));
        }
        targets.push((if directory { path.as_directory() } else { path }, directory));
    }
    if args.dry_run {
        return dry_run(&targets, &context).await;
    }
    if targets.iter().any(|(_, directory)| *directory) {
        confirm_removal(&targets, args.yes || args.force)?;
    }
    let mut removed = Vec::new();
    let mut last_removed = None;
    for (path, directory) in &targets {
        let result = context.client.remove(path, *directory).await;
        let entries = match result.map_err(|error| CommandError::from(error).about(&path.display())) {
            Ok(entries) => entries,
            Err(error) if is_ignored(path, &error) => continue,
            Err(error) if removed.is_empty() => return Err(error),
            Err(error) => return report_partial(&removed, &error, &context),
        };
        if !context.out.json() {
            let count =
                entries.filter(|_| *directory).map(|n| format!(" ({})", pluralize(n, "entry", "entries")));
            context.out.line(format_args!("removed {}{}", path.display(), count.unwrap_or_default()))?;
        }
        removed.push(Removed { path: format!("/{}", path.as_str()), entries });
        last_removed = Some(path);
    }
    if context.out.json() {
        context.out.value(&serde_json::json!({ "removed": removed }))?;
    } else if let Some(path) = last_removed
        && let Ok(Some(command)) = tokio::time::timeout(HINT_TIMEOUT, undo_command(path, &context)).await
    {
        let others = if removed.len() > 1 { " (and likewise for the other paths)" } else { "" };
        context.out.note(format_args!("to undo{others}: {command} {}", shell::word(path.display())));
    }
    Ok(Exit::Ok)
}

/// Whether `not_found` shows that nothing is left to remove. In another tenant's tree it may be a denial, and a
/// path with `*` was probably meant as a pattern.
fn is_surely_missing(path: &RemotePath) -> bool {
    path.tenant().is_none() && !path.as_str().contains('*')
}

/// The command that restores a path that was just removed, if the server has kept it.
async fn undo_command(path: &RemotePath, context: &Context) -> Option<&'static str> {
    // A lookup that is refused would appear in the audit log as a denial.
    let me = context.client.whoami().await.ok().filter(|me| me.administrator || path.tenant().is_none())?;
    if (me.user.is_none() || me.manager)
        && !path.is_directory()
        && context.client.versions(path, "").await.is_ok_and(|page| page.versions.len() > 1)
    {
        return Some("hay versions restore");
    }
    let trash = context.client.trash(path, "").await.ok()?;
    (trash.period_s > 0 && trash.items.first()?.path == path.as_str()).then_some("hay trash restore")
}

/// Reports a partial failure. JSON output must still list the paths that were removed.
fn report_partial(
    removed: &[Removed],
    error: &CommandError,
    context: &Context,
) -> Result<Exit, CommandError> {
    context.out.note(format_args!("hay: {}", error.message));
    if context.out.json() {
        context.out.value(&serde_json::json!({ "removed": removed, "error": error_json(error) }))?;
    }
    Ok(Exit::Partial)
}

fn error_json(error: &CommandError) -> serde_json::Value {
    serde_json::json!({ "code": error.code, "message": error.message })
}

fn confirm_removal(targets: &[(RemotePath, bool)], yes: bool) -> Result<(), CommandError> {
    let names: Vec<String> = targets.iter().map(|(path, _)| path.display()).collect();
    let no_terminal = "`hay rm -r` needs confirmation, but stdin is not a terminal; add --yes";
    let question = format!("Remove {} recursively?", names.join(", "));
    confirm(yes, &question, no_terminal, "nothing was removed")
}

async fn dry_run(targets: &[(RemotePath, bool)], context: &Context) -> Result<Exit, CommandError> {
    let mut listing = DryRun { out: io::stdout(), json: context.out.json(), printed: 0 };
    listing.begin()?;
    let list_result = listing.targets(targets, context).await;
    listing.end(list_result.as_ref().err())?;
    match list_result {
        Ok(()) if !listing.json => {
            let count = pluralize(listing.printed, "entry", "entries");
            context.out.note(format_args!("{count} would be removed (dry run)"));
        }
        Ok(()) => {}
        // The JSON on stdout already contains the error.
        Err(error) if listing.json => {
            context.out.note(format_args!("hay: {}", error.message));
            return Ok(error.exit);
        }
        Err(error) => return Err(error),
    }
    Ok(Exit::Ok)
}

/// Streams the output of a dry run, because the full listing may not fit in memory.
struct DryRun<W> {
    out: W,
    json: bool,
    printed: u64,
}

impl<W: Write> DryRun<W> {
    fn begin(&mut self) -> io::Result<()> {
        if self.json {
            self.out.write_all(b"{\"dry_run\":true,\"would_remove\":[")?;
        }
        Ok(())
    }

    /// Closes the JSON document, which must be valid even if the listing failed.
    fn end(&mut self, failure: Option<&CommandError>) -> io::Result<()> {
        if self.json {
            self.out.write_all(b"]")?;
            if let Some(error) = failure {
                self.out.write_all(b",\"error\":")?;
                serde_json::to_writer(&mut self.out, &error_json(error))?;
            }
            self.out.write_all(b"}\n")?;
        }
        Ok(())
    }

    async fn targets(
        &mut self,
        targets: &[(RemotePath, bool)],
        context: &Context,
    ) -> Result<(), CommandError> {
        for (path, directory) in targets {
            self.print(path.as_str())?;
            if *directory {
                self.print_contents(path, context).await.map_err(|error| error.about(&path.display()))?;
            }
        }
        Ok(())
    }

    /// Prints a directory's contents, one page at a time.
    async fn print_contents(
        &mut self,
        directory: &RemotePath,
        context: &Context,
    ) -> Result<(), CommandError> {
        let mut after: Option<String> = None;
        loop {
            let page = context.client.list(directory, true, after.as_deref()).await?;
            for entry in &page.entries {
                self.print(entry.path.strip_prefix('/').unwrap_or(&entry.path))?;
            }
            after = page.next;
            if after.is_none() {
                return Ok(());
            }
        }
    }

    fn print(&mut self, path: &str) -> io::Result<()> {
        let path = format!("/{path}");
        let comma = if self.json && self.printed > 0 { "," } else { "" };
        self.printed += 1;
        if self.json {
            self.out.write_all(comma.as_bytes())?;
            return Ok(serde_json::to_writer(&mut self.out, &path)?);
        }
        writeln!(self.out, "{}", escape_controls(&path))
    }
}

#[cfg(test)]
mod tests {
    use hay_command::Output;
    use hay_common::clock::SystemClock;
    use hay_http_client::mock::{Step, response, start_mock};

    use super::*;

    async fn context(script: Vec<Vec<u8>>) -> Context {
        let (client, _) = start_mock(script.into_iter().map(Step::Respond).collect()).await;
        Context { client, out: Output::new(true), clock: SystemClock::shared() }
    }

    fn forbidden() -> Vec<u8> {
        response("403 Forbidden", "", br#"{"error":{"code":"forbidden","message":"no"}}"#)
    }

    #[tokio::test]
    async fn failed_dry_run_is_valid_json_with_error() {
        let page = br#"{"entries":[{"name":"b","path":"a/b","type":"file","size":3,"etag":null,
            "modified":"2026-01-31T08:15:30.123Z","content_type":null}],"next":"b"}"#;
        let context = context(vec![response("200 OK", "", page), forbidden()]).await;
        let mut listing = DryRun { out: Vec::new(), json: true, printed: 0 };
        listing.begin().unwrap();
        let targets = [(RemotePath::parse("/a/").unwrap(), true)];
        let error = listing.targets(&targets, &context).await.unwrap_err();
        listing.end(Some(&error)).unwrap();
        let document: serde_json::Value = serde_json::from_slice(&listing.out).unwrap();
        assert_eq!(document["would_remove"], serde_json::json!(["/a/", "/a/b"]));
        assert_eq!(document["error"]["code"], "forbidden");
    }

    #[tokio::test]
    async fn failure_after_removal_is_partial() {
        let stat = || response("200 OK", "x-haystore-type: file\r\n", b"");
        let removed = response("200 OK", "", br#"{"removed":1}"#);
        let args = |paths: &[&str]| RmArgs {
            paths: paths.iter().map(|p| (*p).to_owned()).collect(),
            recursive: false,
            yes: true,
            force: false,
            dry_run: false,
        };
        let scripted = context(vec![stat(), stat(), removed, forbidden()]).await;
        assert_eq!(remove(args(&["/a", "/b"]), scripted).await, Ok(Exit::Partial));
        let scripted = context(vec![stat(), forbidden()]).await;
        assert_eq!(remove(args(&["/b"]), scripted).await.unwrap_err().exit, Exit::Denied);
    }
}
