//! `hay volume verify` and `hay volume compact`: starts the background job on every replica and optionally
//! waits for the results.

use std::time::Duration;

use hay_command::{Context, Exit, Progress, Stop};
use hay_common::error::ErrorCode;
use hay_common::units::{counted, show_time};
use serde_json::{Value, json};

use super::fields::{list, size, text};
use super::volume::first_volumes;
use crate::flags::ChoreArgs;

/// Initial polling interval. It doubles after each poll.
const LOOK_FIRST: Duration = Duration::from_millis(100);
/// Maximum polling interval.
const LOOK_MAX: Duration = Duration::from_secs(1);
/// Stop waiting for a server after this many consecutive failed polls.
const SILENT_LOOKS_MAX: u32 = 60;

/// A background job that volume servers run on a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Chore {
    /// Scrub: read the whole volume and verify its checksums.
    Verify,
    /// Rewrite the volume without its deleted needles.
    Compact,
}

impl Chore {
    /// The name of the job in the HTTP API.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Verify => "verify",
            Self::Compact => "compact",
        }
    }

    fn done(self) -> &'static str {
        match self {
            Self::Verify => "verified",
            Self::Compact => "compacted",
        }
    }

    /// Whether `--all` includes this volume.
    fn is_for(self, volume: &Value) -> bool {
        let is = |state: &str| volume.get("state").and_then(Value::as_str) == Some(state);
        let garbage = volume.get("garbage_bytes").and_then(Value::as_u64);
        match self {
            Self::Verify => !is("creating"),
            Self::Compact => !is("creating") && garbage.is_some_and(|bytes| bytes > 0),
        }
    }
}

/// Starts the job and, with `--wait`, reports its result.
pub async fn volume_chore(chore: Chore, args: ChoreArgs, context: Context) -> Result<Exit, Stop> {
    let (ids, and_more) = match args.all {
        true => first_volumes(args.after.into(), false, |volume| chore.is_for(volume), &context).await?,
        false => (args.ids.iter().copied().map(u64::from).collect(), false),
    };
    let (mut works, mut failed) = (Vec::new(), Vec::new());
    for id in &ids {
        match context.client.volume_chore(*id, chore.name(), true).await.map_err(Stop::from) {
            Ok(begun) => works.push(Work::begun(*id, &begun)),
            // The volume held only garbage, and was removed since it was listed.
            Err(stop) if args.all && stop.code == ErrorCode::NotFound.as_str() => {}
            Err(stop) if stop.ends_everything() || ids.len() == 1 => return Err(stop),
            Err(stop) => {
                context.out.note(format_args!("hay: {}", stop.message));
                failed.push(json!({ "volume": id, "code": stop.code, "message": stop.message }));
            }
        }
    }
    if args.wait {
        follow(chore, &mut works, &context).await?;
    }
    if context.out.json() {
        let volumes: Vec<Value> = works.iter().map(Work::json).collect();
        context.out.value(&json!({ "volumes": volumes, "failed": failed, "more": and_more }))?;
    } else {
        for line in works.iter().flat_map(|work| work.lines(chore)) {
            context.out.line(line)?;
        }
        if ids.is_empty() {
            context.out.line(format_args!("no volume needs to be {}", chore.done()))?;
        } else if and_more {
            let last = ids.last().copied().unwrap_or_default();
            context.out.line(format_args!("there are more volumes: go on with --after {last}"))?;
        }
    }
    Ok(exit(&works, failed.len()))
}

/// Waits for the volumes in request order, which is the order in which each server processes them.
async fn follow(chore: Chore, works: &mut [Work], context: &Context) -> Result<(), Stop> {
    let progress = match (context.out.json(), chore) {
        (true, _) => Progress::hidden(),
        (false, Chore::Verify) => Progress::new("verifying"),
        (false, Chore::Compact) => Progress::new("compacting"),
    };
    let mut followed = Ok(());
    for work in works {
        followed = work.follow(chore, &progress, context).await;
        if followed.is_err() {
            break;
        }
    }
    progress.finish();
    followed.map_err(|stop| stop.about("the servers go on, and what comes of it is not known here"))
}

