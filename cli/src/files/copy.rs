//! `hay cp` and `hay concat`.

use std::path::Path;

use hay_command::{CommandError, Context, Exit, Output, Progress};
use hay_common::model::EntryKind;
use hay_common::shell;
use hay_common::units::format_bytes;
use hay_http_client::remote::RemotePath;
use hay_transfer::plan::labels::GapCounts;
use hay_transfer::tree::copy::{DirectoryCopy, Event, Existing, copy_file};

use super::gaps::{note_gap_counts, note_gaps};
use super::rename::resolve_destination;
use super::totals::{PrintTotals, Summary, Totals};
use crate::flags::{ConcatArgs, CpArgs};
use crate::support::lookup::stat_file_or_directory;

/// Copies a file or a directory's contents on the server.
pub async fn copy(args: CpArgs, context: Context) -> Result<Exit, CommandError> {
    let parse =
        |path| RemotePath::parse_argument(path).map_err(|error| suggest_transfer(error.into(), &args));
    let (from, to) = (parse(&args.from)?, parse(&args.to)?);
    let stat = stat_file_or_directory(&context, &from).await;
    let stat = stat.map_err(|error| suggest_transfer(error.about(&from.display()), &args))?;
    if stat.kind == EntryKind::Directory {
        if !args.recursive {
            return Err(CommandError::usage(format!("{} is a directory; use -r", from.display())));
        }
        return copy_directory(&args, &from.as_directory(), &to.as_directory(), &context).await;
    }
    let to = resolve_destination(&from, &to, &context).await?;
    let bytes = stat.size.unwrap_or_default();
    let copied = copy_file(&context.client, &from, &to, bytes, existing(&args)).await;
    let copied = copied.map_err(|error| CommandError::from(error).about(&from.display()))?;
    let mut not_copied = GapCounts::default();
    if let Some((_, gaps)) = &copied {
        note_gaps(&mut not_copied, &from.display(), *gaps, context.out);
    }
    if context.out.json() {
        let etag = copied.as_ref().and_then(|(stored, _)| stored.etag).map(|etag| etag.to_string());
        let [from, to] = [&from, &to].map(|path| format!("/{}", path.as_str()));
        let mut value = serde_json::json!({
            "from": from, "to": to, "bytes": bytes, "etag": etag, "copied": copied.is_some(),
        });
        if let Some(fields) = value.as_object_mut().filter(|_| !not_copied.is_empty()) {
            fields.insert("not_copied".to_owned(), serde_json::json!(not_copied));
        }
        context.out.value(&value)?;
    } else if copied.is_some() {
        context.out.line(format_args!("{}  {}", to.display(), format_bytes(bytes)))?;
    } else {
        context.out.line(format_args!("{}  exists, skipped", to.display()))?;
    }
    Ok(Exit::Ok)
}

/// Adds the matching `hay put` or `hay get` to an error about a path, if one of the paths is local.
fn suggest_transfer(mut error: CommandError, args: &CpArgs) -> CommandError {
    let source = Path::new(&args.from);
    let (action, command, is_recursive) = match error.exit {
        Exit::Usage if args.to.starts_with('.') && !args.from.starts_with('.') => {
            ("download", "get", args.recursive)
        }
        Exit::Usage | Exit::NotFound | Exit::Denied if source.exists() => ("upload", "put", source.is_dir()),
        _ => return error,
    };
    let flag = if is_recursive { " -r" } else { "" };
    let call = format!("hay {command}{flag} {} {}", shell::word(&args.from), shell::word(&args.to));
    error.message += &format!("; `hay cp` copies within the server. To {action}, run `{call}`");
    error
}

fn existing(args: &CpArgs) -> Existing {
    if args.no_clobber { Existing::Keep } else { Existing::Replace }
}

/// Concatenates files on the server.
pub async fn concat(args: ConcatArgs, context: Context) -> Result<Exit, CommandError> {
    let target = RemotePath::parse_argument(&args.target)?;
    let parts: Vec<RemotePath> =
        args.parts.iter().map(|part| RemotePath::parse_argument(part)).collect::<Result<_, _>>()?;
    let mut total_bytes: u64 = 0;
    for part in &parts {
        let stat = context.client.stat(part).await;
        let stat = stat.map_err(|error| CommandError::from(error).about(&part.display()))?;
        total_bytes = total_bytes.saturating_add(stat.size.unwrap_or_default());
    }
    let created = context.client.concat(&target, &parts, total_bytes).await;
    let created = created.map_err(|error| CommandError::from(error).about(&target.display()))?;
    let bytes = created.size;
    if context.out.json() {
        let etag = created.etag.as_deref().map(|etag| etag.trim_matches('"'));
        let path = format!("/{}", target.as_str());
        context.out.value(&serde_json::json!({ "path": path, "bytes": bytes, "etag": etag }))?;
    } else {
        context.out.line(format_args!("{}  {}", target.display(), format_bytes(bytes)))?;
    }
    Ok(Exit::Ok)
}

