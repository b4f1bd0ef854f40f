//! A mock gateway and sample responses for the tests of the administration commands.

use clap::Parser;
use hay_command::{Context, Output};
use hay_common::clock::SystemClock;
use hay_common::error::ErrorCode;
use hay_common::ids::VolumeId;
use hay_common::tiers::{Job, JobState, MoveReason, Tier};
use hay_http_client::Client;
use hay_http_client::mock::{RequestLog, Step, response, start_mock};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::support::prompt::Confirmation;
use crate::syntax::{Cli, Command};

/// Stands for a 204 response in [`MockGateway::start`].
pub const NO_CONTENT: Value = Value::Null;
pub const TIME: &str = "2026-01-31T08:15:30.123Z";
pub const YES: Confirmation = Confirmation { dry_run: false, yes: true };

/// A server that sends prepared responses and records the requests.
pub struct MockGateway {
    pub client: Client,
    log: RequestLog,
}

impl MockGateway {
    /// Starts a server that sends `bodies` in order. An error body or a failed readiness check is sent with
    /// the status that the real gateway uses.
    pub async fn start(bodies: impl IntoIterator<Item = Value>) -> Self {
        let step = |body: Value| {
            let status = match body["error"]["code"].as_str() {
                _ if body == NO_CONTENT => return Step::Respond(response("204 No Content", "", b"")),
                Some(code) => ErrorCode::parse(code).unwrap().http_status(),
                None if body["ready"] == false => 503,
                None => 200,
            };
            Step::Respond(response(&format!("{status} Mock"), "", body.to_string().as_bytes()))
        };
        Self::with_script(bodies.into_iter().map(step).collect()).await
    }

    pub async fn with_script(script: Vec<Step>) -> Self {
        let (client, log) = start_mock(script).await;
        Self { client, log }
    }

    pub fn context(&self) -> Context {
        Context { client: self.client.clone(), out: Output::new(true), clock: SystemClock::shared() }
    }

    /// The requests received so far, as `METHOD PATH`.
    pub fn requests(&self) -> Vec<String> {
        self.log
            .lock()
            .iter()
            .map(|request| request.head.split(" HTTP/").next().unwrap().to_owned())
            .collect()
    }

    /// The JSON body of request number `index`.
    pub fn body(&self, index: usize) -> Value {
        serde_json::from_slice(&self.log.lock()[index].body).unwrap()
    }

    pub fn has_idempotency_key(&self, index: usize) -> bool {
        self.log.lock()[index].header("idempotency-key").is_some()
    }
}

pub fn parse_command(arguments: &[&str]) -> Command {
    Cli::parse_from(["hay"].iter().chain(arguments)).command
}

pub fn parse<T: DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

/// Returns the object `base` with the fields of `overrides` added or replaced.
pub fn merged(mut base: Value, overrides: Value) -> Value {
    base.as_object_mut().unwrap().extend(parse::<serde_json::Map<String, Value>>(overrides));
    base
}

/// A UUID that differs for each `n`.
pub fn uuid(n: u8) -> String {
    format!("00000000-0000-4000-8000-{n:012}")
}

pub fn error_body(code: ErrorCode, message: &str) -> Value {
    json!({ "error": { "code": code.as_str(), "message": message } })
}

pub fn sample_volume(overrides: Value) -> Value {
    let volume = json!({
        "id": 3, "epoch": 1, "class": "small", "state": "sealed", "members": [], "size_bytes": 0, "needles": 0,
        "garbage_bytes": 0, "collection": "", "tier": "hot",
    });
    merged(volume, overrides)
}

/// Released JSON names: `filling` means being copied, `completing` being repaired, and `differs` divergent.
pub fn sample_replica(overrides: Value) -> Value {
    let replica = json!({
        "node": uuid(1), "address": "a:1", "filling": false, "completing": false, "alive": true,
        "incomplete": false, "problem": "", "damaged": 0, "scrubbed_ms": 0, "differs": false,
    });
    merged(replica, overrides)
}

/// The fields that tenants and shared namespaces have in common.
pub fn sample_usage(overrides: Value) -> Value {
    let usage = json!({
        "name": "a", "logical_bytes": 0, "files": 0, "directories": 0, "uploading_bytes": 0, "quota": {},
        "warnings": [],
    });
    merged(usage, overrides)
}

/// Job 12, which moves volume 3 from hot to warm.
pub fn sample_job(state: JobState) -> Job {
    Job {
        id: Some(12),
        volume: VolumeId(3),
        from: Tier::Hot,
        to: Tier::Warm,
        from_coded: false,
        to_coded: false,
        server: Some("b:1".to_owned()),
        reason: Some(MoveReason::Idle),
        state,
        done_bytes: 200,
        total_bytes: 800,
        problem: None,
    }
}

/// The lines of `text`, without the padding of columns.
pub fn unpadded_lines(text: &str) -> Vec<String> {
    text.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect()
}

/// The coding of a volume that is rebuilding a shard.
pub fn sample_coding() -> Value {
    let shard = |host: &str| json!({ "server": uuid(1), "address": format!("{host}:1"), "host": host, "size_bytes": 100 });
    let lost = merged(shard("b"), json!({ "size_bytes": 0, "problem": "missing", "rebuilding_on": "d:1" }));
    json!({
        "data_shards": 2, "parity_shards": 1, "tolerated_failures": 0, "stored_bytes": 300, "saved_bytes": 100,
        "shards": [shard("a"), lost, shard("c")],
    })
}
