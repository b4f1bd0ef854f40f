//! The limits of `hay tenant quota`, `hay bucket quota` and `hay namespace quota`.

use clap::{Args, ValueEnum};
use hay_api as api;
use hay_common::units::{UnitError, format_bytes, parse_size};

/// A quota or rate limit. `None` means unlimited.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limit(pub Option<u64>);

pub(super) fn parse_byte_limit(text: &str) -> Result<Limit, UnitError> {
    if text == "none" { Ok(Limit(None)) } else { parse_size(text).map(|bytes| Limit(Some(bytes))) }
}

fn parse_object_limit(text: &str) -> Result<Limit, std::num::ParseIntError> {
    if text == "none" { Ok(Limit(None)) } else { text.parse().map(|objects| Limit(Some(objects))) }
}

/// How the limits on bytes are counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Count {
    Logical,
    Distinct,
}

impl From<Count> for api::QuotaCount {
    fn from(count: Count) -> Self {
        match count {
            Count::Logical => Self::Logical,
            Count::Distinct => Self::Distinct,
        }
    }
}

/// The limits to set. Omitted limits are left unchanged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Args)]
pub struct QuotaArgs {
    /// Hard limit on stored bytes, e.g. 500GB or 2TiB; `none` removes the limit
    #[arg(long, value_name = "SIZE", value_parser = parse_byte_limit)]
    pub bytes: Option<Limit>,
    /// Soft limit on stored bytes; exceeding it causes a warning in `hay usage` and `hay cluster status`
    #[arg(long, value_name = "SIZE", value_parser = parse_byte_limit)]
    pub soft_bytes: Option<Limit>,
    /// Hard limit on the number of files, directories and unfinished uploads
    #[arg(long, value_name = "N", value_parser = parse_object_limit)]
    pub objects: Option<Limit>,
    /// Soft limit on the number of files and directories; exceeding it causes a warning
    #[arg(long, value_name = "N", value_parser = parse_object_limit)]
    pub soft_objects: Option<Limit>,
}

/// Returns the quota `current` with `limits` applied, or `None` if no limit was given.
pub(super) fn with_limits(current: api::Quota, limits: QuotaArgs) -> Option<api::SetQuotaRequest> {
    let QuotaArgs { bytes, soft_bytes, objects, soft_objects } = limits;
    let apply = |limit: Option<Limit>, current| limit.map_or(current, |Limit(limit)| limit);
    [bytes, soft_bytes, objects, soft_objects].iter().any(Option::is_some).then(|| api::SetQuotaRequest {
        hard_bytes: apply(bytes, current.hard_bytes),
        soft_bytes: apply(soft_bytes, current.soft_bytes),
        hard_objects: apply(objects, current.hard_objects),
        soft_objects: apply(soft_objects, current.soft_objects),
    })
}

/// Formats `bytes` in the kind of unit that `limit` was probably set in: decimal, if only that shows it exactly.
pub(super) fn format_like_limit(bytes: u64, limit: u64) -> String {
    let power = |value: u64, base: u64| value.checked_ilog(base).unwrap_or(0);
    let is_exact = |base: u64| (u128::from(limit) * 100).is_multiple_of(base.pow(power(limit, base)).into());
    if is_exact(1024) || !is_exact(1000) {
        return format_bytes(bytes);
    }
    let power = power(bytes, 1000);
    let unit = ["B", "kB", "MB", "GB", "TB", "PB"].get(power as usize).unwrap_or(&"EB");
    format!("{} {unit}", (bytes as f64 / 1000_u64.pow(power) as f64 * 100.0).round() / 100.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_read_back_as_they_were_set() {
        for text in ["0 B", "500 GB", "512 GB", "1.25 TB", "18 EB", "500.0 KiB", "500.0 GiB", "1.5 TiB"] {
            let limit = parse_size(text).unwrap();
            assert_eq!(format_like_limit(limit, limit), text);
        }
        assert_eq!(format_like_limit(1 << 30, 500_000_000_000), "1.07 GB");
    }
}
