//! `hay cp` and `hay concat`.

use hay_command::{Context, Exit, Progress, Stop};
use hay_common::text::shown;
use hay_common::units::show_bytes;
use hay_http_client::remote::RemotePath;
use hay_http_client::{Entry, EntryType};
use tokio::task::JoinSet;

use super::get::relative_to;
use super::put::JOBS_MAX;
use super::rename::new_name;
use super::stat::stat_either;
use super::tally::{End, Tally};
use crate::flags::{ConcatArgs, CpArgs};

/// Copies a file or a directory's contents on the server.
pub async fn copy(args: CpArgs, context: Context) -> Result<Exit, Stop> {
    let (from, to) = (RemotePath::parse(&args.from)?, RemotePath::parse(&args.to)?);
    let there = stat_either(&context, &from).await.map_err(|stop| stop.about(&from.shown()))?;
    if there.kind == EntryType::Directory {
        if !args.recursive {
            return Err(Stop::usage(format!("{} is a directory: use -r", from.shown())));
        }
        return copy_folder(&args, (&from.as_directory(), &to.as_directory()), &context).await;
    }
    let to = new_name(&from, &to, &context).await?;
    let bytes = there.size.unwrap_or_default();
    let copied = context.client.copy(&from, &to, bytes).await;
    let copied = copied.map_err(|error| Stop::from(error).about(&from.shown()))?;
    if context.out.json() {
        let etag = copied.etag.map(|etag| etag.to_string());
        let [from, to] = [&from, &to].map(|path| format!("/{}", path.as_str()));
        context.out.value(&serde_json::json!({ "from": from, "to": to, "bytes": bytes, "etag": etag }))?;
    } else {
        context.out.line(format_args!("{}  {}", to.shown(), show_bytes(bytes)))?;
    }
    Ok(Exit::Ok)
}

/// Concatenates files on the server.
pub async fn concat(args: ConcatArgs, context: Context) -> Result<Exit, Stop> {
    let target = RemotePath::parse(&args.target)?;
    let parts: Vec<RemotePath> =
        args.parts.iter().map(|part| RemotePath::parse(part)).collect::<Result<_, _>>()?;
    let mut reading: u64 = 0;
    for part in &parts {
        let there = context.client.stat(part).await;
        let there = there.map_err(|error| Stop::from(error).about(&part.shown()))?;
        reading = reading.saturating_add(there.size.unwrap_or_default());
    }
    let made = context.client.concat(&target, &parts, reading).await;
    let made = made.map_err(|error| Stop::from(error).about(&target.shown()))?;
    let bytes = made.get("size").and_then(serde_json::Value::as_u64).unwrap_or_default();
    if context.out.json() {
        let etag = made.get("etag").and_then(|etag| Some(etag.as_str()?.trim_matches('"')));
        let path = format!("/{}", target.as_str());
        context.out.value(&serde_json::json!({ "path": path, "bytes": bytes, "etag": etag }))?;
    } else {
        context.out.line(format_args!("{}  {}", target.shown(), show_bytes(bytes)))?;
    }
    Ok(Exit::Ok)
}

/// An entry's path and the result of copying it: its size, or `None` for a directory.
type Copied = (String, Result<Option<u64>, Stop>);

struct FolderCopy<'a> {
    context: &'a Context,
    from: &'a RemotePath,
    to: &'a RemotePath,
    tally: Tally,
    running: JoinSet<Copied>,
    gone: Option<Stop>,
}

async fn copy_folder(
    args: &CpArgs,
    (from, to): (&RemotePath, &RemotePath),
    context: &Context,
) -> Result<Exit, Stop> {
    if to.as_str().starts_with(from.as_str()) {
        let text = format!("{} can't be copied into itself, to {}", from.shown(), to.shown());
        return Err(Stop::usage(text));
    }
    let started = context.clock.monotonic();
    let (tally, running) = (Tally::default(), JoinSet::new());
    let mut copy = FolderCopy { context, from, to, tally, running, gone: None };
    let listed = copy.run(args.jobs.get().min(JOBS_MAX)).await;
    let FolderCopy { tally, gone, .. } = copy;
    let gone = gone.or(listed.err());
    let seconds = (context.clock.monotonic() - started).as_secs_f64();
    let places = [("from", format!("/{}", from.as_str())), ("to", format!("/{}", to.as_str()))];
    let end = End { places: &places, to: to.shown(), done: "copied", seconds, gone };
    tally.tell(context.out, end)
}

