//! The background jobs of the servers, as `hay job list` shows them.

use hay_api::ServerJobs;
use hay_common::text::escape_controls;
use hay_common::units::format_time;
use hay_http_client::{ApiError, Client};

use crate::support::display::table;

/// Returns no servers if the gateway runs a release without this route.
pub(super) async fn fetch(client: &Client) -> Result<Vec<ServerJobs>, ApiError> {
    match client.background_jobs().await {
        Ok(list) => Ok(list.servers),
        Err(ApiError::Server { status: 404, .. }) => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}

pub(super) fn describe(servers: &[ServerJobs]) -> String {
    let mut rows = table(&["ROLE", "SERVER", "JOB", "STATE", "RUNS", "FAILURES", "LAST SUCCESS", "DETAIL"]);
    // Errors are sentences, which would make the table too wide.
    let mut errors = Vec::new();
    let or_dash = |text: &Option<String>| escape_controls(text.as_deref().unwrap_or("-"));
    for server in servers {
        let name = escape_controls(
            format!("{} {}", server.role, server.address.as_deref().unwrap_or_default()).trim_end(),
        );
        errors.extend(server.error.iter().map(|error| format!("{name}: {}", escape_controls(error))));
        for job in &server.jobs {
            errors.extend(
                job.error.iter().map(|error| {
                    format!("{name}, {}: {}", escape_controls(&job.name), escape_controls(error))
                }),
            );
            rows.add_row([
                escape_controls(&server.role),
                or_dash(&server.address),
                escape_controls(&job.name),
                job.state.name().to_owned(),
                job.runs.to_string(),
                job.failures.to_string(),
                or_dash(&job.last_success_ms.map(format_time)),
                or_dash(&job.detail),
            ]);
        }
    }
    [vec![rows.trim_fmt()], errors].concat().join("\n")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::admin::testing::unpadded_lines;

    #[test]
    fn errors_follow_the_table_and_unknown_states_are_shown() {
        let servers = json!([
            {"role": "filer", "jobs": [
                {"name": "packing", "state": "failed", "runs": 3, "failures": 1, "last_success_ms": 0, "error": "full"},
                {"name": "new", "state": "hibernating", "runs": 0, "failures": 0, "detail": "a\nb"},
            ]},
            {"role": "volume", "address": "b:1", "jobs": [], "error": "down"},
        ]);
        let expected = [
            "ROLE SERVER JOB STATE RUNS FAILURES LAST SUCCESS DETAIL",
            "filer - packing failed 3 1 1970-01-01T00:00:00Z -",
            "filer - new unknown 0 0 - a\\nb",
            "filer, packing: full",
            "volume b:1: down",
        ];
        assert_eq!(unpadded_lines(&describe(&serde_json::from_value::<Vec<_>>(servers).unwrap())), expected);
    }
}
