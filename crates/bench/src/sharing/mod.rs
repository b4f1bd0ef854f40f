//! `hay bench sharing`: measures the overhead of permissions and auditing on reads, and the duration of an
//! import, against a running server.

mod report;

use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use hay_command::{Context, Exit, Stop};
use hay_common::error::ErrorCode;
use hay_http_client::config::{Target, Token};
use hay_http_client::remote::RemotePath;
use hay_http_client::{Client, NewKey, Whom};
use http::HeaderValue;
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use super::alternate::{Alternation, ops};
use super::content::Contents;
use super::http::{Ask, HttpLoad, Reads};
use super::interrupt::Interrupt;
use super::load::{self, Extent, Slice};
use super::pairs::Course;
use super::run::address_of;
use crate::flags::SharingBenchArgs;
use report::{Compared, Imported, SharingReport};

/// Sizes of the files that are read and of those that are imported.
const READ_BYTES: u64 = 4 << 10;
const IMPORTED_BYTES: u64 = 16;
/// Directories of these files in the owner's tree.
const READ: &str = "objects";
const SHARED: &str = "shared";
/// Name of the owning tenant's only user.
const READER: &str = "reader";

/// Runs the benchmark and prints the report.
pub fn run(args: &SharingBenchArgs, context: &Context) -> Result<Exit, Stop> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
    let runtime = runtime.map_err(|error| Stop::local(format!("threads can't be started: {error}")))?;
    let name = format!("hay-bench-{:08x}", context.client.random().u32());
    let threads = std::thread::available_parallelism().map_or(1, NonZeroUsize::get) / 2;
    let bench = Sharing {
        args,
        context,
        interrupt: Interrupt::listen(&runtime),
        address: address_of(context.client.target())?,
        guest: format!("{name}-guest"),
        owner: name,
        seed: context.client.random().u64(),
        threads: args.client_threads.map_or(threads.max(1), NonZeroUsize::get),
        keys: AtomicU64::new(0),
        runtime,
    };
    let outcome = bench.measure();
    bench.clean_up();
    let report = outcome?;
    if context.out.json() {
        context.out.value(&report)?;
    } else {
        report.print(context.out)?;
    }
    Ok(Exit::Ok)
}

struct Sharing<'a> {
    args: &'a SharingBenchArgs,
    context: &'a Context,
    runtime: Runtime,
    interrupt: Interrupt,
    address: SocketAddr,
    /// Names of the owning tenant and the other tenant.
    owner: String,
    guest: String,
    seed: u64,
    threads: usize,
    /// Number of keys created so far, used for unique names.
    keys: AtomicU64,
}

/// The caller whose reads are measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reader {
    /// A user of the owning tenant.
    Granted,
    /// The other tenant, whose reads were already audited.
    Guest,
    /// The other tenant with a new key, so that every read writes an audit record.
    Told,
}

