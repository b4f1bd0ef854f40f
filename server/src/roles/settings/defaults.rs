//! Matches the keys of a configuration file with a role's flags, and checks their values.

use std::error::Error;

use clap::{Arg, ArgAction, Command};

use super::identity::{self, DEFAULT_AUDIENCE};
use crate::tiers::check_bucket_setting;
use hay_settings::tree::{Entry, Problem, Value};

/// The one setting whose value is a map. Its keys are tenant names.
const TENANT_WEIGHTS: &str = "tenant_weight";

/// The names of settings in sections, each with the flag that it sets.
const NESTED_SETTINGS: [(&str, &str); 57] = [
    ("oidc.issuer", "oidc_issuer"),
    ("oidc.audience", "oidc_audience"),
    ("oidc.algorithms", "oidc_algorithms"),
    ("oidc.ca_file", "oidc_ca_file"),
    ("oidc.jwks_file", "oidc_jwks_file"),
    ("oidc.token_file", "oidc_token_file"),
    ("oidc.rules", "oidc_rules"),
    ("oidc.rules_file", "oidc_rules_file"),
    ("sso.issuer", "sso_issuer"),
    ("sso.client_id", "sso_client_id"),
    ("sso.client_secret_file", "sso_client_secret_file"),
    ("sso.scopes", "sso_scopes"),
    ("sso.link_max_idle", "sso_link_max_idle"),
    ("sso.rules", "sso_rules"),
    ("offsite.url", "offsite_url"),
    ("offsite.endpoint", "offsite_endpoint"),
    ("offsite.region", "offsite_region"),
    ("offsite.credentials", "offsite_credentials"),
    ("offsite.addressing", "offsite_addressing"),
    ("offsite.storage_class", "offsite_storage_class"),
    ("offsite.every", "offsite_every"),
    ("offsite.base_every", "offsite_base_every"),
    ("offsite.audit_budget", "offsite_audit_budget"),
    ("storage.path_index.mode", "path_index_mode"),
    ("storage.path_index.layout", "path_index_layout"),
    ("storage.path_index.cache_size_mb", "cache_size_mb"),
    ("storage.tiers.hot.dir", "hot_dir"),
    ("storage.tiers.hot.dirs", "hot_dir"),
    ("storage.tiers.hot.max_size", "hot_max_size"),
    ("storage.tiers.hot.promoted_percent", "promoted_percent"),
    ("storage.tiers.warm.dir", "warm_dir"),
    ("storage.tiers.warm.dirs", "warm_dir"),
    ("storage.tiers.warm.max_size", "warm_max_size"),
    ("storage.tiers.warm.listen", "warm_listen"),
    ("storage.tiers.cold.url", "cold_url"),
    ("storage.tiers.cold.endpoint", "cold_endpoint"),
    ("storage.tiers.cold.region", "cold_region"),
    ("storage.tiers.cold.credentials", "cold_credentials"),
    ("storage.tiers.cold.addressing", "cold_addressing"),
    ("storage.tiers.cold.storage_class", "cold_storage_class"),
    ("storage.tiers.cold.shared", "cold_shared"),
    ("storage.tiers.cold.listen", "cold_listen"),
    ("storage.tiers.coded.listen", "coded_listen"),
    ("tiering.promote_reads", "promote_reads"),
    ("tiering.promote_window", "promote_window"),
    ("tiering.warm_after", "warm_after"),
    ("tiering.cold_after", "cold_after"),
    ("tiering.erasure", "erasure"),
    ("tiering.erasure_after", "erasure_after"),
    ("tiering.demote_below", "demote_below"),
    ("tiering.promote_above", "promote_above"),
    ("tiering.pressure_percent", "pressure_percent"),
    ("tiering.relief_percent", "relief_percent"),
    ("tiering.check_every", "check_every"),
    ("tiering.move_rate", "move_rate"),
    ("tiering.tenant_weights", TENANT_WEIGHTS),
    ("tiering.default_weight", "default_weight"),
];

