//! Conversions of the status of background jobs.

use hay_common::jobs::{BackgroundJob, BackgroundJobState};

use crate::v1;

impl From<BackgroundJob> for v1::BackgroundJob {
    fn from(job: BackgroundJob) -> Self {
        let BackgroundJob { name, state, detail, runs, failures, last_success_ms, error } = job;
        Self { name, state: state.name().to_owned(), detail, runs, failures, last_success_ms, error }
    }
}

impl From<v1::BackgroundJob> for BackgroundJob {
    fn from(job: v1::BackgroundJob) -> Self {
        let v1::BackgroundJob { name, state, detail, runs, failures, last_success_ms, error } = job;
        let state = BackgroundJobState::from_name(&state);
        Self { name, state, detail, runs, failures, last_success_ms, error }
    }
}