/// Corruption always means failure. Otherwise the exit code reflects whether all, some or no servers
/// succeeded.
fn exit(works: &[Work], failed: usize) -> Exit {
    let servers = || works.iter().flat_map(|work| &work.servers);
    let well = servers().filter(|server| server.is_well()).count();
    let ill = servers().count() - well + failed;
    match (servers().any(|server| server.damaged() > 0), well, ill) {
        (true, _, _) => Exit::Failed,
        (false, _, 0) => Exit::Ok,
        (false, 0, _) => Exit::Failed,
        (false, _, _) => Exit::Partial,
    }
}

/// The job's state on all replicas of one volume.
struct Work {
    volume: u64,
    servers: Vec<Server>,
}

/// The last reported state of the job on one server.
struct Server {
    said: Value,
    /// Number of consecutive failed polls.
    silent: u32,
    /// Total (`of`) and completed (`done`) bytes already added to the progress bar.
    of: u64,
    done: u64,
}

impl Work {
    fn begun(volume: u64, answer: &Value) -> Self {
        let server = |said: &Value| {
            // A server that rejects the job is not polled.
            let silent = if is_problem(said) { SILENT_LOOKS_MAX } else { 0 };
            Server { said: said.clone(), silent, of: 0, done: 0 }
        };
        Self { volume, servers: list(answer, &["servers"]).iter().map(server).collect() }
    }

    async fn follow(&mut self, chore: Chore, progress: &Progress, context: &Context) -> Result<(), Stop> {
        let mut pause = LOOK_FIRST;
        while self.servers.iter().any(|server| !server.is_over()) {
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(LOOK_MAX);
            match context.client.volume_chore(self.volume, chore.name(), false).await {
                // The masters remove a volume that compaction has emptied.
                Err(error) if chore == Chore::Compact && error.code() == Some(ErrorCode::NotFound) => {
                    self.servers.iter_mut().for_each(Server::note_removed);
                }
                answer => self.hear(&answer?, progress),
            }
        }
        Ok(())
    }

    fn hear(&mut self, answer: &Value, progress: &Progress) {
        for server in self.servers.iter_mut().filter(|server| !server.is_over()) {
            let node = server.said.get("node").cloned();
            let said = list(answer, &["servers"]).iter().find(|said| said.get("node") == node.as_ref());
            server.hear(said, progress);
        }
    }

    fn json(&self) -> Value {
        let servers: Vec<&Value> = self.servers.iter().map(|server| &server.said).collect();
        json!({ "volume": self.volume, "servers": servers })
    }

    fn lines(&self, chore: Chore) -> impl Iterator<Item = String> {
        self.servers.iter().map(move |server| server.line(self.volume, chore))
    }
}

impl Server {
    fn state(&self) -> Option<&str> {
        self.said.get("state").and_then(Value::as_str)
    }

    fn is_over(&self) -> bool {
        matches!(self.state(), Some("done" | "failed")) || self.silent >= SILENT_LOOKS_MAX
    }

    /// Whether the job has succeeded or is still on track.
    fn is_well(&self) -> bool {
        matches!(self.state(), Some("waiting" | "running" | "done")) && self.silent < SILENT_LOOKS_MAX
    }

    /// Number of corrupt needles and other records found. Until the job ends, the reported count is from the previous run and
    /// is ignored.
    fn damaged(&self) -> u64 {
        let met = self.said.get("damaged").and_then(Value::as_u64).unwrap_or(0);
        if matches!(self.state(), Some("done" | "failed")) { met } else { 0 }
    }

    fn hear(&mut self, said: Option<&Value>, progress: &Progress) {
        match said {
            None => self.give_up("it has no copy of the volume any more"),
            Some(said) if is_problem(said) => {
                self.silent += 1;
                if self.silent >= SILENT_LOOKS_MAX {
                    self.said = said.clone();
                }
            }
            Some(said) if said.get("state").and_then(Value::as_str) == Some("unknown") => {
                self.give_up("it was started again meanwhile and has forgotten it: ask again");
            }
            Some(said) => {
                (self.said, self.silent) = (said.clone(), 0);
                self.count(progress);
            }
        }
    }

