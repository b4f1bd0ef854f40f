//! `hay archive`.

use std::io::{self, IsTerminal, Write};
use std::path::Path;

use hay_command::{Context, Exit, Progress, Stop};
use hay_common::limits::ARCHIVE_LACKS_BYTES_MAX;
use hay_common::units::{counted, show_bytes};
use hay_http_client::Archive;
use hay_http_client::remote::RemotePath;

use super::get::{is_stdout, named_target, open_root, sync_names};
use crate::flags::{ArchiveArgs, ArchiveFormat};

/// Number of trailing archive bytes to keep: enough for the list of missing files and the headers around it.
const END_BYTES: usize = 2 * ARCHIVE_LACKS_BYTES_MAX;

/// Downloads a directory as an archive.
pub async fn archive(args: ArchiveArgs, context: Context) -> Result<Exit, Stop> {
    let source = RemotePath::parse(&args.path)?.as_directory();
    let format = args.format.unwrap_or_else(|| by_ending(args.output.as_deref()));
    let output = args.output.as_deref().filter(|output| !is_stdout(output));
    if output.is_none() && context.out.json() {
        return Err(Stop::usage("an archive is no JSON: name a file with -o"));
    }
    if output.is_none() && io::stdout().is_terminal() {
        return Err(Stop::usage("an archive is nothing for a terminal: name a file with -o, or send it on"));
    }
    let name = match format {
        ArchiveFormat::Tar => "tar",
        ArchiveFormat::Zip => "zip",
    };
    let coming = context.client.archive(&source, name).await;
    let mut coming = coming.map_err(|error| Stop::from(error).about(&source.shown()))?;
    let (bytes, end) = match output {
        None => copy(&mut coming, &mut io::stdout().lock(), &Progress::hidden()).await?,
        Some(output) => {
            let (directory, name) = named_target(output)?;
            let failed =
                |error: &dyn std::fmt::Display| Stop::local(format!("{}: {error}", output.display()));
            let root = open_root(&directory)?;
            let mut part =
                root.create(&name, context.client.random().as_ref()).map_err(|error| failed(&error))?;
            let progress = Progress::open("fetching");
            let is_temporary = !part.is_direct();
            let copied = tokio::select! {
                copied = copy(&mut coming, &mut part, &progress) => copied,
                // A partial archive is useless and may be large. Dropping `part` deletes it.
                Ok(()) = tokio::signal::ctrl_c(), if is_temporary => {
                    Err(Stop { code: "interrupted".into(), ..Stop::local("interrupted") })
                }
            };
            progress.finish();
            let copied = copied.map_err(|stop| stop.about(&output.display().to_string()))?;
            part.publish().map_err(|error| failed(&error))?;
            sync_names(&root, &directory).await?;
            copied
        }
    };
    let left_out = match coming.left_out() {
        // The count is in an HTTP trailer, which proxies may drop. Without it, the last entry shows only
        // whether files are missing.
        None if !names_what_lacks(format, &end) => Some(0),
        told => told,
    };
    if context.out.json() {
        context.out.value(&serde_json::json!({
            "path": format!("/{}", source.as_str()), "target": output, "bytes": bytes, "left_out": left_out,
        }))?;
    } else if let Some(output) = output {
        context.out.line(format_args!("{}  {}", output.display(), show_bytes(bytes)))?;
    }
    if left_out == Some(0) {
        return Ok(Exit::Ok);
    }
    let files = left_out.map_or_else(|| "some files".to_owned(), |count| counted(count, "file", "files"));
    context
        .out
        .note(format_args!("hay: {files} could not be read: the last entry of the archive says which"));
    Ok(Exit::Partial)
}

fn by_ending(output: Option<&Path>) -> ArchiveFormat {
    let ending = output.and_then(Path::extension);
    if ending.is_some_and(|ending| ending.eq_ignore_ascii_case("zip")) {
        ArchiveFormat::Zip
    } else {
        ArchiveFormat::Tar
    }
}

/// Copies the archive to `to`. Returns its size and a tail of at least [`END_BYTES`] bytes.
async fn copy(
    coming: &mut Archive,
    to: &mut impl Write,
    progress: &Progress,
) -> Result<(u64, Vec<u8>), Stop> {
    let (mut bytes, mut end) = (0, Vec::new());
    while let Some(piece) = coming.next().await? {
        to.write_all(&piece)?;
        bytes += piece.len() as u64;
        progress.advance(piece.len() as u64);
        end.extend_from_slice(&piece);
        if end.len() > 2 * END_BYTES {
            end.drain(..end.len() - END_BYTES);
        }
    }
    to.flush()?;
    Ok((bytes, end))
}

