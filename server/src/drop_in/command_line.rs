//! The part of MinIO's command line that has a translation.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::Parser;

/// Haystore's drop-in mode for MinIO; see docs/guides/from-minio.md
#[derive(Debug, Parser)]
#[command(name = "haystore", version, args_override_self = true)]
#[command(
    override_usage = "minio server [OPTIONS] DIR    (Haystore's drop-in mode; see docs/guides/from-minio.md)"
)]
pub(super) struct CommandLine {
    #[arg(value_name = "COMMAND", value_parser = ["server"])]
    _command: String,
    /// Data directory [default: MINIO_VOLUMES]
    #[arg(value_name = "DIR")]
    pub drives: Vec<String>,
    /// Address of the S3 API [default: MINIO_ADDRESS, or :9000]
    #[arg(long, value_name = "ADDR")]
    pub address: Option<String>,
    /// Address of the console and the HTTP API [default: MINIO_CONSOLE_ADDRESS, or port 9001]
    #[arg(long, value_name = "ADDR")]
    pub console_address: Option<String>,
    /// Directory with public.crt and private.key, for HTTPS [default: ~/.minio/certs]
    #[arg(long, short = 'S', value_name = "DIR")]
    pub certs_dir: Option<PathBuf>,
    /// Log in JSON
    #[arg(long)]
    pub json: bool,
    /// Has no effect
    #[arg(long = "quiet", visible_alias = "compat")]
    _quiet: bool,
}

impl CommandLine {
    /// Parses the process's arguments, which begin with the program's name.
    pub(super) fn from_words(words: impl IntoIterator<Item = OsString>) -> Result<Self, clap::Error> {
        Self::try_parse_from(words.into_iter().map(with_two_dashes))
    }
}

/// Go programs also accept a long flag with one dash.
fn with_two_dashes(word: OsString) -> OsString {
    match word.to_str() {
        Some(text) if matches!(text.as_bytes(), [b'-', b'a'..=b'z', b'a'..=b'z', ..]) => {
            format!("-{text}").into()
        }
        _ => word,
    }
}