    fn note_removed(&mut self) {
        self.silent = 0;
        if let Some(said) = self.said.as_object_mut() {
            said.insert("state".to_owned(), "done".into());
            said.insert("result".to_owned(), "it held only garbage and was removed".into());
            said.insert("problem".to_owned(), Value::Null);
        }
    }

    fn give_up(&mut self, problem: &str) {
        self.silent = SILENT_LOOKS_MAX;
        if let Some(said) = self.said.as_object_mut() {
            said.insert("state".to_owned(), Value::Null);
            said.insert("problem".to_owned(), problem.into());
        }
    }

    fn count(&mut self, progress: &Progress) {
        let bytes = |name: &str| self.said.get(name).and_then(Value::as_u64).unwrap_or(0);
        let of = bytes("of_bytes").max(self.of);
        let done = if self.is_over() { of } else { bytes("done_bytes").clamp(self.done.min(of), of) };
        progress.expect(of - self.of);
        progress.advance(done.saturating_sub(self.done));
        (self.of, self.done) = (of, done.max(self.done));
    }

    fn line(&self, volume: u64, chore: Chore) -> String {
        let (address, result, done) = (text(&self.said, "address"), text(&self.said, "result"), chore.done());
        let damaged = match self.damaged() {
            0 => String::new(),
            count => format!("; {} found", counted(count, "corrupt record", "corrupt records")),
        };
        match self.state() {
            Some("done") => format!("volume {volume} at {address} is {done}: {result}{damaged}"),
            Some("failed") => format!("volume {volume} at {address} could not be {done}: {result}{damaged}"),
            Some(_) if self.is_well() => format!("volume {volume} at {address} is {done} in the background"),
            _ => format!("volume {volume} at {address} is not {done}: {}", text(&self.said, "problem")),
        }
    }
}

/// Fetches the current or last background jobs of a volume's replicas. Failed requests are skipped, because
/// the rest of the output is still useful.
pub(super) async fn background(volume: u64, context: &Context) -> Vec<(Chore, Value)> {
    let mut works = Vec::new();
    for chore in [Chore::Verify, Chore::Compact] {
        if let Ok(answer) = context.client.volume_chore(volume, chore.name(), false).await {
            works.push((chore, list(&answer, &["servers"]).to_vec().into()));
        }
    }
    works
}

/// Formats the state of a job on each server for display.
pub(super) fn background_lines(chore: Chore, servers: &Value) -> Vec<String> {
    let line = |server: &Value| {
        let (address, done, result) = (text(server, "address"), chore.done(), text(server, "result"));
        let ended = server.get("ended_ms").and_then(Value::as_u64).map_or_else(|| "-".to_owned(), show_time);
        match server.get("state").and_then(Value::as_str)? {
            "waiting" => Some(format!("{address} waits for its turn to have it {done}")),
            "running" => {
                let (part, whole) = (size(server, "done_bytes"), size(server, "of_bytes"));
                Some(format!("{address}: being {done}, {part} of {whole}"))
            }
            "done" => Some(format!("{address}: {done} {ended}: {result}")),
            "failed" => Some(format!("{address}: could not be {done} {ended}: {result}")),
            _ => None,
        }
    };
    servers.as_array().into_iter().flatten().filter_map(line).collect()
}

/// Whether the server rejected the job or did not respond.
fn is_problem(said: &Value) -> bool {
    said.get("problem").is_some_and(Value::is_string)
}

#[cfg(test)]
mod tests {
    use hay_command::Output;
    use hay_common::clock::SystemClock;
    use hay_http_client::scripted::{Act, Log, answer, play};

    use super::*;

    fn said(servers: &Value) -> Act {
        let body = json!({ "volume": 3, "servers": servers }).to_string();
        Act::Answer(answer("200 OK", "", body.as_bytes()))
    }

