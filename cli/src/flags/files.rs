//! Flags of the commands that move, list and remove files.

use std::num::NonZeroUsize;
use std::path::PathBuf;

use clap::{Args, ValueEnum};
use hay_common::units::parse_size;

const JOBS: &str = "8";
/// Who sends much more slowly is given up by a server.
const BANDWIDTH_MIN: u64 = 128 << 10;

/// Bytes a second, from `10MiB` or `10MiB/s`.
fn parse_bandwidth(text: &str) -> Result<u64, String> {
    let bytes = parse_size(text.strip_suffix("/s").unwrap_or(text)).map_err(|error| error.to_string())?;
    if bytes < BANDWIDTH_MIN {
        return Err("it is at least 128KiB: a server gives up whoever sends more slowly".to_owned());
    }
    Ok(bytes)
}

/// `hay put`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Examples:
  hay put notes.txt /docs/notes.txt      as exactly this path
  hay put notes.txt /docs/               into a directory, under its own name
  tar c src | hay put - /backup/src.tar  from stdin
  hay put -r ./photos /photos            what is in ./photos lands in /photos
  date | hay put --append - /log.txt     behind what is there

A file of 64 MiB or more goes in chunks, several at once. Where that was interrupted, the same command goes on with it: `hay upload
list` shows what is under way. --bandwidth limits all files together.

With -r symlinks and special files are skipped and counted; empty directories are kept. A file that changes while
it is read, or whose name is not UTF-8, is named as an error; the others are stored, and the exit code is 6.")]
pub struct PutArgs {
    /// A local file, `-` for stdin, or with -r a folder
    pub source: PathBuf,
    /// The path to store it at, or the directory that it goes into: one that is there, or with a slash at the end
    pub target: String,
    /// Store what is in the folder SOURCE, with all below it
    #[arg(short, long)]
    pub recursive: bool,
    /// With -r: store what symlinks point to, instead of skipping them
    #[arg(long, requires = "recursive")]
    pub follow: bool,
    /// Put the bytes behind those that the stored file has. One that is not there is made
    #[arg(short, long, conflicts_with_all = ["recursive", "content_type"])]
    pub append: bool,
    /// Files in transfer at once
    #[arg(short, long, default_value = JOBS, value_name = "N")]
    pub jobs: NonZeroUsize,
    /// Bytes a second at most, as in 10MiB
    #[arg(long, value_name = "RATE", value_parser = parse_bandwidth)]
    pub bandwidth: Option<u64>,
    /// The Content-Type to keep with a single file
    #[arg(long, value_name = "TYPE", conflicts_with = "recursive")]
    pub content_type: Option<String>,
}

/// `hay get`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Examples:
  hay get /docs/notes.txt                into the current directory
  hay get /docs/notes.txt copy.txt       as exactly this file
  hay get -r /photos ./copy              what is in /photos lands in ./copy

Every file is verified by its content hash before it appears under its name; a file that is there is replaced
whole or not at all. With -r no stored name can lead outside TARGET: one that would is named as an error.

Where it was interrupted, the same command goes on: files that are there and the same are not fetched again, and one
of more than 8 MiB comes in ranges, several at once, into .NAME.hay-part beside its place, of which what has come and
is still right is kept. --bandwidth limits all files together.")]
pub struct GetArgs {
    /// The stored file, or with -r the stored directory
    pub source: String,
    /// A local file or directory; `-` for stdout
    #[arg(default_value = ".")]
    pub target: PathBuf,
    /// Fetch what is in the directory SOURCE, with all below it
    #[arg(short, long)]
    pub recursive: bool,
    /// Files in transfer at once
    #[arg(short, long, default_value = JOBS, value_name = "N")]
    pub jobs: NonZeroUsize,
    /// Bytes a second at most, as in 10MiB
    #[arg(long, value_name = "RATE", value_parser = parse_bandwidth)]
    pub bandwidth: Option<u64>,
}

/// What a folder is fetched as.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum ArchiveFormat {
    /// A tar file
    Tar,
    /// A zip file, without compression
    Zip,
}

/// `hay archive`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Examples:
  hay archive /photos -o photos.zip
  hay archive /photos | tar x -C ./copy
  hay archive --format zip /photos > photos.zip

Names in the archive are relative to the directory. Links and shared namespaces are left out, as by `hay get -r`. A file
that can't be read, or is removed before its turn comes, is named in the last entry of the archive, and the exit code is 6.
An archive does not go on where it was interrupted: `hay get -r` does.")]
pub struct ArchiveArgs {
    /// The stored directory
    pub path: String,
    /// The file to write; without it stdout
    #[arg(short, long, value_name = "FILE")]
    pub output: Option<PathBuf>,
    /// tar or zip; without it what FILE ends in, else tar
    #[arg(short, long, value_name = "FORMAT")]
    pub format: Option<ArchiveFormat>,
}

/// `hay cat`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Example:
  hay cat /docs/notes.txt | less

The content hash is verified while the bytes pass: if they are wrong, the exit code says so at the end.")]
pub struct CatArgs {
    /// Stored files, one after the other
    #[arg(required = true)]
    pub paths: Vec<String>,
}

