//! `hay cluster adopt-volumes`.

use clap::Args;
use hay_api as api;
use hay_command::{CommandError, Context, Exit};
use hay_common::units::{format_bytes, pluralize};

use crate::support::display::{comma_separated, print, text};
use crate::support::prompt::confirm;

/// `hay cluster adopt-volumes`.
#[derive(Debug, Clone, Default, Args)]
pub struct AdoptArgs {
    /// Only list the volumes that would be adopted
    #[arg(long)]
    pub dry_run: bool,
    /// Merge left-over volumes into the volumes that reused their ids
    #[arg(long)]
    pub merge: bool,
    /// Copy what is readable from damaged stale files and unused shards, then delete them
    #[arg(long, conflicts_with = "merge")]
    pub delete_damaged: bool,
    /// Do not ask for confirmation
    #[arg(long, short)]
    pub yes: bool,
}

/// Registers volumes that exist on volume servers but are unknown to the masters. With `merge`, handles those
/// whose ID has since been reused, by merging each into the registered volume with that ID. Shows a dry run
/// before asking for confirmation.
pub async fn adopt_volumes(args: AdoptArgs, context: Context) -> Result<Exit, CommandError> {
    let AdoptArgs { dry_run, merge, delete_damaged, yes } = args;
    let adopt = async |dry_run| match delete_damaged {
        true => context.client.delete_damaged_old_data(dry_run).await,
        false => context.client.adopt_volumes(dry_run, merge).await,
    };
    let plan = adopt(true).await?;
    if delete_damaged && plan.volumes > 0 {
        context.out.note("--delete-damaged copies what is readable into these volumes, and then deletes their old data for good");
    }
    if dry_run || plan.volumes == 0 {
        let exit = if dry_run { Exit::Ok } else { exit_code(&plan, Exit::Failed) };
        return report(&[plan], true, &context).map(|()| exit);
    }
    if !context.out.json() {
        lines(&plan, true).iter().for_each(|line| context.out.note(line));
    }
    let question = match merge {
        true => "Merge these left-over volumes into the registered volumes with the same IDs?",
        false if delete_damaged => {
            "Delete the stale files or unused shards of these volumes? What cannot be read from them now is then lost for good."
        }
        false => {
            "Register these volumes with the masters? Do this only if the masters that created them are permanently lost."
        }
    };
    let no_terminal = "adopting volumes is unsafe while their original masters exist, and there is no terminal to confirm on; add --yes";
    confirm(yes, question, no_terminal, "no volumes were adopted")?;
    let mut batches = Vec::new();
    loop {
        let batch = adopt(false).await?;
        let (has_more, exit) = (batch.more && batch.volumes > 0, exit_code(&batch, Exit::Partial));
        batches.push(batch);
        if !has_more {
            return report(&batches, false, &context).map(|()| exit);
        }
    }
}

/// Returns `if_skipped` if any volume was skipped, because its data then stays unreadable.
fn exit_code(result: &api::AdoptionResult, if_skipped: Exit) -> Exit {
    if result.skipped > 0 { if_skipped } else { Exit::Ok }
}

fn report(batches: &[api::AdoptionResult], dry_run: bool, context: &Context) -> Result<(), CommandError> {
    let total = api::AdoptionResult {
        dry_run,
        volumes: batches.iter().map(|batch| batch.volumes).sum(),
        sample: batches.first().map(|batch| batch.sample.clone()).unwrap_or_default(),
        needles: batches.iter().map(|batch| batch.needles).sum(),
        size_bytes: batches.iter().map(|batch| batch.size_bytes).sum(),
        under_replicated: batches.iter().map(|batch| batch.under_replicated).sum(),
        ..batches.last().cloned().unwrap_or_default()
    };
    let all_lines: Vec<String> = batches.iter().flat_map(|batch| lines(batch, dry_run)).collect();
    print(context.out, &total, |_| all_lines.join("\n")).map(drop)
}

