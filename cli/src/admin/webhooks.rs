//! `hay webhook …`.

use clap::{Args, Subcommand};
use hay_api as api;
use hay_command::{CommandError, Context, Exit};
use hay_common::shell;
use hay_common::units::pluralize;
use hay_http_client::remote::RemotePath;
use hay_http_client::route;
use serde_json::json;

use crate::support::display::{optional, print, table_of, text};
use crate::support::lookup::not_found;
use crate::support::prompt::{Confirmation, confirm};

/// `hay webhook …`.
#[derive(Debug, Clone, Subcommand)]
pub enum WebhookCommand {
    /// Define the URLs that can receive events (administrators only)
    #[command(subcommand)]
    Target(TargetCommand),
    /// Choose the directories whose events go to a target
    #[command(subcommand)]
    Rule(RuleCommand),
}

/// `hay webhook target …`.
#[derive(Debug, Clone, Subcommand)]
pub enum TargetCommand {
    /// Create a target, or change the given settings
    #[command(after_help = "\
Examples:
  hay webhook target set indexer https://indexer.example/hay --tenant acme
  hay webhook target set indexer --batch 100
  hay webhook target set indexer --new-secret

A new target needs a URL, and --tenant or --all-tenants. See docs/guides/webhooks.md.")]
    Set(TargetArgs),
    /// List the targets and the state of their delivery
    #[command(after_help = "Example:\n  hay webhook target list")]
    List,
    /// Print the secret with which a receiver verifies requests
    #[command(after_help = "Example:\n  hay webhook target secret indexer")]
    Secret {
        /// Target name
        name: String,
    },
    /// Delete a target with its rules and its undelivered events
    #[command(after_help = "Example:\n  hay webhook target delete indexer --dry-run")]
    Delete {
        /// Target name
        name: String,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

/// Flags of `hay webhook target set`.
#[derive(Debug, Clone, Args)]
pub struct TargetArgs {
    /// Up to 63 letters, digits, hyphens and underscores
    name: String,
    /// The receiver's URL, which the filers must be able to reach
    url: Option<String>,
    /// A tenant, or shared/NAME, that may use the target. Repeat it to give the entire list
    #[arg(long = "tenant", value_name = "NAME")]
    tenants: Option<Vec<String>>,
    /// Let every tenant and shared namespace use the target
    #[arg(long, conflicts_with = "tenants")]
    all_tenants: bool,
    /// Accept an unencrypted http:// URL whose host is not loopback
    #[arg(long, requires = "url")]
    allow_http: bool,
    /// Maximum number of events in a request, up to 100 [default for a new target: 1]
    #[arg(long, value_name = "N")]
    batch: Option<u32>,
    /// Replace the signing secret
    #[arg(long)]
    new_secret: bool,
    /// Deliver again after a restore, and clear the warning about missed changes
    #[arg(long)]
    resume: bool,
}

/// `hay webhook rule …`.
#[derive(Debug, Clone, Subcommand)]
pub enum RuleCommand {
    /// Send the events below a directory to a target
    #[command(after_help = "\
Examples:
  hay webhook rule set index /documents --target indexer
  hay webhook rule set thumbnails /photos --target resizer \\
      --event 's3:ObjectCreated:*' --suffix .jpg
  hay webhook rule set everything / --target backend --all-tenants

The rule replaces the directory's rule of the same name. It stays at its path if the directory is deleted or
renamed.")]
    Set {
        /// Rule name
        name: String,
        /// Directory, or / for the entire tree
        path: String,
        /// Target name; `hay webhook rule list` shows the available ones
        #[arg(long, value_name = "NAME")]
        target: String,
        /// Apply the rule to every tenant and shared namespace, present and future (administrators only)
        #[arg(long)]
        all_tenants: bool,
        /// An event type, such as s3:ObjectCreated:* or s3:Quota:*. Can be repeated [default: all events of files,
        /// and with --all-tenants those of quotas]
        #[arg(long = "event", value_name = "TYPE")]
        events: Option<Vec<String>>,
        /// Only paths that start with this, relative to the directory
        #[arg(long, value_name = "TEXT")]
        prefix: Option<String>,
        /// Only paths that end with this
        #[arg(long, value_name = "TEXT")]
        suffix: Option<String>,
    },
    /// List the rules, including those of S3 buckets, and the available targets
    #[command(after_help = "Examples:\n  hay webhook rule list\n  hay webhook rule list /tenant:acme")]
    List {
        /// List only the rules at and below this directory
        #[arg(default_value = "/")]
        path: String,
        /// List the rules for all tenants instead (administrators only)
        #[arg(long)]
        all_tenants: bool,
    },
    /// Delete a rule. Its earlier events are still delivered
    #[command(after_help = "Example:\n  hay webhook rule delete index /documents")]
    Delete {
        /// Rule name
        name: String,
        /// The rule's directory
        path: String,
        /// Delete a rule for all tenants (administrators only)
        #[arg(long)]
        all_tenants: bool,
        /// Show the rule without deleting it
        #[arg(long)]
        dry_run: bool,
    },
}

/// Runs a subcommand of `hay webhook`.
pub async fn run(command: WebhookCommand, context: Context) -> Result<Exit, CommandError> {
    match command {
        WebhookCommand::Target(TargetCommand::Set(args)) => set_target(args, &context).await,
        WebhookCommand::Target(TargetCommand::List) => {
            print(context.out, &context.client.webhook_targets().await?, |all| target_table(&all.targets))
        }
        WebhookCommand::Target(TargetCommand::Secret { name }) => {
            print(context.out, &context.client.webhook_secret(&name).await?, |found| text(&found.secret))
        }
        WebhookCommand::Target(TargetCommand::Delete { name, confirmation }) => {
            delete_target(&name, confirmation, &context).await
        }
        WebhookCommand::Rule(command) => run_rule(command, &context).await,
    }
}

async fn set_target(args: TargetArgs, context: &Context) -> Result<Exit, CommandError> {
    let TargetArgs { name, url, tenants, all_tenants, allow_http, batch: batch_events, new_secret, resume } =
        args;
    let request = api::SetWebhookTargetRequest {
        url,
        allow_http,
        tenants,
        all_tenants,
        batch_events,
        new_secret,
        resume,
    };
    print(context.out, &context.client.set_webhook_target(&name, &request).await?, |target| {
        text(format_args!(
            "set target {name} ({}); `hay webhook target secret {}` prints its secret",
            target.arn,
            shell::word(&name)
        ))
    })
}

fn target_table(targets: &[api::WebhookTarget]) -> String {
    let table = table_of(["NAME", "STATE", "WAITING SINCE", "BATCH", "TENANTS", "URL"], targets, |target| {
        [
            text(&target.name),
            text(if target.paused { "paused" } else { state(target.problem.is_some()) }),
            optional(target.waiting_since.as_ref()),
            text(target.batch_events),
            target.tenants.as_ref().map_or_else(|| text("(all)"), |names| text(names.join(","))),
            text(&target.url),
        ]
    });
    targets
        .iter()
        .flat_map(api::WebhookTarget::warnings)
        .fold(table, |all, line| format!("{all}\n{}", text(line)))
}

fn state(is_failing: bool) -> &'static str {
    if is_failing { "failing" } else { "ok" }
}

fn deleted(dry_run: bool) -> &'static str {
    if dry_run { "would delete" } else { "deleted" }
}

