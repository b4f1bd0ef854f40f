//! `hay volume list` and `show`.

use std::io::Write;

use hay_api as api;
use hay_command::{CommandError, Context, Exit};
use hay_common::ids::VolumeId;
use hay_common::tiers::Tier;
use hay_common::units::{format_bytes, format_time};
use serde_json::json;

use super::maintenance::{recent_jobs, status_lines};
use crate::admin::coding;
use crate::support::display::{optional, optional_size, print, table, text, variant_name};
use crate::support::paging::next_volume_cursor;

/// The values of `--tier`.
#[derive(Debug, Clone, Copy, clap::ValueEnum)]
pub enum TierFilter {
    Hot,
    Warm,
    Coded,
    Cold,
}

impl TierFilter {
    fn matches(self, volume: &api::Volume) -> bool {
        let tier = Tier::from_label(&volume.tier);
        match self {
            Self::Hot => tier == Some(Tier::Hot),
            Self::Warm => tier == Some(Tier::Warm),
            Self::Coded => volume.coding.is_some(),
            Self::Cold => tier == Some(Tier::Cold),
        }
    }
}

/// Lists all volumes, or only the sealed ones that need repair, or those of one tier.
pub async fn volume_list(
    needing_repair: bool,
    tier: Option<TierFilter>,
    context: Context,
) -> Result<Exit, CommandError> {
    let mut rows = table(&["ID", "CLASS", "STATE", "EPOCH", "NEEDLES", "SIZE", "GARBAGE", "TIER", "MEMBERS"]);
    let as_json = context.out.json();
    let (mut after, mut is_first) = (VolumeId(0), true);
    if as_json {
        write!(std::io::stdout().lock(), "{{\"volumes\":[")?;
    }
    loop {
        let page = context.client.volumes(after, needing_repair).await?;
        for volume in page.volumes.iter().filter(|volume| tier.is_none_or(|tier| tier.matches(volume))) {
            if as_json {
                let comma = if std::mem::take(&mut is_first) { "" } else { "," };
                write!(std::io::stdout().lock(), "{comma}{}", json!(volume))?;
            } else {
                rows.add_row(row(volume));
            }
        }
        match next_volume_cursor(&page, after) {
            Some(next) => after = next,
            None => break,
        }
    }
    if as_json {
        std::io::stdout().lock().write_all(b"]}\n")?;
    } else {
        context.out.line(rows.trim_fmt())?;
    }
    Ok(Exit::Ok)
}

fn row(volume: &api::Volume) -> [String; 9] {
    let members = volume.members.iter().map(replica_label).collect::<Vec<_>>().join(", ");
    [
        text(volume.id),
        variant_name(volume.class),
        variant_name(volume.state),
        text(volume.epoch),
        text(volume.needles),
        size_text(volume),
        format_bytes(volume.garbage_bytes),
        text(&volume.tier),
        match &volume.coding {
            Some(coding) => format!("{}; index on {members}", coding::volume_summary(coding)),
            None => members,
        },
    ]
}

/// Formats a replica's address and its most important condition.
fn replica_label(replica: &api::Replica) -> String {
    let conditions = [
        (!replica.alive, " (dead)"),
        (replica.copying, " (being copied)"),
        (replica.catching_up, " (being repaired)"),
        (replica.incomplete, " (may be incomplete)"),
        (replica.damaged > 0, " (damaged)"),
        (replica.divergent, " (divergent)"),
    ];
    let condition = conditions.into_iter().find_map(|(applies, label)| applies.then_some(label));
    format!("{}{}", text(&replica.address), condition.unwrap_or_default())
}

/// Prints one volume with its replicas and background jobs.
pub async fn volume_show(id: u32, context: Context) -> Result<Exit, CommandError> {
    let volume = context.client.volume(VolumeId(id)).await;
    let volume = volume.map_err(|error| CommandError::from(error).about(&format!("volume {id}")))?;
    let jobs = recent_jobs(volume.id, &context).await;
    let mut result = json!(volume);
    if let Some(fields) = result.as_object_mut() {
        fields.extend(jobs.iter().map(|(job, statuses)| (job.name().to_owned(), json!(statuses))));
    }
    let properties = [
        ("volume", text(volume.id)),
        ("class", variant_name(volume.class)),
        ("state", variant_name(volume.state)),
        ("epoch", text(volume.epoch)),
        ("tier", text(&volume.tier)),
        ("collection", text(&volume.collection)),
        ("needles", text(volume.needles)),
        ("read-only", optional(volume.read_only_reason.as_ref())),
        ("size", size_text(&volume)),
        ("garbage", garbage_text(&volume)),
    ];
    let mut lines: Vec<String> =
        properties.iter().map(|(name, value)| format!("{name:<12}{value}")).collect();
    lines.extend(volume.coding.iter().flat_map(coding::volume_lines));
    let role = if volume.coding.is_some() { "index" } else { "member" };
    for (index, replica) in volume.members.iter().enumerate() {
        let scrubbed = match replica.scrubbed_ms {
            0 => String::new(),
            ms => format!("  scrubbed {}", format_time(ms)),
        };
        let (label, problem) = (replica_label(replica), problem_suffix(&replica.problem));
        let name = format!("{role} {index}");
        lines.push(format!("{name:<12}{label}  node {}{scrubbed}{problem}", replica.node));
    }
    let job_lines = jobs.iter().flat_map(|(job, statuses)| status_lines(*job, statuses));
    lines.extend(job_lines.map(|line| format!("background  {line}")));
    print(context.out, &result, |_| lines.join("\n"))
}

/// A reported size is never zero, because it includes the superblock.
fn size_text(volume: &api::Volume) -> String {
    optional_size(Some(volume.size_bytes).filter(|bytes| *bytes > 0))
}

/// Formats the amount of garbage in a volume, with its percentage.
fn garbage_text(volume: &api::Volume) -> String {
    match (volume.garbage_bytes, volume.size_bytes) {
        (garbage @ 0, _) | (garbage, 0) => format_bytes(garbage),
        (garbage, size) => format!("{} ({} %)", format_bytes(garbage), garbage.saturating_mul(100) / size),
    }
}

/// Formats a replica's problem, if any, as a suffix for its line.
pub(super) fn problem_suffix(problem: &str) -> String {
    if problem.is_empty() { String::new() } else { format!("; {problem}") }
}
