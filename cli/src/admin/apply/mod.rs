//! `hay apply` (docs/guides/apply.md). It parses a document, reads the current state, plans, and executes the plan.

mod change;
mod difference;
mod document;
mod execute;
mod existing;
mod kept;
mod plan;
mod state;
mod values;

use std::ops::Range;
use std::path::{Path, PathBuf};

use clap::Args;
use hay_api::DeclareAction;
use hay_command::{CommandError, Exit, Output};
use hay_common::error::ErrorCode;
use hay_common::text::escape_controls;
use hay_common::text_file;
use hay_common::units::pluralize;
use hay_http_client::Client;
use hay_s3::access_key::AccessKey;
use hay_settings::tree;
use serde_json::json;

use self::change::{Phase, Step};
use self::document::{Document, Inputs};
use self::plan::{Options, Plan};
use self::state::State;
use crate::flags::habits::redundant;
use crate::limits::APPLY_FILE_BYTES_MAX;
use crate::support::display::print;
use crate::support::environment::Global;

/// Flags of `hay apply`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Examples:
  hay apply store.yaml --dry-run
  hay apply store.yaml

A file that gives an application a bucket and a key:
  tenants:
    acme:
      users: {shop: {}}
      keys:
        shop-1: {user: shop, secret_env: SHOP_SECRET}
      buckets:
        uploads: {grants: {\"user:shop\": editor}}

Settings that the file omits are left alone, and no tenant, bucket or file is ever deleted. If a run is
interrupted, run it again. The exit code is 6 if a key in the file was revoked. See docs/guides/apply.md.")]
#[command(arg = redundant("filename", 'f', "May precede FILE, as in `kubectl apply -f FILE`"))]
pub struct ApplyArgs {
    /// YAML or JSON file; the paths in it are relative to its directory
    file: PathBuf,
    /// Only list the changes, and exit with 7 if there are any
    #[arg(long)]
    dry_run: bool,
    /// Disable the users and keys that the file has dropped, end the public access of its dropped policies, remove
    /// what its `grants` and `members` do not list, and name what else is unlisted
    #[arg(long)]
    prune: bool,
}

/// Makes the store match a document.
pub async fn run(args: ApplyArgs, global: &Global) -> Result<Exit, CommandError> {
    let document = load(&args.file)?;
    let name = document.name.clone().or_else(|| default_name(&args.file));
    if args.prune && name.is_none() {
        return Err(CommandError::usage(format!(
            "--prune cannot tell {} from other piped documents; give the document a top-level `name`",
            args.file.display()
        )));
    }
    let context = global.context()?;
    let options = Options { prune: args.prune };
    let mut state = state::read(&context.client, &document).await?;
    if let Some(name) = name.as_deref().filter(|_| !state.is_member) {
        Box::pin(state::read_declarations(&context.client, &document, name, &mut state)).await?;
    }
    let name = state.document_name.as_deref().unwrap_or_default();
    let mut plan = plan::plan(&document, &state, options);
    check_refusals(&plan)?;
    if options.prune {
        let inventory = Box::pin(kept::read(&context.client, &document, &state)).await?;
        plan.kept.extend(inventory.kept);
        plan.warnings.extend(inventory.warnings);
    }
    let total = plan.steps.len();
    let take_steps = async |range: Range<usize>| -> Result<(), CommandError> {
        for (done, step) in plan.steps.iter().enumerate().take(range.end).skip(range.start) {
            if !args.dry_run {
                execute_step(&context.client, name, step, done, total).await?;
            }
            if !context.out.json() {
                context.out.line(values::to_text(step, &state))?;
            }
        }
        Ok(())
    };
    // An item is recorded before it exists and until it is pruned, so an interrupted run loses track of none.
    let new_tenants = plan.steps.partition_point(|step| step.phase == Phase::Tenants);
    take_steps(0..new_tenants).await?;
    if !args.dry_run {
        execute::record(&context.client, name, DeclareAction::List, &plan.listed).await?;
    }
    take_steps(new_tenants..total).await?;
    if !args.dry_run {
        execute::record(&context.client, name, DeclareAction::Unlist, &plan.dropped).await?;
    }
    report(&plan, &state, args.dry_run, context.out)
}

/// The name of a document's file. A file descriptor has none, because unrelated documents would share it.
fn default_name(path: &Path) -> Option<String> {
    let directory = path.parent()?;
    if ["/dev", "/dev/fd", "/proc/self/fd"].into_iter().any(|name| directory == Path::new(name)) {
        return None;
    }
    Some(path.file_name()?.to_string_lossy().into_owned())
}

/// Applies the document of a migration without printing, and returns the warnings. It records nothing for `--prune`.
pub async fn apply_file(path: &Path, client: &Client, dry_run: bool) -> Result<Vec<String>, CommandError> {
    let document = load(path)?;
    let state = state::read(client, &document).await?;
    let mut plan = plan::plan(&document, &state, Options { prune: false });
    plan.refusals.extend(existing::refusals(client, &document, &plan, &state).await?);
    check_refusals(&plan)?;
    if !dry_run {
        let name = state.document_name.as_deref().unwrap_or_default();
        for (done, step) in plan.steps.iter().enumerate() {
            execute_step(client, name, step, done, plan.steps.len()).await?;
        }
    }
    Ok(plan.warnings)
}

/// Checks that a document can import this key. The error does not quote the secret.
pub fn check_key(id: &str, secret: &str) -> Result<(), String> {
    let key = AccessKey { id: id.to_owned(), secret: secret.to_owned() };
    if key.is_ambiguous() {
        return Err("a comment or quotes would become part of the secret; remove them".to_owned());
    }
    key.check().map_err(|failure| failure.message)
}

fn check_refusals(plan: &Plan) -> Result<(), CommandError> {
    if !plan.refusals.is_empty() {
        let causes: Vec<_> = plan.refusals.iter().map(|cause| escape_controls(cause)).collect();
        return Err(CommandError {
            exit: Exit::Failed,
            code: ErrorCode::PreconditionFailed.to_string(),
            message: format!("{}\nnothing was changed", causes.join("\n")),
        });
    }
    Ok(())
}

async fn execute_step(
    client: &Client,
    document: &str,
    step: &Step,
    done: usize,
    total: usize,
) -> Result<(), CommandError> {
    let result = execute::execute(client, document, step).await;
    result.map_err(|error| error.about(&format!("after {done} of {total} changes, cannot {step}")))
}

fn report(plan: &Plan, state: &State, dry_run: bool, out: Output) -> Result<Exit, CommandError> {
    if !out.json() {
        for kept in &plan.kept {
            out.line(kept.to_string())?;
        }
    }
    for step in &plan.unlisted {
        out.note(format_args!("not in the file: --prune would {step}"));
    }
    for warning in &plan.warnings {
        out.note(format_args!("warning: {}", escape_controls(warning)));
    }
    let to_json = |steps: &[Step]| steps.iter().map(|step| values::to_json(step, state)).collect::<Vec<_>>();
    let summary = json!({
        "dry_run": dry_run,
        "changes": to_json(&plan.steps),
        "unlisted": to_json(&plan.unlisted),
        "kept": plan.kept,
        "warnings": plan.warnings,
    });
    let changes = match plan.steps.len() as u64 {
        0 => "no changes".to_owned(),
        count if dry_run => format!("would apply {}", pluralize(count, "change", "changes")),
        count => format!("applied {}", pluralize(count, "change", "changes")),
    };
    print(out, &summary, |_| match plan.kept.len() as u64 {
        0 => changes,
        count => format!("{changes}; {} left in place", pluralize(count, "unlisted item", "unlisted items")),
    })?;
    if dry_run && !plan.steps.is_empty() {
        return Ok(Exit::ChangesPending);
    }
    Ok(if plan.is_partial { Exit::Partial } else { Exit::Ok })
}

fn load(path: &Path) -> Result<Document, CommandError> {
    let text = read_text(path).map_err(CommandError::usage)?;
    let inputs = LocalInputs { directory: path.parent().unwrap_or(path) };
    document::parse(&text, &inputs).map_err(|problem| {
        let cause = escape_controls(&problem.text);
        CommandError::usage(format!("{}, line {}: {cause}", path.display(), problem.line))
    })
}

fn read_text(path: &Path) -> Result<String, String> {
    text_file::read_path(path, APPLY_FILE_BYTES_MAX)
        .map_err(|error| format!("cannot read {}: {error}", path.display()))
}

struct LocalInputs<'a> {
    directory: &'a Path,
}

impl Inputs for LocalInputs<'_> {
    fn file(&self, path: &str) -> Result<String, String> {
        read_text(&self.directory.join(path))
    }

    fn variable(&self, name: &str) -> Result<String, String> {
        // The name is not quoted, because a template may have put the secret in its place.
        std::env::var(name)
            .map_err(|_| "the environment variable of this name is not set; export it".to_owned())
    }

    fn check_key(&self, id: &str, secret: &str) -> Result<(), String> {
        check_key(id, secret)
    }
}
