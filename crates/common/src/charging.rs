//! Charging policies for contents that several tenants store.

use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Who pays for a content that several tenants store. Quotas are not affected: they count each tenant's own
/// usage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Charging {
    /// Each tenant pays for the full size of its files.
    #[default]
    Full,
    /// Only the tenant that stored the content first pays.
    FirstOwner,
    /// The tenants pay equal shares.
    Split,
}

/// The text does not name a charging policy.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a charging policy: use full, first_owner or split")]
pub struct UnknownCharging(String);

impl Charging {
    pub const ALL: [Self; 3] = [Self::Full, Self::FirstOwner, Self::Split];

    /// The name shown to users.
    pub fn name(self) -> &'static str {
        match self {
            Self::Full => "full",
            Self::FirstOwner => "first_owner",
            Self::Split => "split",
        }
    }
}

impl fmt::Display for Charging {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Charging {
    type Err = UnknownCharging;

    fn from_str(text: &str) -> Result<Self, UnknownCharging> {
        let found = Self::ALL.into_iter().find(|charging| charging.name() == text);
        found.ok_or_else(|| UnknownCharging(text.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_round_trip() {
        for charging in Charging::ALL {
            assert_eq!(charging.to_string().parse(), Ok(charging));
        }
        assert!("Full".parse::<Charging>().is_err() && "".parse::<Charging>().is_err());
    }
}
