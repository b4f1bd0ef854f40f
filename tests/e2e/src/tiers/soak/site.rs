//! A cluster of four volume servers with three tiers and two replicas, and the events that it must survive.

use std::net::SocketAddr;

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use serde_json::Value;

use crate::harness::{Cluster, Topology, free_address};
use crate::tiers::admin::{Admin, list};
use crate::tiers::store::TierDirs;

pub const SERVERS: [&str; 4] = ["volume-server-1", "volume-server-2", "volume-server-3", "volume-server-4"];
const TIERS: [&str; 3] = ["hot", "warm", "cold"];

#[derive(Debug, Clone, Copy)]
pub enum Event {
    /// Kills a volume server and restarts it at once.
    KillVolumeServer,
    /// The same for the masters' leader, the filer or the gateway.
    KillOther,
    /// Kills a volume server, and restarts it once it has been replaced.
    Outage,
    /// Cancels the running drain, and starts that of any server.
    Drain,
    Balance,
    /// Moves a few volumes to other tiers.
    Move,
    /// Restarts a volume server with all its directories empty, while volumes are moving.
    Wipe,
}

pub struct Site {
    // Declared first, so that the servers end before their directories are removed.
    pub cluster: Cluster,
    pub admin: Admin,
    pub s3: SocketAddr,
    /// The hot and warm directories of each volume server.
    pub server_dirs: [TierDirs; 4],
    pub bucket: TierDirs,
    drained: Option<usize>,
    random: StdRng,
}

impl Site {
    pub async fn start(seed: u64) -> Self {
        let (server_dirs, bucket, s3) = (SERVERS.map(|_| TierDirs::new()), TierDirs::new(), free_address());
        let cold = format!("{}, shared: true", bucket.archive());
        let topology = Topology { volume_servers: SERVERS.len(), gateways: 1, ..Topology::DEFAULT };
        let mut cluster = Cluster::start_with(topology, |process| match process.name.as_str() {
            "filer-1" => process.add_args(&["--gc-grace=0s"]),
            "gateway-1" => process.add_args(&["--s3", &s3.to_string()]),
            name => match SERVERS.iter().position(|server| *server == name) {
                Some(n) => process.add_args(&[&server_dirs[n].configure(&cold, None)]),
                None => {
                    process.add_args(&["--heal-after=1s", "--check-every=1s", "--promote-above=1000000000"])
                }
            },
        })
        .await;
        let admin = Admin(cluster.endpoint(0));
        admin.wait_healthy(SERVERS.len() as u64);
        Self { cluster, admin, s3, server_dirs, bucket, drained: None, random: StdRng::seed_from_u64(seed) }
    }

    pub fn choose<T: Copy>(&mut self, options: &[T]) -> T {
        *options.choose(&mut self.random).unwrap()
    }

    pub fn run(&mut self, event: Event) {
        let mut n = self.random.random_range(0..SERVERS.len());
        // A drained server has nothing to lose.
        if matches!(event, Event::Wipe) && self.drained == Some(n) {
            n = (n + 1) % SERVERS.len();
        }
        let server = SERVERS[n];
        println!("{event:?}, {server}");
        match event {
            Event::KillVolumeServer => self.restart(server),
            Event::KillOther => {
                let leader = self.leader();
                let name = self.choose(&[&leader, &leader, "filer-1", "gateway-1"]);
                self.restart(name);
            }
            Event::Outage => {
                self.wait_for_repairs();
                self.move_volumes();
                self.cluster.process(server).kill();
                self.wait_redundant(TIERS.len());
                if self.random.random() {
                    self.restart(&self.leader());
                }
                self.move_volumes();
                self.cluster.start_one(server);
            }
            Event::Drain => {
                let status = self.status();
                for drain in status["maintenance"]["drains"].as_array().into_iter().flatten() {
                    // A warm or cold directory gets a new address when its process restarts.
                    let route = format!("servers/drain?cancel=true&server={}", text(&drain["node"]));
                    self.admin.until("the drain is cancelled", || self.post(&route));
                }
                let is_first = |node: &&Value| node["rack"] == server && node["tier"] == "hot";
                let address = text(&list(&status["nodes"]).iter().find(is_first).unwrap()["address"]);
                self.admin
                    .until("the drain starts", || self.post(&format!("servers/drain?server={address}")));
                self.drained = Some(n);
            }
            Event::Balance => self.admin.until("balancing starts", || self.post("volumes/balance")),
            Event::Move => self.move_volumes(),
            Event::Wipe => self.wipe(n),
        }
    }

