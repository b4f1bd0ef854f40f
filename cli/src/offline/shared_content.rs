//! `hay filer shared-content`.

use hay_command::{CommandError, Exit, Output};
use hay_common::ids::ClusterId;
use hay_common::units::pluralize;
use hay_filer::{PostgresAddress, SharedContent, SharedContentSteps};
use indicatif::ProgressBar;
use serde_json::json;

use super::database::database;
use super::errors::local_error;
use crate::flags::{SharedContentArgs, SharedContentStep as Step};

/// Runs one step of building the shared-content index, or queries it.
pub fn shared_content(args: &SharedContentArgs, out: Output) -> Result<Exit, CommandError> {
    let runtime = tokio::runtime::Runtime::new().map_err(local_error)?;
    let (database, cluster) = runtime.block_on(database(&args.database))?;
    runtime.block_on(async {
        if args.step == Step::List {
            return list(args, &database, cluster, out).await;
        }
        if database.is_distributed() {
            return Err(CommandError::usage(
                "the distributed mode has no shared-content index; `list` works without it",
            ));
        }
        let index = SharedContent::at(&database, cluster).await.map_err(local_error)?;
        let bar = ProgressBar::new_spinner().with_message("entries scanned");
        let mut progress = |entries| bar.inc(entries);
        let result = match args.step {
            Step::Deploy => index.deploy().await,
            Step::Fill => index.fill(&mut progress).await,
            Step::Write => index.write(&mut progress).await,
            Step::Read => index.read().await,
            Step::Status | Step::List => Ok(()),
        };
        bar.finish_and_clear();
        result.map_err(local_error)?;
        let steps = index.steps().await.map_err(local_error)?;
        show(steps, out)
    })
}

fn show(steps: SharedContentSteps, out: Output) -> Result<Exit, CommandError> {
    let SharedContentSteps { deployed, filled, written, read } = steps;
    if out.json() {
        let steps = json!({ "deployed": deployed, "filled": filled, "written": written, "read": read });
        out.value(&steps)?;
        return Ok(Exit::Ok);
    }
    let next = match (deployed, filled, written, read) {
        (false, ..) => "not deployed. Next step: deploy",
        (_, false, ..) => "deployed but empty. Next step: fill",
        (_, _, false, _) => "backfilled. Next step: write",
        (.., false) => "maintained by the filers. Next step: read",
        (.., true) => "maintained and used for queries",
    };
    out.line(format_args!("shared-content index: {next}"))?;
    Ok(Exit::Ok)
}

async fn list(
    args: &SharedContentArgs,
    database: &PostgresAddress,
    cluster: ClusterId,
    out: Output,
) -> Result<Exit, CommandError> {
    let Some(tenant) = args.tenant else {
        return Err(CommandError::usage("`list` requires --tenant ID".to_owned()));
    };
    let contents = if database.is_distributed() {
        let scan = SharedContent::of_distributed(database, cluster, tenant, args.after.clone(), args.limit);
        scan.await.map_err(local_error)?
    } else {
        let index = SharedContent::at(database, cluster).await.map_err(local_error)?;
        index.of(tenant, &args.after, args.limit).await.map_err(local_error)?
    };
    if out.json() {
        let all: Vec<_> =
            contents.iter().map(|(hash, others)| json!({ "hash": hash, "others": others })).collect();
        out.value(&json!(all))?;
        return Ok(Exit::Ok);
    }
    for (hash, others) in contents {
        out.line(format_args!("{hash}  {}", pluralize(others, "other tenant", "other tenants")))?;
    }
    Ok(Exit::Ok)
}