/// Whether the archive whose tail is `end` ends in `haystore-left-out-XXXXXXXX.txt`, the server's list of
/// missing files.
fn names_what_lacks(format: ArchiveFormat, end: &[u8]) -> bool {
    let is_it = |name: &[u8]| {
        name.starts_with(b"haystore-left-out-")
            && name.get(26..).is_some_and(|rest| rest.starts_with(b".txt"))
    };
    match format {
        // The entry's 512-byte header must be followed by exactly its data and two empty blocks. This rules
        // out a match inside a file's contents.
        ArchiveFormat::Tar => end.rchunks_exact(512).enumerate().any(|(behind, block)| {
            let octal = block.get(124..135).and_then(|size| std::str::from_utf8(size).ok());
            let size = octal.and_then(|size| usize::from_str_radix(size, 8).ok());
            is_it(block) && size.is_some_and(|size| behind == size.div_ceil(512) + 2)
        }),
        // The central directory is at the end. Each entry has a 46-byte header, starting with this signature,
        // followed by the name.
        ArchiveFormat::Zip => {
            let last = end.windows(4).rposition(|bytes| bytes == b"PK\x01\x02");
            last.and_then(|at| end.get(at + 46..)).is_some_and(is_it)
        }
    }
}

#[cfg(test)]
mod tests {
    use hay_command::Output;
    use hay_common::clock::SystemClock;
    use hay_http_client::scripted::{Act, answer, play};

    use super::*;

    const LACKS: &str = "haystore-left-out-0123abcd.txt";

    fn tar(members: &[(&str, &[u8])]) -> Vec<u8> {
        let mut builder = tar::Builder::new(Vec::new());
        for (name, bytes) in members {
            let mut header = tar::Header::new_ustar();
            header.set_size(bytes.len() as u64);
            builder.append_data(&mut header, name, *bytes).unwrap();
        }
        builder.into_inner().unwrap()
    }

    fn index_of_zip(names: &[&str]) -> Vec<u8> {
        let entry = |name: &&str| [&b"PK\x01\x02"[..], &[0_u8; 42], name.as_bytes(), &[0_u8; 9]].concat();
        let entries: Vec<u8> = names.iter().flat_map(entry).collect();
        [&entries[..], b"PK\x05\x06", &[0_u8; 18]].concat()
    }

    #[tokio::test]
    async fn missing_files_are_noticed_where_nothing_is_said_behind_the_archive() {
        let dir = tempfile::tempdir().unwrap();
        // The archive exceeds the retained tail, and its last entry is not a multiple of the block size.
        let (large, text) = (vec![b'x'; 5 * END_BYTES], vec![b'y'; ARCHIVE_LACKS_BYTES_MAX + 1]);
        let lacking = tar(&[("a", &large), (LACKS, &text)]);
        // A nested incomplete archive, or a file that mentions the name, must not count.
        let whole = tar(&[("a", b"a"), ("all.tar", &lacking), ("b", LACKS.as_bytes())]);
        let nested = tar(&[("a", b"a"), ("all.tar", &lacking)]);
        for (bytes, exit) in [(lacking, Exit::Partial), (whole, Exit::Ok), (nested, Exit::Ok)] {
            let (client, _) = play(vec![Act::Answer(answer("200 OK", "", &bytes))]).await;
            let context = Context { client, out: Output::new(true), clock: SystemClock::shared() };
            let output = dir.path().join("all.tar");
            let args = ArchiveArgs { path: "/all".to_owned(), output: Some(output.clone()), format: None };
            assert_eq!(archive(args, context).await, Ok(exit));
            assert!(std::fs::read(output).unwrap() == bytes);
        }
    }

    #[test]
    fn the_last_entry_of_a_zip_file_is_found_in_its_index() {
        assert!(names_what_lacks(ArchiveFormat::Zip, &index_of_zip(&["a", LACKS])));
        for names in [&["a"][..], &[LACKS, "z"], &[]] {
            assert!(!names_what_lacks(ArchiveFormat::Zip, &index_of_zip(names)), "{names:?}");
        }
    }

    #[test]
    fn the_name_of_the_file_says_what_it_is() {
        for (name, expected) in
            [("a.zip", ArchiveFormat::Zip), ("a.ZIP", ArchiveFormat::Zip), ("zip", ArchiveFormat::Tar)]
        {
            assert_eq!(by_ending(Some(Path::new(name))), expected, "{name}");
        }
        assert_eq!(by_ending(None), ArchiveFormat::Tar);
    }
}
