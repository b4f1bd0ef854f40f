//! Test helpers that inspect and control the tiers of a server or a cluster as its administrator.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::Value;

use super::files::File;
use crate::harness::{Api, CommandOutput, Endpoint, Stopwatch, hay_with_timeout};

/// Timeout of commands and conditions. It only detects hangs.
pub const TIMEOUT: Duration = Duration::from_secs(180);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Runs commands and polls the API. Its assertion messages include the current jobs, tiers and volumes.
pub struct Admin(pub Endpoint);

impl Admin {
    pub fn api(&self) -> Api {
        self.0.api()
    }

    /// Runs `hay` against the endpoint, whatever its exit code.
    pub fn try_run(&self, timeout: Duration, args: &[&str]) -> CommandOutput {
        let url = format!("http://{}", self.0.http);
        hay_with_timeout(timeout, &[args, &["--server", &url, "--token", &self.0.token]].concat())
    }

    /// Runs a command that must succeed.
    #[track_caller]
    pub fn run(&self, args: &[&str]) -> CommandOutput {
        let result = self.try_run(TIMEOUT, args);
        assert_eq!(result.code, Some(0), "hay {args:?}: {}{}{}", result.text(), result.stderr, self.state());
        result
    }

    /// Runs a command with `--json`.
    #[track_caller]
    pub fn json(&self, args: &[&str]) -> Value {
        self.run(&[args, &["--json"]].concat()).json()
    }

    /// The jobs, tiers and volumes, for failure messages.
    pub fn state(&self) -> String {
        let commands = [&["job", "list", "--json"][..], &["tier", "status", "--json"], &["volume", "list"]];
        let output = |args: &[&str]| {
            let result = self.try_run(TIMEOUT, args);
            format!("\nhay {}: {}{}", args.join(" "), result.text(), result.stderr)
        };
        commands.map(output).concat()
    }