impl FolderCopy<'_> {
    /// Copies one listing page at a time, because the full listing may not fit in memory.
    async fn run(&mut self, jobs: usize) -> Result<(), Stop> {
        let mut after: Option<String> = None;
        let listed = loop {
            let page = match self.context.client.list(self.from, true, after.as_deref()).await {
                Ok(page) => page,
                Err(error) => break Err(Stop::from(error).about(&self.from.shown())),
            };
            for entry in &page.entries {
                if self.gone.is_some() {
                    break;
                }
                self.take(entry);
                while self.running.len() >= jobs {
                    self.settle_one().await;
                }
            }
            after = page.next.filter(|_| self.gone.is_none());
            if after.is_none() {
                break Ok(());
            }
        };
        while !self.running.is_empty() {
            self.settle_one().await;
        }
        listed
    }

    fn take(&mut self, entry: &Entry) {
        let paths = relative_to(self.from, entry)
            .and_then(|relative| Some((self.from.join(relative).ok()?, self.to.join(relative).ok()?)));
        let Some((from, to)) = paths else {
            return self.fail(&entry.path, &Stop::local("its name is no path"));
        };
        let (client, bytes) = (self.context.client.clone(), entry.size);
        match entry.kind {
            // A link's target belongs to another tenant and may be large.
            EntryType::Symlink => self.tally.skipped.symlinks += 1,
            EntryType::Mount => self.tally.skipped.namespaces += 1,
            EntryType::Directory => drop(self.running.spawn(async move {
                let made = client.make_directory(&to).await;
                (from.shown(), made.map(|()| None).map_err(Stop::from))
            })),
            EntryType::File => drop(self.running.spawn(async move {
                let copied = client.copy(&from, &to, bytes).await;
                (from.shown(), copied.map(|_| Some(bytes)).map_err(Stop::from))
            })),
        }
    }

    async fn settle_one(&mut self) {
        match self.running.join_next().await {
            Some(Ok((_, Ok(None)))) => self.tally.directories += 1,
            Some(Ok((_, Ok(Some(bytes))))) => self.tally.file(bytes),
            Some(Ok((path, Err(stop)))) => {
                self.fail(&path, &stop);
                if stop.ends_everything() {
                    self.gone.get_or_insert(stop);
                }
            }
            Some(Err(panicked)) => self.fail("a copy", &Stop::local(panicked.to_string())),
            None => {}
        }
    }

    fn fail(&mut self, path: &str, stop: &Stop) {
        self.tally.fail(&shown(path), stop, self.context.out, &Progress::hidden());
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroUsize;
    use std::time::Duration;

    use hay_command::Output;
    use hay_common::clock::SystemClock;
    use hay_http_client::scripted::{Act, answer, play};

    use super::*;

    #[tokio::test]
    async fn what_is_in_a_directory_is_copied_file_by_file() {
        let page = br#"{"entries":[{"name":"b","path":"a/b","type":"file","size":3},
            {"name":"l","path":"a/l","type":"symlink"}],"next":null}"#;
        let script = [
            answer("200 OK", "x-haystore-type: directory\r\n", b""),
            answer("200 OK", "", page),
            answer("201 Created", "", b"{}"),
        ];
        let (client, log) = play(script.into_iter().map(Act::Answer).collect()).await;
        let context = Context { client, out: Output::new(true), clock: SystemClock::shared() };
        let args = |to: &str| CpArgs {
            from: "/a".to_owned(),
            to: to.to_owned(),
            recursive: true,
            jobs: NonZeroUsize::MIN,
        };
        assert_eq!(copy(args("/copy"), context).await, Ok(Exit::Ok));
        let sent = log.lock()[2].clone();
        assert!(sent.head.starts_with("PUT /api/nfs/files/copy/b "), "{}", sent.head);
        assert_eq!(sent.header("x-haystore-copy-source"), Some("/a/b"));

        let there = answer("200 OK", "x-haystore-type: directory\r\n", b"");
        let (client, _) = play(vec![Act::Answer(there)]).await;
        let context = Context { client, out: Output::new(true), clock: SystemClock::shared() };
        assert_eq!(copy(args("/a/deeper"), context).await.unwrap_err().exit, Exit::Usage);
    }

    #[tokio::test]
    async fn who_joins_large_files_waits_for_as_long_as_their_bytes_take() {
        // A HEAD response for a 1 TiB file.
        let part = b"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 1099511627776\r\n\r\n".to_vec();
        let made = answer("201 Created", "", br#"{"size":2199023255552}"#);
        let (client, log) = play([part.clone(), part, made].into_iter().map(Act::Answer).collect()).await;
        // With no base timeout, only the size-based allowance remains.
        let client = client.with_patience(Duration::ZERO);
        let context = Context { client, out: Output::new(true), clock: SystemClock::shared() };
        let args = ConcatArgs { target: "/all".to_owned(), parts: vec!["/a".to_owned(), "/b".to_owned()] };
        assert_eq!(concat(args, context).await, Ok(Exit::Ok));
        assert!(log.lock()[2].head.starts_with("POST /api/nfs/concat "), "{log:?}");
    }
}