async fn delete_target(
    name: &str,
    confirmation: Confirmation,
    context: &Context,
) -> Result<Exit, CommandError> {
    let Confirmation { dry_run, yes } = confirmation;
    let target =
        context.client.webhook_targets().await?.targets.into_iter().find(|target| target.name == name);
    let target = target.ok_or_else(|| {
        not_found(format!("webhook target {name:?} not found; see `hay webhook target list`"))
    })?;
    let users = match target.has_rule_for_all_tenants {
        true => "all tenants".to_owned(),
        false => pluralize(target.used_by.into(), "tenant", "tenants"),
    };
    let summary = format!("target {name} with the rules and undelivered events of {users}");
    if !dry_run {
        let no_terminal =
            "deleting a target deletes its rules, and there is no terminal to confirm on; add --yes";
        confirm(yes, &format!("Delete {summary}?"), no_terminal, "the target was not deleted")?;
        context.client.mutate(route(&api::DELETE_WEBHOOK_TARGET).at(name)).await?;
    }
    print(context.out, &json!({ "dry_run": dry_run, "target": target }), |_| {
        format!("{} {summary}", deleted(dry_run))
    })
}

async fn run_rule(command: RuleCommand, context: &Context) -> Result<Exit, CommandError> {
    let (RuleCommand::Set { path, all_tenants, .. }
    | RuleCommand::List { path, all_tenants }
    | RuleCommand::Delete { path, all_tenants, .. }) = &command;
    let place = RulePlace { path: RemotePath::parse_argument(path)?, all_tenants: *all_tenants };
    let summary = |rule: &api::WebhookRule| {
        let trees = if place.all_tenants { " of all tenants" } else { "" };
        text(format_args!("rule {} from {}{trees} to target {}", rule.name, rule.path, rule.target))
    };
    match command {
        RuleCommand::Set { name, target, all_tenants, events, prefix, suffix, .. } => {
            let (prefix, suffix) = (prefix.unwrap_or_default(), suffix.unwrap_or_default());
            let path = place.path.absolute();
            let request =
                api::SetWebhookRuleRequest { name, path, target, all_tenants, events, prefix, suffix };
            context.client.set_webhook_rule(&request).await?;
            print(context.out, &place.find(&request.name, context).await?, |rule| {
                format!("set {}", summary(rule))
            })
        }
        RuleCommand::List { .. } => print(context.out, &place.list(context).await?, rule_table),
        RuleCommand::Delete { name, dry_run, .. } => {
            let rule = place.find(&name, context).await?;
            if !dry_run {
                place.delete(&name, context).await?;
            }
            print(context.out, &json!({ "dry_run": dry_run, "rule": rule }), |_| {
                format!("{} {}", deleted(dry_run), summary(&rule))
            })
        }
    }
}