    fn server(node: &str, state: &str, damaged: u64) -> Value {
        let (done_bytes, of_bytes) = if state == "done" { (9, 9) } else { (4, 9) };
        json!({ "node": node, "address": format!("{node}:1"), "state": state, "done_bytes": done_bytes, "of_bytes": of_bytes,
                "result": "read", "damaged": damaged, "problem": null })
    }

    fn refusal(node: &str) -> Value {
        json!({ "node": node, "address": format!("{node}:1"), "state": null, "problem": "it is not heard" })
    }

    async fn run(script: Vec<Act>, wait: bool) -> (Result<Exit, Stop>, Log) {
        let (client, log) = play(script).await;
        let context = Context { client, out: Output::new(true), clock: SystemClock::shared() };
        let args = ChoreArgs { ids: vec![3], all: false, after: 0, wait };
        (volume_chore(Chore::Verify, args, context).await, log)
    }

    #[tokio::test]
    async fn it_is_followed_until_every_server_has_ended() {
        let script = vec![
            said(&json!([server("a", "waiting", 0), server("b", "waiting", 0)])),
            said(&json!([server("a", "done", 0), server("b", "running", 0)])),
            // Server `a` has started another run, which must be ignored.
            said(&json!([server("a", "running", 5), server("b", "done", 0)])),
        ];
        let (ended, log) = run(script, true).await;
        assert_eq!(ended, Ok(Exit::Ok));
        let heads: Vec<String> = log.lock().iter().map(|asked| asked.head.clone()).collect();
        assert!(heads[0].starts_with("POST /api/nfs/volumes/3/verify "), "{heads:?}");
        assert!(
            heads[1..].iter().all(|head| head.starts_with("GET /api/nfs/volumes/3/verify ")),
            "{heads:?}"
        );
        assert_eq!(heads.len(), 3);
    }

    #[tokio::test]
    async fn the_exit_code_says_whether_damage_was_found_or_somebody_could_not_do_it() {
        for (servers, exit) in [
            (json!([server("a", "done", 0)]), Exit::Ok),
            (json!([server("a", "done", 0), server("b", "done", 2)]), Exit::Failed),
            (json!([server("a", "done", 0), server("b", "failed", 0)]), Exit::Partial),
            (json!([server("a", "failed", 0)]), Exit::Failed),
            (json!([server("a", "done", 0), server("b", "unknown", 0)]), Exit::Partial),
        ] {
            let begun: Vec<Value> = servers
                .as_array()
                .unwrap()
                .iter()
                .map(|s| server(s["node"].as_str().unwrap(), "waiting", 0))
                .collect();
            let (ended, _) = run(vec![said(&json!(begun)), said(&servers)], true).await;
            assert_eq!(ended, Ok(exit), "{servers}");
        }
        let known = json!([server("a", "waiting", 3)]);
        assert_eq!(run(vec![said(&known)], false).await.0, Ok(Exit::Ok), "that is from the last time");
        let refused = json!([server("a", "waiting", 0), refusal("b")]);
        assert_eq!(run(vec![said(&refused)], false).await.0, Ok(Exit::Partial));
        assert_eq!(
            run(vec![said(&json!([refusal("b")]))], true).await.0,
            Ok(Exit::Failed),
            "nobody is waited for"
        );
    }

    #[test]
    fn what_goes_on_with_a_volume_is_shown() {
        let servers = json!([
            server("a", "running", 0),
            server("b", "unknown", 0),
            refusal("c"),
            server("d", "done", 0)
        ]);
        let lines = background_lines(Chore::Compact, &servers);
        assert_eq!(lines, ["a:1: being compacted, 4 B of 9 B", "d:1: compacted -: read"]);
    }

    #[test]
    fn only_what_there_is_something_to_do_for_is_one_of_all() {
        let volume = |state: &str, garbage: u64| json!({ "state": state, "garbage_bytes": garbage });
        assert!(
            Chore::Verify.is_for(&volume("writable", 0)) && !Chore::Verify.is_for(&volume("creating", 0))
        );
        assert!(Chore::Compact.is_for(&volume("sealed", 1)) && !Chore::Compact.is_for(&volume("sealed", 0)));
        assert!(Chore::Compact.is_for(&volume("writable", 1)));
    }
}
