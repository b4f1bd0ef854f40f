//! `hay s3 …`.

use clap::Subcommand;
use hay_api as api;
use hay_command::{CommandError, Context, Exit};

use crate::support::display::print;

/// `hay s3 …`.
#[derive(Debug, Clone, Subcommand)]
pub enum S3Command {
    /// Show or change the S3 settings for all tenants
    #[command(after_help = "\
Examples:
  hay s3 settings
  hay s3 settings --retention-days-max 3660

Administrators only. A limit on retention does not shorten the periods that versions already have.")]
    Settings {
        /// Longest retention period that tenants can set; 0 removes the limit
        #[arg(long, value_name = "DAYS")]
        retention_days_max: Option<u32>,
    },
}

/// Shows the S3 settings, after changing those that are given.
pub async fn run(command: S3Command, context: Context) -> Result<Exit, CommandError> {
    let S3Command::Settings { retention_days_max } = command;
    let change = api::SetS3SettingsRequest { retention_days_max };
    let settings = match change == api::SetS3SettingsRequest::default() {
        true => context.client.s3_settings().await?,
        false => context.client.set_s3_settings(&change).await?,
    };
    print(context.out, &settings, |settings| {
        let limit =
            settings.retention_days_max.map_or_else(|| "no limit".to_owned(), |days| format!("{days} days"));
        format!("longest retention: {limit}")
    })
}
