//! `hay tenant limit`.

use clap::Args;
use hay_api as api;
use hay_command::{CommandError, Context, Exit};
use hay_common::units::{UnitError, parse_rate};

use super::quota::{Limit, format_like_limit};
use crate::support::display::{print, text};

fn parse_requests(text: &str) -> Result<Limit, &'static str> {
    if text == "none" {
        return Ok(Limit(None));
    }
    let requests = text.strip_suffix("/s").unwrap_or(text).parse();
    requests.map(|requests| Limit(Some(requests))).map_err(|_| "write a whole number of requests, or `none`")
}

fn parse_bandwidth(text: &str) -> Result<Limit, UnitError> {
    if text == "none" { Ok(Limit(None)) } else { parse_rate(text).map(|bytes| Limit(Some(bytes))) }
}

/// The rate limits to set. Omitted limits are left unchanged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Args)]
pub struct RateLimitArgs {
    /// Requests a second, per gateway; `none` removes the limit
    #[arg(long, value_name = "N", value_parser = parse_requests)]
    requests: Option<Limit>,
    /// Downloaded bytes a second, per gateway, e.g. 10MB; at least 1KiB; `none` removes the limit
    #[arg(long, value_name = "RATE", value_parser = parse_bandwidth)]
    read_rate: Option<Limit>,
    /// Uploaded bytes a second, per gateway, e.g. 10MB; at least 1KiB; `none` removes the limit
    #[arg(long, value_name = "RATE", value_parser = parse_bandwidth)]
    write_rate: Option<Limit>,
}

/// Prints a tenant's rate limits, after applying those that are given.
pub(super) async fn run(name: &str, args: RateLimitArgs, context: Context) -> Result<Exit, CommandError> {
    let RateLimitArgs { requests, read_rate, write_rate } = args;
    let mut limits = context.client.rate_limits(name).await?;
    if [requests, read_rate, write_rate].iter().any(Option::is_some) {
        let apply = |limit: Option<Limit>, current| limit.map_or(current, |Limit(limit)| limit);
        let mut request = api::SetRateLimitsRequest::from(limits);
        request.requests_per_s = apply(requests, limits.requests_per_s);
        request.read_bytes_per_s = apply(read_rate, limits.read_bytes_per_s);
        request.write_bytes_per_s = apply(write_rate, limits.write_bytes_per_s);
        limits = context.client.set_rate_limits(name, &request).await?;
    }
    print(context.out, &limits, |limits| format!("tenant        {}\n{}", text(name), describe(limits)))
}

/// One line for each limit, aligned with those of a tenant's usage.
pub(super) fn describe(limits: &api::RateLimits) -> String {
    let line = |label: &str, limit: Option<String>| match limit {
        Some(limit) => format!("{label:<14}{limit}/s per gateway"),
        None => format!("{label:<14}unlimited"),
    };
    let bandwidth = |bytes| format_like_limit(bytes, bytes);
    let lines = [
        line("requests", limits.requests_per_s.map(text)),
        line("read rate", limits.read_bytes_per_s.map(bandwidth)),
        line("write rate", limits.write_bytes_per_s.map(bandwidth)),
    ];
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::admin::testing::{MockGateway, parse};

    #[tokio::test]
    async fn only_the_given_limits_change() {
        let gateway =
            MockGateway::start(vec![json!({ "requests_per_s": 9, "read_bytes_per_s": 2_000 }); 3]).await;
        let none = RateLimitArgs { requests: None, read_rate: None, write_rate: None };
        assert_eq!(run("a", none, gateway.context()).await, Ok(Exit::Ok));
        let [read_rate, write_rate] = ["none", "10MB/s"].map(|text| parse_bandwidth(text).ok());
        assert_eq!(
            run("a", RateLimitArgs { read_rate, write_rate, ..none }, gateway.context()).await,
            Ok(Exit::Ok)
        );
        let expected = ["GET", "GET", "PUT"].map(|method| format!("{method} /api/nfs/tenants/a/limits"));
        assert_eq!(gateway.requests(), expected);
        let sent = json!({ "requests_per_s": 9, "read_bytes_per_s": null, "write_bytes_per_s": 10_000_000 });
        assert_eq!(gateway.body(2), sent);
    }

    #[test]
    fn limits_are_shown_in_their_own_units() {
        let limits = parse(json!({ "requests_per_s": 9, "read_bytes_per_s": 10_000_000 }));
        let expected =
            "requests      9/s per gateway\nread rate     10 MB/s per gateway\nwrite rate    unlimited";
        assert_eq!(describe(&limits), expected);
    }
}