impl Sharing<'_> {
    fn measure(&self) -> Result<SharingReport, Stop> {
        let client = &self.context.client;
        let own = self.runtime.block_on(async {
            client.create_tenant(&self.owner).await?;
            client.create_tenant(&self.guest).await?;
            client.create_user(&self.owner, READER, "member").await?;
            self.new_key(&self.owner, None).await
        })?;
        self.store(&own, READ, (self.args.count.get(), READ_BYTES))?;
        let path = RemotePath::parse(&format!("/tenant:{}/{READ}", self.owner))?;
        self.runtime.block_on(async {
            for to in [format!("user:{READER}"), format!("tenant:{}", self.guest)] {
                client.grant(&path, Whom { to: &to, key: None }, "viewer", None).await?;
            }
            Ok::<_, Stop>(())
        })?;
        Ok(SharingReport {
            concurrency: self.args.concurrency.get(),
            granted: self.compare("granted", Reader::Granted, &own)?,
            guest: self.compare("guest", Reader::Guest, &own)?,
            told: self.compare("told", Reader::Told, &own)?,
            import: self.import(&own)?,
        })
    }

    /// Creates a writable key for a user, or for the tenant itself.
    async fn new_key(&self, tenant: &str, user: Option<&str>) -> Result<Token, Stop> {
        let name = format!("bench-{}", self.keys.fetch_add(1, Relaxed));
        let key = NewKey { tenant, name: &name, user, read_only: false, expires: None };
        let made = self.context.client.create_key(key).await?;
        match made.get("token").and_then(Value::as_str) {
            Some(token) => Ok(Token::new(token)),
            None => Err(Stop::local("the server made a key and did not show it")),
        }
    }

    fn load(&self, token: &Token, path: &str, (size, ask): (u64, Ask)) -> Result<HttpLoad, Stop> {
        let prefix = RemotePath::parse(path)?.as_directory().encoded();
        let header = HeaderValue::try_from(format!("Bearer {}", token.reveal()));
        let header = header.map_err(|_| Stop::local("the server gave a token that no header takes"))?;
        Ok(HttpLoad::new(self.address, Some(header), &prefix, Contents::new(self.seed, size), ask))
    }

    fn slice(&self, load: &HttpLoad, count_max: u64, time_max: Duration) -> Result<Slice, Stop> {
        let concurrency = self.args.concurrency.get();
        let extent = Extent { from: 0, count_max, time_max, concurrency, threads: self.threads };
        let slice = load::run(load, extent, self.context.clock.as_ref(), self.interrupt.flag())?;
        self.interrupt.check()?;
        Ok(slice)
    }

    fn store(&self, own: &Token, directory: &str, (count, size): (u64, u64)) -> Result<(), Stop> {
        self.context.out.note(format_args!("storing {count} files of {size} bytes"));
        let load = self.load(own, directory, (size, Ask::Write))?;
        self.slice(&load, count, Duration::MAX).map(drop)
    }

    /// Measures the reads of `reader`, alternating with the owner's.
    fn compare(&self, what: &str, reader: Reader, own: &Token) -> Result<Compared, Stop> {
        let count = self.args.count.get();
        // Only a key's first read of a file is audited, so read each file once.
        let (reads, most) = match reader {
            Reader::Told => (Reads::InTurn, count),
            Reader::Granted | Reader::Guest => (Reads::Stored { stored: count, seed: self.seed }, u64::MAX),
        };
        let theirs = format!("tenant:{}/{READ}", self.owner);
        let (tenant, user, path) = match reader {
            Reader::Granted => (&self.owner, Some(READER), READ),
            Reader::Guest | Reader::Told => (&self.guest, None, theirs.as_str()),
        };
        let new_token = || self.runtime.block_on(self.new_key(tenant, user));
        let by = |token: &Token, reads| self.load(token, path, (READ_BYTES, Ask::Read(reads)));
        let token = new_token()?;
        if reader == Reader::Guest {
            // Read every file once now, so that none is audited again for an hour.
            self.slice(&by(&token, Reads::InTurn)?, count, Duration::MAX)?;
        }
        let floor = self.load(own, READ, (READ_BYTES, Ask::Read(reads)))?;
        let slice = self.args.pairing.slice;
        let alternation = Alternation { what, floors: &["own"], slice, shown: ops, out: self.context.out };
        let kept = alternation.run(
            Course::new(self.args.pairing.pairs, 0),
            |_, time| {
                let load = match reader {
                    Reader::Told => by(&new_token()?, reads)?,
                    Reader::Granted | Reader::Guest => by(&token, reads)?,
                };
                Ok((self.slice(&load, most, time)?, ()))
            },
            |time| Ok(vec![self.slice(&floor, most, time)?.rate()]),
        )?;
        Ok(Compared::of(&kept))
    }

    /// Measures the other tenant's import of a directory.
    fn import(&self, own: &Token) -> Result<Imported, Stop> {
        self.store(own, SHARED, (self.args.entries.get(), IMPORTED_BYTES))?;
        let guest = self.runtime.block_on(self.new_key(&self.guest, None))?;
        let [own, guest] = [own, &guest].map(|token| {
            let servers = self.context.client.target().servers.clone();
            let target = Target { servers, token: token.clone(), credentials: None };
            Client::new(target, self.context.client.random().clone())
        });
        let (own, guest) = (own?, guest?);
        self.runtime.block_on(async {
            let share = own.create_share(&json!({ "path": format!("/{SHARED}/") })).await?;
            let reference = share.get("share_ref").and_then(Value::as_str).unwrap_or_default();
            let wanted = json!({ "share_ref": reference, "target_path": "/imported" });
            let started = self.context.clock.monotonic();
            let came = guest.import(&wanted).await?;
            let seconds = (self.context.clock.monotonic() - started).as_secs_f64();
            let files = came.get("files").and_then(Value::as_u64).unwrap_or_default();
            Ok(Imported { files, seconds })
        })
    }

    /// Deletes both tenants and their data.
    fn clean_up(&self) {
        for name in [&self.owner, &self.guest] {
            let gone = self.runtime.block_on(async {
                let tenant = self.context.client.tenant(name).await?;
                let id = tenant.get("tenant").and_then(Value::as_str).unwrap_or(name);
                self.context.client.delete_tenant(id).await
            });
            match gone {
                Ok(()) => {}
                // The tenant was never created.
                Err(error) if error.code() == Some(ErrorCode::NotFound) => {}
                Err(error) => self.context.out.note(format_args!(
                    "hay: tenant {name} could not be removed: {error}; run `hay tenant delete {name}`"
                )),
            }
        }
    }
}
