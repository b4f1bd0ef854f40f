//! The state of the off-site copy, and what it means for the cluster's health.

use hay_common::units::{format_bytes, format_duration, pluralize};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The off-site copy that the store writes, and the progress of a restore from one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OffsiteStatus {
    /// The bucket of the store's copy. Null for a restored store that makes no copy.
    pub url: Option<String>,
    /// The time of the newest recovery point that can be restored, in Unix milliseconds. Null until the first copy is
    /// complete, or while damage leaves none.
    pub point_ms: Option<u64>,
    pub point_age_ms: Option<u64>,
    /// 0 while the copy is stopped.
    pub point_age_ms_max: u64,
    /// The newest recovery point is older than `point_age_ms_max`.
    pub overdue: bool,
    /// Number of contents that the bucket lacks, because the volumes could not serve them.
    pub unreadable: u64,
    /// Why shipping to the bucket fails.
    pub problem: Option<String>,
    /// Number of contents that a restored store still reads from the bucket.
    pub unfetched: u64,
    pub unfetched_bytes: u64,
    /// Why some of those cannot be fetched.
    pub fetch_problem: Option<String>,
    /// Nothing is shipped, because the leading filer has no `offsite.url`, but no administrator has ended the copy.
    pub stopped: bool,
    /// The cluster key may exist only on the server, until `hay offsite verify` has used a saved one.
    pub key_unconfirmed: bool,
}

/// The reply to a request that starts work on the off-site copy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct OffsiteRequested {
    /// When the request arrived, in Unix milliseconds. A later recovery point holds every earlier write.
    pub time_ms: u64,
}

/// The progress of healing lost contents from the off-site copy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct OffsiteHealing {
    pub finished: bool,
    /// Number of lost contents that are readable again.
    pub healed: u64,
    pub healed_bytes: u64,
    /// Number of lost contents of which the bucket has no intact copy.
    pub missing: u64,
    /// Why healing ended early.
    pub problem: Option<String>,
}

// The console recognises these messages by "the off-site copy", and splits them at the first semicolon.
impl OffsiteStatus {
    /// Why the cluster is degraded.
    pub fn degraded_reasons(&self) -> Vec<String> {
        let key = self.key_unconfirmed.then(|| {
            "the off-site copy is unreadable without the cluster key, which may exist only on this store's disks; save \
             cluster.key outside the site, and run `hay offsite verify --from URL --cluster-key SAVED_FILE`"
                .to_owned()
        });
        self.faults().into_iter().chain(key).collect()
    }

    /// The reasons that concern the recovery points or the fetch.
    pub fn faults(&self) -> Vec<String> {
        let shipping = match (self.point_age_ms, &self.problem) {
            _ if self.stopped => Some(format!(
                "the off-site copy has stopped, because the leading filer has no offsite.url; set it to {} on every \
                 filer. If this store is a drill or needs no copy, run `hay offsite end` instead",
                self.url.as_deref().unwrap_or_default()
            )),
            (Some(age_ms), problem) if self.overdue => Some(format!(
                "the off-site copy is overdue: its newest recovery point is {} old; {}",
                format_duration(age_ms),
                problem.as_deref().map_or_else(
                    || "shipping is behind, so check `hay job list` and the bandwidth to the bucket"
                        .to_owned(),
                    advice
                )
            )),
            (None, Some(problem)) => {
                Some(format!("the off-site copy has no recovery point; {}", advice(problem)))
            }
            _ => None,
        };
        let unreadable = (self.unreadable > 0).then(|| {
            format!(
                "the off-site copy lacks {} that the volumes could not serve; bring back absent volume servers, \
                 or find the files with `hay fsck --cluster`",
                pluralize(self.unreadable, "content", "contents")
            )
        });
        let fetch = self.fetch_problem.as_deref().map(|problem| {
            format!("the restored store cannot fetch from the off-site copy; {}", advice(problem))
        });
        [shipping, unreadable, fetch].into_iter().flatten().collect()
    }

    /// Conditions that leave the cluster healthy.
    pub fn warnings(&self) -> Vec<String> {
        let shipping = match (self.point_age_ms, &self.problem) {
            _ if self.stopped => None,
            (None, None) if self.url.is_some() => Some(
                "the off-site copy has no recovery point yet; `hay job list` shows the first copy's progress"
                    .to_owned(),
            ),
            (Some(_), Some(problem)) if !self.overdue => {
                Some(format!("the last update of the off-site copy failed; {}", advice(problem)))
            }
            _ => None,
        };
        let fetch = (self.unfetched > 0).then(|| {
            format!(
                "the restored store has yet to fetch {} ({}) from the off-site copy; keep the bucket until then",
                pluralize(self.unfetched, "content", "contents"),
                format_bytes(self.unfetched_bytes)
            )
        });
        shipping.into_iter().chain(fetch).collect()
    }
}

fn advice(problem: &str) -> String {
    format!("it resumes once this is resolved: {problem}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_state_is_a_reason_or_a_warning() {
        let problem = || Some("refused".to_owned());
        let first = || OffsiteStatus { url: Some("s3://b".to_owned()), ..OffsiteStatus::default() };
        let current = || OffsiteStatus { point_age_ms: Some(60_000), ..first() };
        let restored = || OffsiteStatus { unfetched: 2, ..OffsiteStatus::default() };
        for (status, reason, warning) in [
            (current(), None, None),
            (first(), None, Some("first copy")),
            (OffsiteStatus { problem: problem(), ..first() }, Some("refused"), None),
            (OffsiteStatus { problem: problem(), ..current() }, None, Some("refused")),
            (OffsiteStatus { overdue: true, ..current() }, Some("1 min old; shipping is behind"), None),
            (OffsiteStatus { overdue: true, problem: problem(), ..current() }, Some("refused"), None),
            (OffsiteStatus { unreadable: 1, ..current() }, Some("lacks 1 content "), None),
            (OffsiteStatus { stopped: true, ..first() }, Some("set it to s3://b"), None),
            (OffsiteStatus { key_unconfirmed: true, ..current() }, Some("cluster key"), None),
            (restored(), None, Some("fetch 2 contents")),
            (OffsiteStatus { fetch_problem: problem(), ..restored() }, Some("refused"), Some("fetch 2")),
        ] {
            for (found, expected) in [(status.degraded_reasons(), reason), (status.warnings(), warning)] {
                assert_eq!(found.len(), usize::from(expected.is_some()), "{status:?}");
                assert!(found.concat().contains(expected.unwrap_or_default()), "{found:?}");
                assert!(found.iter().all(|text| text.contains("the off-site copy")), "{found:?}");
            }
        }
    }
}