async fn copy_directory(
    args: &CpArgs,
    from: &RemotePath,
    to: &RemotePath,
    context: &Context,
) -> Result<Exit, CommandError> {
    if to.as_str().starts_with(from.as_str()) {
        let text = format!("cannot copy {} into itself ({})", from.display(), to.display());
        return Err(CommandError::usage(text));
    }
    let started = context.clock.monotonic();
    let mut totals = Totals::default();
    let copy =
        DirectoryCopy { client: &context.client, from, to, existing: existing(args), jobs: args.jobs.get() };
    let copied = Box::pin(copy.run(&mut |event| record(event, &mut totals, context.out))).await;
    note_gap_counts(&totals.not_copied, context.out);
    let fatal_error = copied.err().map(Into::into);
    let seconds = (context.clock.monotonic() - started).as_secs_f64();
    let paths = [("from", format!("/{}", from.as_str())), ("to", format!("/{}", to.as_str()))];
    let summary = Summary { paths: &paths, to: to.display(), verb: "copied", seconds, fatal_error };
    totals.print_summary(context.out, summary)
}

fn record(event: Event, totals: &mut Totals, out: Output) {
    match event {
        Event::Copied { files, bytes } => {
            totals.files += files;
            totals.bytes += bytes;
        }
        Event::Kept(files) => totals.skipped.existing += files,
        Event::DirectoryMade => totals.directories += 1,
        Event::SkippedLink => totals.skipped.symlinks += 1,
        Event::SkippedNamespace => totals.skipped.namespaces += 1,
        Event::Lacks(path, gaps) => note_gaps(&mut totals.not_copied, &path, gaps, out),
        Event::Failed(path, error) => totals.fail(&path, &error, out, &Progress::hidden()),
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroUsize;
    use std::time::Duration;

    use hay_common::clock::SystemClock;
    use hay_http_client::mock::{Step, response, start_mock};

    use super::*;

    #[tokio::test]
    async fn directory_is_copied_file_by_file_without_the_batch_route() {
        let page = br#"{"entries":[{"name":"b","path":"a/b","type":"file","size":3,"modified":""},
            {"name":"l","path":"a/l","type":"symlink","size":0,"modified":""}],"next":null}"#;
        let script = [
            response("200 OK", "x-haystore-type: directory\r\n", b""),
            response("200 OK", "", page),
            response("404 Not Found", "", br#"{"error":{"code":"not_found","message":"m"}}"#),
            response("201 Created", "", b"{}"),
            response("404 Not Found", "", br#"{"error":{"code":"not_found","message":"m"}}"#),
        ];
        let (client, log) = start_mock(script.into_iter().map(Step::Respond).collect()).await;
        let context = Context { client, out: Output::new(true), clock: SystemClock::shared() };
        let args = |to: &str| CpArgs {
            from: "/a".to_owned(),
            to: to.to_owned(),
            recursive: true,
            no_clobber: false,
            jobs: NonZeroUsize::MIN,
        };
        assert_eq!(copy(args("/copy"), context).await, Ok(Exit::Ok));
        assert!(log.lock()[2].head.starts_with("POST /api/nfs/batch/copy "), "{log:?}");
        let sent = log.lock()[3].clone();
        assert!(sent.head.starts_with("PUT /api/nfs/files/copy/b "), "{}", sent.head);
        assert_eq!(sent.header("x-haystore-copy-source"), Some("/a/b"));

        let stat = response("200 OK", "x-haystore-type: directory\r\n", b"");
        let (client, _) = start_mock(vec![Step::Respond(stat)]).await;
        let context = Context { client, out: Output::new(true), clock: SystemClock::shared() };
        assert_eq!(copy(args("/a/deeper"), context).await.unwrap_err().exit, Exit::Usage);
    }

    #[tokio::test]
    async fn concat_timeout_grows_with_size() {
        // A HEAD response for a 1 TiB file.
        let part = b"HTTP/1.1 200 OK\r\nconnection: close\r\nx-haystore-gateway: ?1;protocol=1\r\n\
            content-length: 1099511627776\r\n\r\n"
            .to_vec();
        let entry = br#"{"name":"all","path":"all","type":"file","size":2199023255552,
            "modified":"2026-01-31T08:15:30.123Z"}"#;
        let created = response("201 Created", "", entry);
        let (client, log) =
            start_mock([part.clone(), part, created].into_iter().map(Step::Respond).collect()).await;
        // With no base timeout, only the size-based allowance remains.
        let client = client.with_stall_timeout(Duration::ZERO);
        let context = Context { client, out: Output::new(true), clock: SystemClock::shared() };
        let args = ConcatArgs { target: "/all".to_owned(), parts: vec!["/a".to_owned(), "/b".to_owned()] };
        assert_eq!(concat(args, context).await, Ok(Exit::Ok));
        assert!(log.lock()[2].head.starts_with("POST /api/nfs/concat "), "{log:?}");
    }
}
