//! The masters' flags for automatic repair and balancing.

use std::time::Duration;

use anyhow::{Context, ensure};
use hay_common::units::{self, has_unit, parse_duration};
use hay_master::plan::{HealingPolicy, Policy};

const HEADING: &str = "Repair and balancing";

/// How long a volume server must be down before it is replaced. `None` turns automatic repair off.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HealAfter(Option<Duration>);

/// Whether volumes are balanced without an operator's request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum BalanceMode {
    Auto,
    Off,
}

/// Flags for automatic repair and balancing.
#[derive(Debug, Clone, clap::Args)]
pub struct HealingFlags {
    /// How long a volume server must be down before its replicas are recreated on other servers. `off` turns
    /// automatic repair off [default: 10m, or 2m if one more failure would lose data]
    #[arg(long, value_name = "TIME|off", value_parser = parse_heal_after, env = "HAY_HEAL_AFTER", help_heading = HEADING)]
    pub heal_after: Option<HealAfter>,
    /// Bytes per second that one volume server receives from repairs [default: what it can take while it is idle, and
    /// down to 64MiB while it serves clients]
    #[arg(long, value_name = "SIZE", value_parser = parse_rate, env = "HAY_HEAL_RATE", help_heading = HEADING)]
    pub heal_rate: Option<u64>,
    /// Whether volumes move automatically to even out the servers of a tier and to improve placement
    #[arg(long, value_name = "MODE", value_enum, default_value = "auto", env = "HAY_BALANCE", help_heading = HEADING)]
    pub balance: BalanceMode,
}

impl HealingFlags {
    /// The planning parameters, with these flags applied.
    pub fn policy(&self) -> Policy {
        let mut healing = HealingPolicy::default();
        if let Some(HealAfter(after)) = self.heal_after {
            healing.after = after;
            healing.last_copy_after = after.unwrap_or(healing.last_copy_after);
        }
        healing.bytes_per_s = self.heal_rate;
        Policy { healing, auto_balance: self.balance == BalanceMode::Auto, ..Policy::default() }
    }
}

/// Requires a unit. A bare `10` meant as minutes, or `0` meant as off, would copy a server at every restart.
fn parse_heal_after(text: &str) -> anyhow::Result<HealAfter> {
    const EXPECTED: &str = "write a time with a unit, such as 10m, or `off`";
    if text.trim() == "off" {
        return Ok(HealAfter(None));
    }
    ensure!(has_unit(text), EXPECTED);
    Ok(HealAfter(Some(parse_duration(text).context(EXPECTED)?)))
}

fn parse_rate(text: &str) -> anyhow::Result<u64> {
    let rate = units::parse_rate(text)?;
    ensure!(rate > 0, "the rate must be greater than 0; to turn automatic repair off, use --heal-after off");
    Ok(rate)
}

#[cfg(test)]
mod tests {
    use clap::{Args, Command, FromArgMatches};

    use super::*;

    fn policy(flags: &str) -> Result<Policy, String> {
        let command = HealingFlags::augment_args(Command::new("master")).no_binary_name(true);
        let matches = command.try_get_matches_from(flags.split_whitespace()).map_err(|e| e.to_string())?;
        Ok(HealingFlags::from_arg_matches(&matches).unwrap().policy())
    }

    #[test]
    fn healing_flags_set_the_policy() {
        assert_eq!(policy(""), Ok(Policy::default()));
        let given = policy("--heal-after 1h --heal-rate 1MiB --balance off").unwrap();
        let hour = Duration::from_hours(1);
        let expected = HealingPolicy { after: Some(hour), last_copy_after: hour, bytes_per_s: Some(1 << 20) };
        assert_eq!((given.healing, given.auto_balance), (expected, false));
        assert_eq!(policy("--heal-after off").unwrap().healing.after, None);
        for (flags, advice) in
            [("--heal-after 0", "such as 10m"), ("--heal-after never", "`off`"), ("--heal-rate 0", "greater")]
        {
            assert!(policy(flags).unwrap_err().contains(advice), "{flags}");
        }
    }
}
