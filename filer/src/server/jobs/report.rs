//! The status of the background jobs. In the distributed mode it is combined from all live filers, because each
//! runs only a part of the work.

use hay_common::jobs::{BackgroundJob, BackgroundJobState};
use hay_jobs::Job;
use hay_metadata::status::MergerStatus;
use hay_namespace::schema::values::Row;
use serde::{Deserialize, Serialize};

use super::lifecycle::Lifecycle;
use crate::server::backend::Backend;
use crate::server::{Filer, GcStatus};

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct JobReport {
    pub jobs: Vec<BackgroundJob>,
    pub gc: GcStatus,
    #[serde(with = "StoredMergerStatus")]
    pub merger: MergerStatus,
}

impl Row for JobReport {
    const NAME: &'static str = "job report";
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "MergerStatus")]
struct StoredMergerStatus {
    running: bool,
    scanned: u64,
    merged: u64,
    merged_bytes: u64,
    ended_ms: Option<u64>,
    problem: String,
}

impl Filer {
    pub(in crate::server) fn own_job_report(&self) -> JobReport {
        let gc = self.core.gc_status.lock().clone();
        JobReport { jobs: self.jobs.status(), gc, merger: self.core.merge_status.lock().clone() }
    }

    pub(crate) fn job_report(&self) -> JobReport {
        let mut report = self.own_job_report();
        let Backend::Postgres(postgres) = &self.core.backend else { return report };
        for (address, encoded) in postgres.job_reports() {
            // A newer release may use another encoding.
            if let Ok(other) = JobReport::decode(&encoded) {
                report.add(&address, other);
            }
        }
        report
    }
}

impl JobReport {
    /// Says how far lifecycle expiry has fallen behind, if it has.
    pub fn expiry_warning(&self) -> Option<String> {
        self.jobs.iter().find(|job| job.name == Lifecycle::NAME)?.detail.clone()
    }

    fn add(&mut self, address: &str, other: Self) {
        let locate = |text: String| format!("on {address}: {text}");
        for job in other.jobs {
            let Some(sum) = self.jobs.iter_mut().find(|own| own.name == job.name) else { continue };
            sum.state = std::cmp::max_by_key(sum.state, job.state, |state| precedence(*state));
            sum.runs += job.runs;
            sum.failures += job.failures;
            sum.last_success_ms = sum.last_success_ms.max(job.last_success_ms);
            sum.detail = sum.detail.take().or(job.detail.map(locate));
            sum.error = sum.error.take().or(job.error.map(locate));
        }
        let Self { gc, merger, .. } = self;
        gc.blocked += other.gc.blocked;
        merger.running |= other.merger.running;
        merger.scanned += other.merger.scanned;
        merger.merged += other.merger.merged;
        merger.merged_bytes += other.merger.merged_bytes;
        merger.ended_ms = merger.ended_ms.max(other.merger.ended_ms);
        for (own, problem) in
            [(&mut gc.problem, other.gc.problem), (&mut merger.problem, other.merger.problem)]
        {
            if own.is_empty() && !problem.is_empty() {
                *own = locate(problem);
            }
        }
    }
}

fn precedence(state: BackgroundJobState) -> u8 {
    match state {
        BackgroundJobState::Standby | BackgroundJobState::Unknown => 0,
        BackgroundJobState::Idle => 1,
        BackgroundJobState::Throttled => 2,
        BackgroundJobState::Busy => 3,
        BackgroundJobState::Failed => 4,
    }
}
