//! Flags of `hay upload`.

use std::path::PathBuf;

use clap::Subcommand;

/// `hay upload …`.
#[derive(Debug, Clone, Subcommand)]
pub enum UploadCommand {
    /// List unfinished uploads
    #[command(after_help = "\
Examples:
  hay upload list
  hay upload list /tenant:acme/             uploads to another tenant's tree
  hay upload list --all                     uploads by all callers, also through S3
  hay upload list --json | jq -r '.uploads[].upload_id'

Data already received counts against the quota. An upload expires after a week without new data, unless
it was started with a different lifetime.

With --all, the list also has S3's multipart uploads, and the data of single requests such as a PUT. These can
only be aborted. A request is either still running, or was interrupted by a crash and expires after a day.")]
    List {
        /// Any path in the destination tree
        #[arg(default_value = "/")]
        path: String,
        /// List uploads of every kind by all callers, e.g. to abort them (tenant keys and managers only)
        #[arg(long)]
        all: bool,
    },
    /// Resume an unfinished upload
    #[command(after_help = "\
Example:
  hay upload resume 0f3c9d… backup.tar

Chunks that the server already has and that match FILE are not sent again. Running `hay put` with the
same file and path also resumes the upload.")]
    Resume {
        /// Upload id from `hay upload list`
        id: String,
        /// Local file being uploaded
        file: PathBuf,
    },
    /// Abort uploads and discard their data
    #[command(after_help = "\
Example:
  hay upload abort 0f3c9d…")]
    Abort {
        /// Upload ids from `hay upload list`
        #[arg(required = true, value_name = "ID")]
        ids: Vec<String>,
    },
}