fn lines(result: &api::AdoptionResult, dry_run: bool) -> Vec<String> {
    let mut lines = Vec::new();
    let servers = pluralize(result.servers.into(), "volume server", "volume servers");
    if result.volumes == 0 {
        lines.push(format!("found no unregistered volumes on {servers}"));
    } else {
        let ellipsis = if result.volumes as usize > result.sample.len() { ", …" } else { "" };
        lines.push(format!(
            "{} {} on {servers}: {}{ellipsis}; {} needles, {}",
            if dry_run { "would adopt" } else { "adopted" },
            pluralize(result.volumes.into(), "volume", "volumes"),
            comma_separated(&result.sample),
            result.needles,
            format_bytes(result.size_bytes),
        ));
    }
    if result.more {
        lines.push("more unregistered volumes remain for the next batch".to_owned());
    }
    if result.under_replicated > 0 {
        lines.push(format!(
            "{} of them are under-replicated. Start the missing volume servers and run this command again, \
             then run `hay volume repair --all`",
            result.under_replicated
        ));
    }
    if dry_run && result.volumes > 0 {
        lines.push("only volume servers that have reported to the masters are included; start any missing ones first".to_owned());
    }
    if !result.unresponsive.is_empty() {
        lines.push(format!(
            "not responding, so their volumes are unknown: {}",
            comma_separated(&result.unresponsive)
        ));
    }
    for skipped in &result.skipped_sample {
        lines.push(format!("skipped volume {}: {}", skipped.volume, text(&skipped.reason)));
    }
    let unlisted = (result.skipped as usize).saturating_sub(result.skipped_sample.len());
    if unlisted > 0 {
        lines.push(format!("skipped {unlisted} more"));
    }
    lines
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::admin::testing::{MockGateway, parse};

    fn batch(volumes: u32, skipped: u32, more: bool) -> Value {
        json!(api::AdoptionResult { volumes, skipped, more, ..Default::default() })
    }

    async fn requests(responses: &[&Value], dry_run: bool, merge: bool) -> Vec<String> {
        let gateway = MockGateway::start(responses.iter().copied().cloned()).await;
        assert_eq!(
            adopt_volumes(AdoptArgs { dry_run, merge, yes: true, ..AdoptArgs::default() }, gateway.context())
                .await,
            Ok(Exit::Ok)
        );
        gateway.requests()
    }

    #[tokio::test]
    async fn adoption_previews_then_runs_all_batches() {
        let (first, last) = (&batch(2, 0, true), &batch(1, 0, false));
        let preview = "POST /api/nfs/volumes/adopt?dry_run=true";
        let adopt = "POST /api/nfs/volumes/adopt?dry_run=false";
        assert_eq!(requests(&[first, first, last], false, false).await, [preview, adopt, adopt]);
        assert_eq!(requests(&[first], true, false).await, [preview]);
        assert_eq!(requests(&[&batch(0, 0, false)], false, false).await, [preview], "nothing to adopt");
        assert_eq!(requests(&[first], true, true).await, [format!("{preview}&merge=true")]);
    }

    #[tokio::test]
    async fn skipped_volumes_are_a_failure_except_in_a_dry_run() {
        for (volumes, dry_run, exit) in
            [(0, false, Exit::Failed), (1, false, Exit::Partial), (1, true, Exit::Ok)]
        {
            let gateway = MockGateway::start(vec![batch(volumes, 1, false); 2]).await;
            assert_eq!(
                adopt_volumes(
                    AdoptArgs { dry_run, merge: false, yes: true, ..AdoptArgs::default() },
                    gateway.context()
                )
                .await,
                Ok(exit)
            );
        }
    }

    #[test]
    fn report_lists_missing_servers_and_skipped_volumes() {
        // Released JSON names: `first` is a sample of volume IDs, `lacking` means under-replicated, `left`
        // means skipped, and `silent` lists unresponsive servers.
        let result = parse(json!({
            "dry_run": true, "volumes": 3, "first": [1, 2], "needles": 40, "size_bytes": 2048, "lacking": 1,
            "left": 3, "more": false, "servers": 2, "left_first": [{ "volume": 9, "reason": "replicas differ" }],
            "silent": ["c:1"],
        }));
        let lines = lines(&result, true);
        assert_eq!(lines[0], "would adopt 3 volumes on 2 volume servers: 1, 2, …; 40 needles, 2.0 KiB");
        assert!(lines[1].starts_with("1 of them are under-replicated"), "{lines:?}");
        assert!(lines[2].contains("start any missing ones"), "{lines:?}");
        assert_eq!(lines[3], "not responding, so their volumes are unknown: c:1");
        assert_eq!(lines[4..], ["skipped volume 9: replicas differ", "skipped 2 more"]);
    }
}