/// `hay ls`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Examples:
  hay ls                 the root
  hay ls -l /photos      with size, time and content hash
  hay ls -r /photos      with all below it
  hay ls /logs --prefix 2026-12
  hay ls --json / | jq '.entries[].path'")]
pub struct LsArgs {
    /// The directory, or a file
    #[arg(default_value = "/")]
    pub path: String,
    /// With all below it
    #[arg(short, long)]
    pub recursive: bool,
    /// With size, time and content hash
    #[arg(short, long)]
    pub long: bool,
    /// Only names in the directory that begin so; the others are not looked at, however many there are
    #[arg(long, value_name = "TEXT")]
    pub prefix: Option<String>,
}

/// `hay stat`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Examples:
  hay stat /docs/notes.txt
  hay stat --chunks /videos/large.mp4    also how it is cut: its ETag is made of that")]
pub struct StatArgs {
    /// The file or directory
    pub path: String,
    /// Show the chunks of a file, with their hashes
    #[arg(long)]
    pub chunks: bool,
}

/// `hay rm`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Examples:
  hay rm /docs/notes.txt
  hay rm -r --dry-run /photos    list what would go
  hay rm -r /photos              asks first
  hay rm -r --yes /photos        does not ask

Without a terminal to ask on, -r needs --yes. The room that the files took comes back later, where nothing else has the same contents.")]
pub struct RmArgs {
    /// Files, or with -r directories too
    #[arg(required = true)]
    pub paths: Vec<String>,
    /// Remove directories with all that is in them
    #[arg(short, long)]
    pub recursive: bool,
    /// Do not ask
    #[arg(short, long)]
    pub yes: bool,
    /// Only list what would go
    #[arg(short = 'n', long)]
    pub dry_run: bool,
}

/// `hay mv`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Examples:
  hay mv /docs/draft.txt /docs/final.txt
  hay mv /photos /archive/2026        with all that is in it
  hay mv /notes.txt /docs             into the directory /docs, where there is one

However much is in a directory, it has its new name at once, for everybody. What is there already stays, unless --replace is given;
a directory that is not empty stays in any case.")]
pub struct MvArgs {
    /// What is moved
    pub from: String,
    /// Its new name, or the directory that it goes into
    pub to: String,
    /// Replace a file, or an empty directory, that has the new name
    #[arg(short, long)]
    pub replace: bool,
}

/// `hay mkdir`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Example:
  hay mkdir /docs/drafts         makes /docs too; a directory that is there is fine")]
pub struct MkdirArgs {
    /// The directories
    #[arg(required = true)]
    pub paths: Vec<String>,
}

/// `hay watch`.
#[derive(Debug, Clone, Args)]
#[command(
    after_help = "\
Examples:
  hay watch                              every change from now on, a line each
  hay watch /photos/                     of that directory and all that is in it
  hay watch --resume photos.cursor /photos/
  hay watch --json --after oldest | jq -c '[.change, .path]'

It goes on until it is stopped, also while server and filer start again. `hay watch --help` says how to miss and repeat nothing.",
    after_long_help = "\
Examples:
  hay watch                              every change from now on, a line each
  hay watch /photos/                     of that directory and all that is in it
  hay watch --resume photos.cursor /photos/
  hay watch --json --after oldest | jq -c '[.change, .path]'
  hay watch --json --after 0000000000000007a2f0b1c2d3e4f506

It goes on until it is stopped, also while server and filer start again. Changes come in the order in which they took effect, and none is
left out. A directory that was removed or renamed is one line, whatever was in it; files that came or went with it have none.

To miss and repeat nothing, keep what you have done with a line together with the line's `cursor` (--json), and begin with --after
and that cursor. With --resume FILE that is done for you, but for one thing: when `hay watch` is killed after it has printed lines and
before FILE says so, it prints them again.

Changes are kept for a week unless the filer's --changes-kept says otherwise. For who was away for longer it ends with `changes_gone`:
then list the tree anew, and go on from now."
)]
pub struct WatchArgs {
    /// What the paths begin with. A directory has a slash at the end
    #[arg(default_value = "/")]
    pub prefix: String,
    /// Begin after this cursor, or with the `oldest` change that is kept, and not with what comes from now on
    #[arg(long, value_name = "CURSOR")]
    pub after: Option<String>,
    /// Begin where FILE says, if it is there, and keep in it how far this has come
    #[arg(long, value_name = "FILE", conflicts_with = "after")]
    pub resume: Option<PathBuf>,
}

/// `hay diff`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Examples:
  hay diff -r ./photos /photos       every file byte for byte, and names that only one side has
  hay diff notes.txt /docs/notes.txt

Symlinks and special files are skipped and counted, as in `hay put -r`. The exit code is 0 when all is the same, 1 when
something differs.")]
pub struct DiffArgs {
    /// The local file or folder
    pub local: PathBuf,
    /// The stored file or directory
    pub remote: String,
    /// Compare folders with all below them
    #[arg(short, long)]
    pub recursive: bool,
    /// Look at what symlinks point to, instead of skipping them
    #[arg(long, requires = "recursive")]
    pub follow: bool,
    /// Files in comparison at once
    #[arg(short, long, default_value = JOBS, value_name = "N")]
    pub jobs: NonZeroUsize,
}
