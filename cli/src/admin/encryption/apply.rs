//! `hay encryption apply`: has the gateway encrypt a directory batch by batch, and then checks what is left.

use hay_api::{ApplyEncryptionRequest, EncryptionCounts, EncryptionFailure};
use hay_command::{CommandError, Context, Exit, Progress};
use hay_common::shell;
use hay_common::units::format_bytes;
use hay_http_client::remote::RemotePath;
use serde::Serialize;

use crate::support::display::{print, text};

/// The report lists this many unreadable chunks. `unencrypted` counts the files of all.
const FAILURES_LISTED_MAX: usize = 100;

/// The totals of one pass over the directory.
#[derive(Default)]
struct Pass {
    found: EncryptionCounts,
    failed_bytes: u64,
    failures: Vec<EncryptionFailure>,
}

#[derive(Serialize)]
struct Report {
    path: String,
    dry_run: bool,
    encrypted_bytes: u64,
    /// The state after the work.
    #[serde(flatten)]
    state: EncryptionCounts,
    failures: Vec<EncryptionFailure>,
}

pub(super) async fn run(context: &Context, path: &RemotePath, dry_run: bool) -> Result<Exit, CommandError> {
    let mut request = ApplyEncryptionRequest { path: path.absolute(), ..Default::default() };
    let work = if dry_run { Pass::default() } else { pass(context, request.clone(), "encrypting").await? };
    // A file that is renamed or restored during a pass can escape it, so a second pass provides the result.
    request.dry_run = true;
    let state = pass(context, request, "checking").await?.found;
    let report = Report {
        path: path.display(),
        dry_run,
        encrypted_bytes: work.found.unencrypted_bytes.saturating_sub(work.failed_bytes),
        state,
        failures: work.failures,
    };
    print(context.out, &report, describe)?;
    let problem = if state.exempt > 0 && state.exempt == state.files + state.versions + state.saved_files {
        let path = shell::word(&report.path);
        format!("no file has an encryption policy; first run `hay encryption set {path} content`")
    } else if state.unencrypted > 0 && !dry_run {
        let advice = if report.failures.is_empty() { "" } else { "see `hay lost` for unreadable data, and " };
        format!("{} files are still not encrypted; {advice}run the command again", state.unencrypted)
    } else {
        return Ok(Exit::Ok);
    };
    context.out.note(format_args!("hay: {problem}"));
    Ok(if report.encrypted_bytes > 0 { Exit::Partial } else { Exit::Failed })
}

async fn pass(
    context: &Context,
    mut request: ApplyEncryptionRequest,
    label: &'static str,
) -> Result<Pass, CommandError> {
    let (mut total, progress) = (Pass::default(), Progress::unknown_size(label));
    let result = loop {
        let batch = match context.client.apply_encryption(&request).await {
            Ok(batch) => batch,
            Err(error) => break Err(CommandError::from(error).about(&request.path)),
        };
        progress.advance(batch.found.unencrypted_bytes);
        total.found += batch.found;
        total.failed_bytes += batch.failures.iter().map(|failure| failure.bytes).sum::<u64>();
        total.failures.extend(batch.failures);
        total.failures.truncate(FAILURES_LISTED_MAX);
        request.after = batch.next;
        if request.after.is_none() {
            break Ok(total);
        }
    };
    progress.finish();
    result
}

fn describe(report: &Report) -> String {
    let Report { state, .. } = report;
    let mut lines = vec![format!(
        "{}: {} files, {} old versions, {} files in the trash and snapshots",
        text(&report.path),
        state.files,
        state.versions,
        state.saved_files
    )];
    lines.push(if report.dry_run {
        format!(
            "would encrypt {} of them (up to {})",
            state.unencrypted,
            format_bytes(state.unencrypted_bytes)
        )
    } else {
        format!(
            "encrypted {}; {} files remain to be encrypted",
            format_bytes(report.encrypted_bytes),
            state.unencrypted
        )
    });
    let failure_line = |failure: &EncryptionFailure| {
        format!("cannot read {}: {}", text(&failure.path), text(&failure.message))
    };
    lines.extend(report.failures.iter().map(failure_line));
    let leftovers = [
        (state.exempt, "files skipped, because their policy is `none`"),
        (state.held_by_others, "files with data that another tenant also stores; encrypt its files too"),
        (state.awaiting_deletion, "files whose old data is yet to be erased; see `hay encryption status`"),
        (state.open_uploads, "open uploads not examined; abort those that are older than the policy"),
        (state.links, "links and shared namespaces not followed; encrypt their targets separately"),
    ];
    for (count, what) in leftovers {
        lines.extend((count > 0).then(|| format!("{count} {what}")));
    }
    lines.join("\n")
}
