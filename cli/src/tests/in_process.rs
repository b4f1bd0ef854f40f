//! Runs the equivalent of `hay server` inside the test process, with an injectable clock.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use hay_command::{Context, Output};
use hay_common::clock::SharedClock;
use hay_common::disk::RealDisk;
use hay_common::random::SystemRandom;
use hay_http_client::Client;
use hay_http_client::config::{Sources, Token, resolve};
use hay_rpc::credential::ClusterKey;
use hay_server::directory::{Credentials, DataDirectory, GatewayAddress};
use hay_server::standalone::{Args, Environment, Roles};
use tokio::net::TcpListener;

/// Parses a command's flags from words.
pub fn parse_flags<T: clap::Args>(words: &[&str]) -> T {
    let command = T::augment_args(clap::Command::new("hay").no_binary_name(true));
    T::from_arg_matches(&command.try_get_matches_from(words).unwrap()).unwrap()
}

/// A ready server that holds the lock on its directory.
pub struct InProcess {
    pub roles: Roles,
    pub client: Client,
    pub s3_address: SocketAddr,
    clock: SharedClock,
    _directory: DataDirectory,
}

impl InProcess {
    /// Starts a server on `dir` with additional `hay server` flags.
    pub async fn start(dir: &Path, flags: &[&str], clock: SharedClock) -> Self {
        let (disk, random) = (RealDisk::shared(), SystemRandom::shared().unwrap());
        let directory = DataDirectory::open(disk.as_ref(), dir).unwrap();
        let key = directory.join("cluster.key");
        let key = Arc::new(ClusterKey::load_or_create(disk.as_ref(), &key, random.as_ref()).unwrap());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = format!("http://{}", listener.local_addr().unwrap());
        let address = GatewayAddress::new(&server);
        let credentials =
            Credentials::for_directory(disk.as_ref(), &directory, address, false, random.as_ref());
        let (credentials, is_new) = credentials.unwrap();
        let metrics = Arc::new(String::new);
        let env =
            Environment { disk: disk.clone(), clock: clock.clone(), random: random.clone(), key, metrics };
        let token = hay_filer::TokenHash(credentials.token_hash());
        // Disable scrubbing and the free-space reserve.
        let args: Args = parse_flags(&[&["--scrub-every", "0", "--free-space-reserve", "0"], flags].concat());
        let s3 = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let s3_address = s3.local_addr().unwrap();
        let listeners = hay_gateway::Listeners { http: listener, https: None, s3: Some(s3) };
        let roles = Box::pin(Roles::start(&args, &directory, env, listeners, token, is_new)).await.unwrap();
        directory.mark_started(disk.as_ref()).unwrap();
        let token = Some(Token::new(&credentials.token));
        let target = resolve(&Sources { server: Some(server), token, ..Sources::default() }, dir).unwrap();
        let client = Client::new(target, random).unwrap();
        while client.ready().await.is_err() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        Self { roles, client, s3_address, clock, _directory: directory }
    }

    /// A context for running commands as the administrator.
    pub fn context(&self) -> Context {
        Context { client: self.client.clone(), out: Output::new(true), clock: self.clock.clone() }
    }

    /// Shuts the server down cleanly.
    pub async fn stop(self) {
        self.roles.shutdown().await;
    }
}