    /// Two replicas survive the loss of a disk only if nothing else happens to them, so this waits for all repairs
    /// before and after.
    fn wipe(&mut self, n: usize) {
        self.wait_for_repairs();
        self.move_volumes();
        let nodes = self.status()["nodes"].clone();
        let lost: Vec<&Value> = list(&nodes).iter().filter(|node| node["rack"] == SERVERS[n]).collect();
        self.cluster.process(SERVERS[n]).kill();
        self.cluster.wipe(SERVERS[n]);
        for directory in ["ssd", "hdd"] {
            std::fs::remove_dir_all(self.server_dirs[n].path(directory)).unwrap();
        }
        self.cluster.start_one(SERVERS[n]);
        self.admin.until_reply("the wiped server's old entries are gone", "cluster/status", |status| {
            let is_lost = |node: &Value| lost.iter().any(|lost| lost["node"] == node["node"]);
            status["nodes"].as_array().is_some_and(|nodes| !nodes.iter().any(is_lost))
        });
    }

    /// Asks for one move to each tier. The masters refuse those of volumes that are busy.
    fn move_volumes(&mut self) {
        let mut volumes = self.admin.volumes();
        volumes.retain(|volume| volume["needles"].as_u64() > Some(0));
        volumes.shuffle(&mut self.random);
        for tier in TIERS {
            let is_accepted = |volume: &Value| {
                volume["tier"] != tier
                    && self.post(&format!("volumes/{}/move?to={tier}", volume["id"])).is_ok()
            };
            if let Some(at) = volumes.iter().position(is_accepted) {
                volumes.remove(at);
            }
        }
    }

    fn restart(&mut self, name: &str) {
        self.cluster.process(name).kill();
        self.cluster.start_one(name);
    }

    fn post(&self, route: &str) -> Result<(), String> {
        let head = format!("POST /api/nfs/{route} HTTP/1.1\r\nContent-Length: 0");
        let response = self.admin.0.raw(&head, b"").map_err(|error| error.to_string())?;
        if response.status < 300 { Ok(()) } else { Err(response.text()) }
    }

    /// The status, as soon as the masters have a leader.
    fn status(&self) -> Value {
        self.admin.until_reply("the masters answer", "cluster/status", |status| leader(status).is_some())
    }

    fn leader(&self) -> String {
        self.cluster.master_at(leader(&self.status()).unwrap())
    }

    /// This includes salvages. One that returns a dropped volume to the map gives it a single member at first.
    fn wait_for_repairs(&self) {
        self.admin.until_reply("no stale replica file is left", "cluster/status", |status| {
            let is_stale_file = |warning: &Value| text(warning).contains("holds stale replica files");
            status["health"] == "healthy" && !list(&status["warnings"]).iter().any(is_stale_file)
        });
        self.wait_redundant(0);
    }

    /// Waits until this many tier directories are declared dead, and all volumes have two replicas on the others.
    fn wait_redundant(&self, dead: usize) {
        self.admin.until_reply("all volumes have two replicas", "cluster/status", |status| {
            let down = status["nodes"].as_array().into_iter().flatten().filter(|node| node["alive"] == false);
            down.count() == dead && status["health"] == "healthy"
        });
    }
}

fn leader(status: &Value) -> Option<&str> {
    status["masters"].as_array()?.iter().find(|master| master["leader"] == true)?["address"].as_str()
}

#[track_caller]
pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| panic!("{value} is not a string"))
}
