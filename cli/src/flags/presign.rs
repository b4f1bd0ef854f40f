//! The flags of `hay presign`.

use std::time::Duration;

use clap::{Args, ValueEnum};
use hay_api::NarrowAccess;
use hay_common::units::{parse_duration, parse_size};

/// `hay presign`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  hay presign /reports/2026.pdf
  hay presign /photos --expires 7d
  hay presign /videos/talk.mp4 --inline
  hay presign /inbox/scan.pdf --upload --expires 2d
  hay presign /inbox/ann/ --access create --max-size 2GiB

Anyone who has the URL can use it, in a browser or with curl, until it expires or your key is revoked.
A directory is downloaded as a zip archive. An upload creates or replaces the one file at PATH.
With --access, prints a narrow token: a bearer token for PATH or, if it ends in a slash, all below it.
For a URL that can be listed and revoked, use `hay public-link create`.")]
pub struct PresignArgs {
    /// The stored file or directory; with --upload, the file to write
    pub path: String,
    /// How long the URL is valid, at most 7d; for a token, at most 12h
    #[arg(long, default_value = "1h", value_parser = parse_duration, value_name = "TIME")]
    pub expires: Duration,
    /// Create a URL for uploading instead of downloading
    #[arg(long)]
    pub upload: bool,
    /// Let a browser show an image, audio, video or PDF file instead of saving it
    #[arg(long, conflicts_with = "upload")]
    pub inline: bool,
    /// Create a narrow token with this access instead of a URL
    #[arg(long, value_enum, conflicts_with_all = ["upload", "inline"])]
    pub access: Option<TokenAccess>,
    /// The token's limit for each file; required for write and create
    #[arg(long, value_name = "SIZE", value_parser = parse_size, requires = "access")]
    #[arg(required_if_eq_any = [("access", "write"), ("access", "create")])]
    pub max_size: Option<u64>,
}

/// The values of `--access`.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum TokenAccess {
    /// Read files and list directories
    Read,
    /// Also create and replace files, but not delete them
    Write,
    /// Only create new files
    Create,
}

impl From<TokenAccess> for NarrowAccess {
    fn from(access: TokenAccess) -> Self {
        match access {
            TokenAccess::Read => Self::Read,
            TokenAccess::Write => Self::Write,
            TokenAccess::Create => Self::Create,
        }
    }
}
