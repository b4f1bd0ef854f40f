//! `hay tier show` and `promote` for a directory. Both add up the pages that the gateway returns.

use std::collections::BTreeSet;
use std::time::Duration;

use hay_api as api;
use hay_api::limits::PROMOTION_TIME_MAX;
use hay_command::{CommandError, Exit, Output, Progress};
use hay_common::tiers::Tier;
use hay_common::units::{format_bytes, parse_duration};
use hay_http_client::Client;
use hay_http_client::remote::RemotePath;
use serde::Serialize;

use super::file_text;
use crate::support::display::{print, text};

/// Volumes that are listed, as for a file.
const VOLUMES_LISTED_MAX: usize = 256;

/// The output of `hay tier show`: the fields for a file, and more.
#[derive(Serialize)]
struct Shown {
    #[serde(flatten)]
    tiers: api::FileTier,
    files: u64,
    unreadable_bytes: u64,
}

/// The output of `hay tier promote`.
#[derive(Default, Serialize)]
struct Promoted {
    path: String,
    files: u64,
    promoted_bytes: u64,
    already_hot_bytes: u64,
    no_space_bytes: u64,
    unreadable_bytes: u64,
}

pub(super) fn promotion_time(text: &str) -> Result<Duration, String> {
    let time = parse_duration(text).map_err(|error| error.to_string())?;
    let is_valid = (Duration::from_secs(1)..=PROMOTION_TIME_MAX).contains(&time);
    is_valid
        .then_some(time)
        .ok_or_else(|| "a promotion lasts from 1s to 31d; repeat it to extend it".to_owned())
}

/// Calls `add_page` with each cursor. It returns the bytes that its page covered, and the next cursor.
async fn for_each_page(
    directory: &RemotePath,
    label: &'static str,
    mut add_page: impl AsyncFnMut(Option<&str>) -> Result<(u64, Option<String>), hay_http_client::ApiError>,
) -> Result<(), CommandError> {
    let progress = Progress::unknown_size(label);
    let mut after = None;
    let result = loop {
        match add_page(after.as_deref()).await {
            Ok((_, None)) => break Ok(()),
            Ok((bytes, next)) => {
                progress.advance(bytes);
                after = next;
            }
            Err(error) => break Err(CommandError::from(error).about(&directory.display())),
        }
    };
    progress.finish();
    result
}

pub(super) async fn show(directory: &RemotePath, client: &Client, out: Output) -> Result<Exit, CommandError> {
    let (mut files, mut unreadable_bytes) = (0, 0);
    let (mut bytes, mut volumes) = (api::TierBytes::default(), BTreeSet::new());
    for_each_page(directory, "examining", async |after| {
        let page = client.directory_tiers(directory, after).await?;
        let api::TierBytes { hot, warm, cold } = page.bytes;
        files += page.files;
        unreadable_bytes += page.unreadable_bytes;
        bytes.hot += hot;
        bytes.warm += warm;
        bytes.cold += cold;
        volumes.extend(page.volumes);
        Ok((hot + warm + cold, page.next))
    })
    .await?;
    let slower = [(bytes.cold, Tier::Cold), (bytes.warm, Tier::Warm)];
    let tier = slower.into_iter().find(|(bytes, _)| *bytes > 0).map_or(Tier::Hot, |(_, tier)| tier);
    let volumes = volumes.into_iter().take(VOLUMES_LISTED_MAX).collect();
    let tiers = api::FileTier { path: directory.absolute(), tier, bytes, volumes };
    print(out, &Shown { tiers, files, unreadable_bytes }, shown_text)
}

fn shown_text(shown: &Shown) -> String {
    let unreadable = match shown.unreadable_bytes {
        0 => String::new(),
        bytes => format!(", of which {} cannot be read", format_bytes(bytes)),
    };
    format!("{}\nfiles    {}{unreadable}", file_text(&shown.tiers), shown.files)
}

pub(super) async fn promote(
    directory: &RemotePath,
    duration: Duration,
    client: &Client,
    out: Output,
) -> Result<Exit, CommandError> {
    let mut totals = Promoted { path: directory.absolute(), ..Promoted::default() };
    for_each_page(directory, "promoting", async |after| {
        let page = client.promote_directory(directory, duration, after).await?;
        totals.files += page.files;
        totals.promoted_bytes += page.promoted_bytes;
        totals.already_hot_bytes += page.already_hot_bytes;
        totals.no_space_bytes += page.no_space_bytes;
        totals.unreadable_bytes += page.unreadable_bytes;
        Ok((page.promoted_bytes + page.already_hot_bytes + page.no_space_bytes, page.next))
    })
    .await?;
    print(out, &totals, promoted_text)?;
    Ok(if totals.no_space_bytes + totals.unreadable_bytes > 0 { Exit::Partial } else { Exit::Ok })
}

fn promoted_text(totals: &Promoted) -> String {
    let mut lines = vec![
        format!("path         {}", text(&totals.path)),
        format!("files        {}", totals.files),
        format!("promoted     {}", format_bytes(totals.promoted_bytes)),
        format!("already hot  {}", format_bytes(totals.already_hot_bytes)),
    ];
    if totals.no_space_bytes > 0 {
        lines.push(format!(
            "no space     {}; promotions take at most half of the cache, so wait for others to end, or raise the \
             hot tier's max_size or promoted_percent",
            format_bytes(totals.no_space_bytes)
        ));
    }
    if totals.unreadable_bytes > 0 {
        let bytes = format_bytes(totals.unreadable_bytes);
        lines.push(format!("unreadable   {bytes}; see `hay tier status` and `hay cluster status`"));
    }
    lines.join("\n")
}