/// The values that the file gives to one flag.
pub struct FlagDefault {
    pub id: String,
    pub values: Vec<String>,
    line: usize,
}

/// Turns `entries` into defaults for `role`, which is a subcommand of `program`.
pub fn resolve(program: &Command, role: &Command, entries: Vec<Entry>) -> Result<Vec<FlagDefault>, Problem> {
    let mut resolver = Resolver { program, role, defaults: Vec::new() };
    let has_oidc_section = entries.iter().any(|entry| entry.key == "oidc");
    resolver.section("", entries)?;
    if has_oidc_section {
        resolver.add_default_audience();
    }
    Ok(resolver.defaults)
}

struct Resolver<'a> {
    program: &'a Command,
    role: &'a Command,
    defaults: Vec<FlagDefault>,
}

impl Resolver<'_> {
    fn line_of(&self, id: &str) -> Option<usize> {
        self.defaults.iter().find(|default| default.id == id).map(|default| default.line)
    }

    fn add_default_audience(&mut self) {
        if let (Some(line), None) = (self.line_of("oidc_issuer"), self.line_of("oidc_audience")) {
            let values = vec![DEFAULT_AUDIENCE.to_owned()];
            self.defaults.push(FlagDefault { id: "oidc_audience".to_owned(), values, line });
        }
    }

    /// `prefix` is empty, or the section's name followed by a dot.
    fn section(&mut self, prefix: &str, entries: Vec<Entry>) -> Result<(), Problem> {
        for Entry { key, line, value } in entries {
            let name = format!("{prefix}{}", key.escape_debug());
            let inner = format!("{name}.");
            let section_keys = keys_in(&inner);
            match value {
                value if section_keys.is_empty() => {
                    self.setting(&name, line, value).map_err(|text| Problem::new(line, text))?;
                }
                Value::Section(entries) if matches!(name.as_str(), "oidc" | "sso") => {
                    self.section(&inner, identity::normalize(&name, entries)?)?;
                }
                Value::Section(entries) => self.section(&inner, entries)?,
                Value::Null => {}
                _ => {
                    let text = format!("`{name}` is a section; give it the keys {}", section_keys.join(", "));
                    return Err(Problem::new(line, text));
                }
            }
        }
        Ok(())
    }

    fn setting(&mut self, name: &str, line: usize, value: Value) -> Result<(), String> {
        let normalized = name.replace('-', "_");
        let id = NESTED_SETTINGS
            .iter()
            .find(|(long, _)| *long == normalized)
            .map_or(normalized.as_str(), |(_, id)| id);
        let flag = find_flag(self.role, id).ok_or_else(|| self.unknown(name, id))?;
        if let Some(first) = self.line_of(id) {
            return Err(format!("`{name}` is set twice, first on line {first}; remove one"));
        }
        let values = match value {
            Value::Null if id == TENANT_WEIGHTS => Vec::new(),
            Value::Null => return Err(format!("`{name}` has no value; give it one or remove it")),
            Value::Section(weights) if id == TENANT_WEIGHTS => {
                let pair = |Entry { key, value, .. }| match value {
                    Value::Text(weight) => Ok(format!("{key}={weight}")),
                    _ => Err(format!("`{name}` needs a whole number for the tenant {key:?}")),
                };
                weights.into_iter().map(pair).collect::<Result<_, _>>()?
            }
            Value::List(items) if items.is_empty() && matches!(id, "hot_dir" | "warm_dir") => {
                return Err(format!("`{name}` lists no directory; give it one or remove it"));
            }
            Value::List(items) => items.into_iter().map(|item| text(name, item)).collect::<Result<_, _>>()?,
            value => vec![text(name, value)?],
        };
        if values.len() != 1 && !matches!(flag.get_action(), ArgAction::Append) {
            return Err(format!("`{name}` takes one value, not {}", values.len()));
        }
        let values =
            values.into_iter().map(|value| check_value(flag, name, value)).collect::<Result<_, _>>()?;
        self.defaults.push(FlagDefault { id: id.to_owned(), values, line });
        Ok(())
    }

    fn unknown(&self, name: &str, id: &str) -> String {
        let role = self.role.get_name();
        let has_flag = |other: &&Command| has_config(other) && find_flag(other, id).is_some();
        let others = self.program.get_subcommands().filter(has_flag);
        let others: Vec<_> = others.map(|other| format!("`hay {}`", other.get_name())).collect();
        if !others.is_empty() {
            let others = others.join(" and ");
            return format!("`{name}` is a setting of {others}, not of `hay {role}`; move it to that file");
        }
        let section = name.rsplit_once('.').map(|(section, _)| (section, keys_in(&format!("{section}."))));
        match section {
            Some((section, section_keys)) if !section_keys.is_empty() => {
                format!("unknown setting `{name}`; `{section}` has the keys {}", section_keys.join(", "))
            }
            _ => format!("unknown setting `{name}`; see `hay help {role}`"),
        }
    }
}

