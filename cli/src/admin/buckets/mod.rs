//! `hay bucket …`.

mod delete;
mod name;
mod report;

use std::time::Duration;

use clap::Subcommand;
use hay_api as api;
use hay_command::{CommandError, Context, Exit};
use hay_common::error::ErrorCode;
use serde_json::json;

use self::name::BucketName;
use super::quota::{Limit, parse_byte_limit};
use crate::support::display::print;
use crate::support::paging::all_pages;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const POLLS_PER_NOTE: u32 = 40;

/// `hay bucket …`.
#[derive(Debug, Clone, Subcommand)]
pub enum BucketCommand {
    /// Create a bucket
    #[command(after_help = "\
Examples:
  hay bucket create photos
  hay bucket create acme:photos

A bucket is a top-level directory. An administrator names another tenant's bucket as TENANT:BUCKET.
`hay apply` sets its versioning, policy and lifecycle rules.")]
    Create {
        /// BUCKET or TENANT:BUCKET
        bucket: BucketName,
    },
    /// List buckets with their sizes, quotas, versioning and public access
    #[command(after_help = "\
Examples:
  hay bucket list
  hay bucket list acme --json

Sizes come from a background scan, whose age is shown. The usage under QUOTA is exact.")]
    List {
        /// Another tenant, for administrators
        tenant: Option<String>,
    },
    /// Show a bucket's size, quota, versioning and public access
    #[command(after_help = "Examples:\n  hay bucket show photos\n  hay bucket show acme:photos --json")]
    Show {
        /// BUCKET or TENANT:BUCKET
        bucket: BucketName,
    },
    /// Show, set or remove a bucket's quota
    #[command(after_help = "\
Examples:
  hay bucket quota photos
  hay bucket quota photos --bytes 500GiB
  hay bucket quota acme:photos --bytes none

The quota counts files, old versions and unfinished uploads. Managers, the tenant's own keys and
administrators can set it. The command returns once the existing data is counted. If it is interrupted, the
server continues to count.")]
    Quota {
        /// BUCKET or TENANT:BUCKET
        bucket: BucketName,
        /// Limit on stored bytes, e.g. 500GB or 2TiB; `none` removes the limit
        #[arg(long, value_name = "SIZE", value_parser = parse_byte_limit)]
        bytes: Option<Limit>,
    },
    /// Delete an empty bucket, or with --force a bucket and its files
    #[command(after_help = "\
Examples:
  hay bucket delete photos
  hay bucket delete photos --force --dry-run
  hay bucket delete acme:photos --force --yes

The bucket's settings, quota and unfinished multipart uploads end with it. Its files go to the trash, if that
is on. Object versions must first be deleted through S3.")]
    Delete(delete::DeleteArgs),
}

/// Runs a subcommand of `hay bucket`.
pub async fn run(command: BucketCommand, context: Context) -> Result<Exit, CommandError> {
    match command {
        BucketCommand::Create { bucket } => create(&bucket, &context).await,
        BucketCommand::List { tenant } => list(tenant.as_deref(), &context).await,
        BucketCommand::Show { bucket } => {
            let bucket = bucket.fetch(&context.client).await?;
            print(context.out, &bucket, |bucket| report::details(bucket, context.clock.wall_ms()))
        }
        BucketCommand::Quota { bucket, bytes } => quota(&bucket, bytes, &context).await,
        BucketCommand::Delete(args) => delete::delete(args, &context).await,
    }
}

async fn create(name: &BucketName, context: &Context) -> Result<Exit, CommandError> {
    match context.client.make_new_directory(&name.directory).await {
        Ok(()) => print(context.out, &json!({ "name": name.bucket }), |_| format!("created bucket {name}")),
        Err(error) if error.code() == Some(ErrorCode::IsDirectory) => Err(CommandError {
            exit: Exit::Failed,
            code: ErrorCode::AlreadyExists.to_string(),
            message: format!("bucket {name} already exists"),
        }),
        Err(error) => Err(CommandError::from(error).about(&format!("cannot create bucket {name}"))),
    }
}

async fn list(tenant: Option<&str>, context: &Context) -> Result<Exit, CommandError> {
    let buckets = all_pages(async |after| {
        let page = context.client.buckets(tenant, after).await?;
        Ok((page.buckets, page.next))
    })
    .await?;
    print(context.out, &json!({ "buckets": buckets }), |_| report::list(&buckets, context.clock.wall_ms()))
}

async fn quota(name: &BucketName, limit: Option<Limit>, context: &Context) -> Result<Exit, CommandError> {
    if let Some(Limit(limit_bytes)) = limit {
        context.client.set_directory_quota(&name.directory, limit_bytes).await?;
    }
    let quota = wait_for_count(name, context).await?;
    if quota.is_some_and(|quota| quota.used_bytes > Some(quota.limit_bytes)) {
        context.out.note(format_args!(
            "warning: bucket {name} is above its quota; it cannot grow until you delete data or raise the limit"
        ));
    }
    print(context.out, &json!({ "name": name.bucket, "quota": quota }), |_| match quota {
        Some(quota) => format!("bucket {name} uses {}", report::quota(quota)),
        None => format!("bucket {name} has no quota"),
    })
}

async fn wait_for_count(
    name: &BucketName,
    context: &Context,
) -> Result<Option<api::DirectoryQuota>, CommandError> {
    let mut polls = 0;
    loop {
        let quota = context.client.directory_quota(&name.directory).await?;
        if quota.is_none_or(|quota| quota.used_bytes.is_some()) {
            return Ok(quota);
        }
        if polls % POLLS_PER_NOTE == 0 {
            let waited_s = (POLL_INTERVAL * polls).as_secs();
            context.out.note(format_args!("counting the existing data of bucket {name} ({waited_s} s)"));
        }
        polls += 1;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