    /// Polls `check` until it succeeds.
    #[track_caller]
    pub fn until<T>(&self, description: &str, mut check: impl FnMut() -> Result<T, String>) -> T {
        let watch = Stopwatch::start();
        loop {
            match check() {
                Ok(found) => return found,
                Err(last) => {
                    assert!(watch.elapsed() < TIMEOUT, "waiting until {description}: {last}{}", self.state())
                }
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Fetches a route below `/api/nfs`. For polling, this is much cheaper than a command.
    pub fn get(&self, route: &str) -> Result<Value, String> {
        let response =
            self.0.raw(&format!("GET /api/nfs/{route} HTTP/1.1"), b"").map_err(|e| e.to_string())?;
        if response.status == 200 {
            Ok(response.json())
        } else {
            Err(format!("{route}: {}", response.text()))
        }
    }

    /// Starts an operation below `/api/nfs`. By the time a `hay` command exited, its first steps would be over.
    #[track_caller]
    pub fn post(&self, route: &str) {
        let response =
            self.0.raw(&format!("POST /api/nfs/{route} HTTP/1.1\r\nContent-Length: 0"), b"").unwrap();
        assert!(response.status < 300, "{route}: {}{}", response.text(), self.state());
    }

    /// Polls a route until its reply satisfies `predicate`, and returns that reply.
    #[track_caller]
    pub fn until_reply(&self, description: &str, route: &str, predicate: impl Fn(&Value) -> bool) -> Value {
        self.until(description, || {
            let reply = self.get(route)?;
            if predicate(&reply) { Ok(reply) } else { Err(reply.to_string()) }
        })
    }

    /// Waits until each of the three tiers has this many servers, and no problem is reported.
    #[track_caller]
    pub fn wait_healthy(&self, servers: u64) {
        self.until_reply("the tiers are healthy", "tiers", |status| {
            let complete = list(&status["tiers"]).iter().filter(|tier| tier["servers"] == servers).count();
            complete == 3 && list(&status["problems"]).is_empty()
        });
    }

    #[track_caller]
    pub fn wait_no_jobs(&self) {
        self.until_reply("all jobs have ended", "jobs", |jobs| list(&jobs["jobs"]).is_empty());
    }

    /// Waits until the file is in this tier, as `hay tier show` reports it.
    #[track_caller]
    pub fn wait_tier(&self, path: &str, tier: &str) {
        self.until_reply(&format!("{path} is {tier}"), &file_route(path), |file| file["tier"] == tier);
    }

    #[track_caller]
    fn placement(&self, path: &str) -> Value {
        self.until_reply("the file is located", &file_route(path), |_| true)
    }

    /// The coldest tier that a read of the file would touch.
    #[track_caller]
    pub fn tier_of(&self, path: &str) -> String {
        self.placement(path)["tier"].as_str().unwrap().to_owned()
    }

    #[track_caller]
    pub fn assert_tier(&self, files: &[File], tier: &str) {
        for file in files {
            assert_eq!(self.tier_of(&file.path), tier, "{}{}", file.path, self.state());
        }
    }

    /// The volumes that hold the files.
    pub fn volumes_of(&self, files: &[File]) -> BTreeSet<u64> {
        files.iter().flat_map(|file| numbers(&self.placement(&file.path)["volumes"])).collect()
    }

    /// The volume that holds most of these single-chunk files, and its files.
    pub fn fullest_volume(&self, files: &[File]) -> (u64, Vec<File>) {
        let in_volume = |id: u64| {
            let is_inside = |file: &&File| numbers(&self.placement(&file.path)["volumes"]) == [id];
            (id, files.iter().filter(is_inside).cloned().collect::<Vec<_>>())
        };
        self.volumes_of(files).into_iter().map(in_volume).max_by_key(|(_, files)| files.len()).unwrap()
    }

    /// The entries of `hay volume list`.
    pub fn volumes(&self) -> Vec<Value> {
        list(&self.until_reply("the volumes are listed", "volumes", |_| true)["volumes"]).to_vec()
    }

    pub fn volume(&self, id: u64) -> Value {
        let found = self.volumes().into_iter().find(|volume| volume["id"] == id);
        found.unwrap_or_else(|| panic!("volume {id} is not listed{}", self.state()))
    }

    /// Starts a move and returns the job's id.
    #[track_caller]
    pub fn start_move(&self, volume: u64, tier: &str) -> u64 {
        let job = self.json(&["volume", "move", &volume.to_string(), "--to", tier]);
        job["id"].as_u64().unwrap_or_else(|| panic!("the job has no id: {job}"))
    }

    /// Moves the volumes concurrently with `hay volume move --wait`. Skips those that are already there.
    pub fn move_volumes(&self, volumes: impl IntoIterator<Item = u64>, tier: &str) {
        std::thread::scope(|threads| {
            for id in volumes.into_iter().filter(|id| location(&self.volume(*id)) != tier) {
                threads.spawn(move || self.run(&["volume", "move", &id.to_string(), "--to", tier, "--wait"]));
            }
        });
        self.wait_no_jobs();
    }

    /// Moves the files' volumes, and checks that the files are then in that tier.
    #[track_caller]
    pub fn move_files(&self, files: &[File], tier: &str) {
        self.move_volumes(self.volumes_of(files), tier);
        self.assert_tier(files, tier);
    }

    /// Compares the bytes in the bucket with the live bytes of the cold volumes, whose needles must all have
    /// `needle_bytes`. It counts needles instead of files, because a gateway that repeats a slow append on
    /// another volume stores the file twice.
    pub fn compare_bucket(&self, bucket_bytes: u64, needle_bytes: u64) -> Result<(), String> {
        let cold = self.volumes().into_iter().filter(|volume| volume["tier"] == "cold");
        let live = cold.map(|volume| volume["needles"].as_u64().unwrap() * needle_bytes).sum::<u64>();
        if bucket_bytes == live {
            Ok(())
        } else {
            Err(format!("the bucket has {bucket_bytes} bytes, but {live} are live"))
        }
    }

    /// Creates a tenant that may read `directory` of the default tenant, and returns its client.
    pub fn reader(&self, tenant: &str, directory: &str) -> Api {
        self.run(&["tenant", "create", tenant]);
        self.run(&["permission", "grant", directory, "--to", &format!("tenant:{tenant}")]);
        self.api().with_token(Some(self.run(&["key", "create", tenant, "first"]).text().trim()))
    }
}

/// A listed volume's tier, or `coded`.
pub fn location(volume: &Value) -> &str {
    if volume["coding"].is_null() { volume["tier"].as_str().unwrap() } else { "coded" }
}

fn file_route(path: &str) -> String {
    format!("tiers/file?path=/{path}")
}

#[track_caller]
pub fn list(value: &Value) -> &[Value] {
    value.as_array().unwrap_or_else(|| panic!("{value} is not a list"))
}

#[track_caller]
pub fn numbers(value: &Value) -> Vec<u64> {
    list(value).iter().map(|number| number.as_u64().unwrap()).collect()
}