/// The keys of the section `prefix`, which ends in a dot. Empty if there is no such section.
fn keys_in(prefix: &str) -> Vec<&'static str> {
    let prefix = prefix.replace('-', "_");
    let suffixes = NESTED_SETTINGS.iter().filter_map(|(name, _)| name.strip_prefix(&prefix));
    let mut keys: Vec<_> = suffixes.filter_map(|rest| rest.split('.').next()).collect();
    keys.dedup();
    keys
}

/// The keys that set the flag `id` in a configuration file: its own name, and then its names in sections.
pub fn setting_keys(id: &str) -> Vec<&str> {
    let nested = NESTED_SETTINGS.iter().filter(|setting| setting.1 == id).map(|setting| setting.0);
    (id != "config").then_some(id).into_iter().chain(nested).collect()
}

/// Whether `command` takes `--config`.
pub fn has_config(command: &Command) -> bool {
    command.get_arguments().any(|flag| flag.get_id() == "config")
}

fn find_flag<'a>(role: &'a Command, id: &str) -> Option<&'a Arg> {
    role.get_arguments().find(|flag| flag.get_id() == id && id != "config")
}

fn text(name: &str, value: Value) -> Result<String, String> {
    match value {
        Value::Text(text) => Ok(text),
        _ => Err(format!("`{name}` must be text, a number, true or false, or a list of these")),
    }
}

/// Runs the flag's parser on `value` now, because clap's own error would name neither the file nor the line.
fn check_value(flag: &Arg, name: &str, value: String) -> Result<String, String> {
    check_bucket_setting(flag.get_id().as_str(), &value)
        .map_err(|cause| format!("invalid value for `{name}`: {cause}"))?;
    let invalid = |cause: &str| format!("invalid value {value:?} for `{name}`: {cause}");
    if matches!(flag.get_action(), ArgAction::SetTrue) {
        let switch = value.to_ascii_lowercase();
        return switch.parse::<bool>().map(|_| switch).map_err(|_| invalid("write true or false"));
    }
    let standalone = Arg::new("value")
        .long("value")
        .action(ArgAction::Append)
        .value_parser(flag.get_value_parser().clone())
        .value_delimiter(flag.get_value_delimiter());
    let command = Command::new("hay").no_binary_name(true).arg(standalone);
    let Err(error) = command.try_get_matches_from([format!("--value={value}")]) else { return Ok(value) };
    let possible = flag.get_possible_values();
    let possible: Vec<_> = possible.iter().map(|possible| possible.get_name()).collect();
    Err(match error.source() {
        Some(cause) => invalid(&cause.to_string()),
        None if possible.is_empty() => invalid("it must not be empty"),
        None => invalid(&format!("write one of {}", possible.join(", "))),
    })
}