/// A directory of one tree, or of all.
struct RulePlace {
    path: RemotePath,
    all_tenants: bool,
}

impl RulePlace {
    async fn list(&self, context: &Context) -> Result<api::WebhookRules, CommandError> {
        Ok(match self.all_tenants {
            true => context.client.webhook_rules_for_all(&self.path).await?,
            false => context.client.webhook_rules(&self.path).await?,
        })
    }

    async fn delete(&self, name: &str, context: &Context) -> Result<(), CommandError> {
        match self.all_tenants {
            true => context.client.delete_webhook_rule_for_all(&self.path, name).await?,
            false => context.client.delete_webhook_rule(&self.path, name).await?,
        }
        Ok(())
    }

    async fn find(&self, name: &str, context: &Context) -> Result<api::WebhookRule, CommandError> {
        let directory = self.path.as_str().trim_matches('/');
        let mut rules = self.list(context).await?.rules.into_iter();
        rules.find(|rule| rule.name == name && rule.path.trim_matches('/') == directory).ok_or_else(|| {
            let flag = if self.all_tenants { " --all-tenants" } else { "" };
            not_found(format!(
                "{} has no rule {name:?}; see `hay webhook rule list{flag}`",
                self.path.display()
            ))
        })
    }
}

fn rule_table(found: &api::WebhookRules) -> String {
    let table =
        table_of(["NAME", "DIRECTORY", "FILTER", "TARGET", "STATE", "API", "EVENTS"], &found.rules, |rule| {
            [
                text(&rule.name),
                text(&rule.path),
                text(format_args!("{}*{}", rule.prefix, rule.suffix)),
                text(&rule.target),
                text(state(rule.failing)),
                text(if rule.s3 { "s3" } else { "native" }),
                text(rule.events.join(",")),
            ]
        });
    match found.targets.is_empty() {
        true => format!(
            "{table}\nno target is available; an administrator defines them with `hay webhook target set`"
        ),
        false => format!("{table}\navailable targets: {}", text(found.targets.join(", "))),
    }
}
