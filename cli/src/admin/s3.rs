//! `hay s3 …`.

use hay_api as api;
use hay_command::{CommandError, Context, Exit};

use super::display::print;
use crate::flags::S3Command;

/// Shows the S3 settings, after changing those that are given.
pub async fn s3(command: S3Command, context: Context) -> Result<Exit, CommandError> {
    let S3Command::Settings { native_denials, retention_days_max } = command;
    let change = api::SetS3SettingsRequest { native_denials, retention_days_max };
    let settings = match change == api::SetS3SettingsRequest::default() {
        true => context.client.s3_settings().await?,
        false => context.client.set_s3_settings(&change).await?,
    };
    print(context.out, &settings, |settings| {
        let limit =
            settings.retention_days_max.map_or_else(|| "no limit".to_owned(), |days| format!("{days} days"));
        let apis = if settings.native_denials { "S3 and the native API" } else { "S3 only" };
        format!("policy denials bind: {apis}\nlongest retention:   {limit}")
    })
}
