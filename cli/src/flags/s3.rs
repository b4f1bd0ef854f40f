//! Flags of `hay s3`.

use clap::Subcommand;

/// `hay s3 …`.
#[derive(Debug, Clone, Subcommand)]
pub enum S3Command {
    /// Show or change the S3 settings for all tenants
    #[command(after_help = "\
Examples:
  hay s3 settings
  hay s3 settings --native-denials true
  hay s3 settings --retention-days-max 3660

Administrators only. A limit on retention does not shorten the periods that versions already have.")]
    Settings {
        /// Whether the denials of bucket policies also bind the native API
        #[arg(long, value_name = "BOOL")]
        native_denials: Option<bool>,
        /// Longest retention period that tenants can set; 0 removes the limit
        #[arg(long, value_name = "DAYS")]
        retention_days_max: Option<u32>,
    },
}
