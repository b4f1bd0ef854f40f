//! `hay ls`.

use std::io::{self, Write};

use hay_api::{Entry, Timestamp};
use hay_command::{CommandError, Context, Exit};
use hay_common::error::ErrorCode;
use hay_common::model::EntryKind;
use hay_common::text::escape_controls;
use hay_http_client::remote::RemotePath;

use crate::flags::LsArgs;

/// Lists a directory one page at a time, without holding the full listing in memory.
pub async fn list(args: LsArgs, context: Context) -> Result<Exit, CommandError> {
    let path = RemotePath::parse(&args.path)?;
    let directory = path.as_directory();
    let prefix = args.prefix.as_deref().unwrap_or_default();
    let may_be_file = !path.is_directory() && prefix.is_empty();
    let mut page = match context.client.list_prefixed(&directory, prefix, args.recursive, None).await {
        Err(error) if error.code() == Some(ErrorCode::NotDirectory) && may_be_file => {
            return list_file(&args, &path, &context).await;
        }
        other => other.map_err(|error| CommandError::from(error).about(&path.display()))?,
    };
    let mut writer =
        Writer { json: context.out.json(), long: args.long, recursive: args.recursive, first: true };
    writer.begin()?;
    loop {
        for entry in &page.entries {
            writer.entry(&directory, entry)?;
        }
        match page.next.take() {
            Some(after) => {
                page = context.client.list_prefixed(&directory, prefix, args.recursive, Some(&after)).await?
            }
            None => break,
        }
    }
    writer.end()?;
    Ok(Exit::Ok)
}

async fn list_file(args: &LsArgs, path: &RemotePath, context: &Context) -> Result<Exit, CommandError> {
    let stat = context.client.stat(path).await?;
    let entry = Entry {
        name: path.name()?.to_owned(),
        path: path.as_str().to_owned(),
        kind: stat.kind,
        size: stat.size.unwrap_or(0),
        etag: stat.etag,
        modified: Timestamp(stat.modified.unwrap_or_default()),
        content_type: stat.content_type,
        target: None,
    };
    let mut writer = Writer { json: context.out.json(), long: args.long, recursive: false, first: true };
    writer.begin()?;
    writer.entry(path, &entry)?;
    writer.end()?;
    Ok(Exit::Ok)
}

/// Streams entries to stdout.
struct Writer {
    json: bool,
    long: bool,
    recursive: bool,
    first: bool,
}

impl Writer {
    fn begin(&self) -> io::Result<()> {
        if self.json { write!(io::stdout().lock(), "{{\"entries\":[") } else { Ok(()) }
    }

    fn entry(&mut self, directory: &RemotePath, entry: &Entry) -> io::Result<()> {
        let mut out = io::stdout().lock();
        if self.json {
            if !std::mem::take(&mut self.first) {
                out.write_all(b",")?;
            }
            return Ok(serde_json::to_writer(&mut out, entry)?);
        }
        writeln!(out, "{}", self.line(directory, entry))
    }

    fn line(&self, directory: &RemotePath, entry: &Entry) -> String {
        let name = if self.recursive {
            super::get::relative_to(directory, entry).unwrap_or(&entry.path)
        } else {
            entry.name.as_str()
        };
        let is_directory = matches!(entry.kind, EntryKind::Directory | EntryKind::Mount);
        let slash = if is_directory && !name.ends_with('/') { "/" } else { "" };
        let link_suffix = entry.target.as_ref().map(|target| format!(" -> /{}", escape_controls(target)));
        let link_suffix = link_suffix.filter(|_| self.long).unwrap_or_default();
        let name = format!("{}{slash}{link_suffix}", escape_controls(name));
        if !self.long {
            return name;
        }
        let size = if entry.kind == EntryKind::File { entry.size.to_string() } else { "-".to_owned() };
        let etag: String = entry.etag.as_deref().unwrap_or("-").chars().take(12).collect();
        format!("{size:>14}  {:<24}  {etag:<12}  {name}", escape_controls(&entry.modified.0))
    }

    fn end(&self) -> io::Result<()> {
        if self.json { io::stdout().lock().write_all(b"]}\n") } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_escape_control_characters() {
        let dir = RemotePath::parse("/a/").unwrap();
        let entry: Entry = serde_json::from_value(serde_json::json!({
            "name": "b\u{1b}c", "path": "a/d/b\u{1b}c", "type": "file", "size": 12, "modified": "1970-01-01T00:00:00Z",
            "etag": "0123456789abcdef", "content_type": null, "later": "unknown"
        }))
        .unwrap();
        let writer = |long, recursive| Writer { json: false, long, recursive, first: true };
        assert_eq!(writer(false, false).line(&dir, &entry), "b\\u{1b}c");
        assert_eq!(writer(false, true).line(&dir, &entry), "d/b\\u{1b}c");
        assert_eq!(
            writer(true, false).line(&dir, &entry),
            "            12  1970-01-01T00:00:00Z      0123456789ab  b\\u{1b}c"
        );
        let sub: Entry =
            serde_json::from_value(serde_json::json!({ "name": "d", "path": "a/d/", "type": "directory", "size": 0, "modified": "" }))
                .unwrap();
        assert_eq!(writer(false, false).line(&dir, &sub), "d/");
    }
}
