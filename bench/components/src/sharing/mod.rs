//! `hay-component-bench sharing`: measures the overhead of permissions and auditing on reads, and the duration of an
//! import, against a running server.
//!
//! The *owner* tenant holds the files. The *foreign* tenant reads them through a grant, and imports a shared
//! directory.

mod report;

use std::num::NonZeroUsize;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use hay_api as api;
use hay_bench::alternate::{Alternation, format_ops_rate};
use hay_bench::connection::Address;
use hay_bench::content::Contents;
use hay_bench::http::{HttpLoad, Operation, Reads};
use hay_bench::interrupt::Interrupt;
use hay_bench::load::{self, LoadLimits, Measurement};
use hay_bench::render;
use hay_bench::schedule::Schedule;
use hay_bench::target::server_address;
use hay_command::{CommandError, Context, Exit};
use hay_common::error::ErrorCode;
use hay_http_client::config::{Target, Token};
use hay_http_client::remote::RemotePath;
use hay_http_client::{Client, Grantee};
use http::HeaderValue;
use tokio::runtime::Runtime;

use crate::flags::SharingBenchArgs;
use report::{Comparison, ImportReport, SharingReport};

/// Sizes of the files that are read and of those that are imported.
const READ_BYTES: u64 = 4 << 10;
const IMPORTED_BYTES: u64 = 16;
/// Directories of these files in the owner's tree.
const READ_DIRECTORY: &str = "objects";
const SHARED_DIRECTORY: &str = "shared";
/// Name of the owning tenant's only user.
const READER_NAME: &str = "reader";

/// Runs the benchmark and prints the report.
pub fn run(args: &SharingBenchArgs, context: &Context) -> Result<Exit, CommandError> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
    let runtime =
        runtime.map_err(|error| CommandError::local(format!("cannot start the async runtime: {error}")))?;
    let name = format!("hay-bench-{:08x}", context.client.random().u32());
    let threads = std::thread::available_parallelism().map_or(1, NonZeroUsize::get) / 2;
    let bench = SharingBench {
        args,
        context,
        interrupt: Interrupt::listen(&runtime),
        address: server_address(context.client.target())?,
        foreign: format!("{name}-foreign"),
        owner: name,
        seed: context.client.random().u64(),
        threads: args.client_threads.map_or(threads.max(1), NonZeroUsize::get),
        keys: AtomicU64::new(0),
        runtime,
    };
    let outcome = bench.measure();
    bench.clean_up();
    render::print(context.out, &outcome?)
}

struct SharingBench<'a> {
    args: &'a SharingBenchArgs,
    context: &'a Context,
    runtime: Runtime,
    interrupt: Interrupt,
    address: Address,
    /// Names of the owning tenant and the other tenant.
    owner: String,
    foreign: String,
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
    Foreign,
    /// The other tenant with a new key, so that every read writes an audit record.
    Audited,
}

impl SharingBench<'_> {
    fn measure(&self) -> Result<SharingReport, CommandError> {
        let client = &self.context.client;
        let owner_token = self.runtime.block_on(async {
            client.create_tenant(&self.owner).await?;
            client.create_tenant(&self.foreign).await?;
            client.create_user(&self.owner, READER_NAME, api::Role::Member).await?;
            self.new_key(&self.owner, None).await
        })?;
        self.store(&owner_token, READ_DIRECTORY, self.args.count.get(), READ_BYTES)?;
        let path = RemotePath::parse(&format!("/tenant:{}/{READ_DIRECTORY}", self.owner))?;
        self.runtime.block_on(async {
            for to in [format!("user:{READER_NAME}"), format!("tenant:{}", self.foreign)] {
                client.grant(&path, Grantee { to: &to, principal: None }, "viewer", None).await?;
            }
            Ok::<_, CommandError>(())
        })?;
        Ok(SharingReport {
            concurrency: self.args.concurrency.get(),
            granted: self.compare("granted", Reader::Granted, &owner_token)?,
            foreign: self.compare("foreign", Reader::Foreign, &owner_token)?,
            audited: self.compare("audited", Reader::Audited, &owner_token)?,
            import: self.import(&owner_token)?,
        })
    }

    /// Creates a writable key for a user, or for the tenant itself.
    async fn new_key(&self, tenant: &str, user: Option<&str>) -> Result<Token, CommandError> {
        let name = format!("bench-{}", self.keys.fetch_add(1, Relaxed));
        let request = api::CreateKeyRequest {
            tenant: Some(tenant.to_owned()),
            name,
            access: api::Access::Write,
            user: user.map(str::to_owned),
            expires_at: None,
            create_user: false,
        };
        Ok(Token::new(&self.context.client.create_key(&request).await?.token))
    }

    fn load(
        &self,
        token: &Token,
        path: &str,
        size: u64,
        operation: Operation,
    ) -> Result<HttpLoad, CommandError> {
        let prefix = RemotePath::parse(path)?.as_directory().encoded();
        let header = HeaderValue::try_from(format!("Bearer {}", token.reveal()));
        let header =
            header.map_err(|_| CommandError::local("the server returned a token with invalid characters"))?;
        Ok(HttpLoad::new(
            self.address.clone(),
            Some(header),
            &prefix,
            Contents::new(self.seed, size),
            operation,
        ))
    }

    fn run_load(
        &self,
        load: &HttpLoad,
        count_max: u64,
        time_max: Duration,
    ) -> Result<Measurement, CommandError> {
        let concurrency = self.args.concurrency.get();
        let limits = LoadLimits { from: 0, count_max, time_max, concurrency, threads: self.threads };
        let measurement = load::run(load, limits, self.context.clock.as_ref(), self.interrupt.flag())?;
        self.interrupt.check()?;
        Ok(measurement)
    }

    fn store(&self, owner_token: &Token, directory: &str, count: u64, size: u64) -> Result<(), CommandError> {
        self.context.out.note(format_args!("storing {count} files of {size} bytes"));
        let load = self.load(owner_token, directory, size, Operation::Write)?;
        self.run_load(&load, count, Duration::MAX).map(drop)
    }

    /// Measures the reads of `reader`, alternating with the owner's.
    fn compare(&self, label: &str, reader: Reader, owner_token: &Token) -> Result<Comparison, CommandError> {
        let count = self.args.count.get();
        // Only a key's first read of a file is audited, so read each file once.
        let (reads, count_max) = match reader {
            Reader::Audited => (Reads::Sequential, count),
            Reader::Granted | Reader::Foreign => {
                (Reads::Random { object_count: count, seed: self.seed }, u64::MAX)
            }
        };
        let foreign_path = format!("tenant:{}/{READ_DIRECTORY}", self.owner);
        let (tenant, user, path) = match reader {
            Reader::Granted => (&self.owner, Some(READER_NAME), READ_DIRECTORY),
            Reader::Foreign | Reader::Audited => (&self.foreign, None, foreign_path.as_str()),
        };
        let new_token = || self.runtime.block_on(self.new_key(tenant, user));
        let reads_as = |token: &Token, reads| self.load(token, path, READ_BYTES, Operation::Read(reads));
        let token = new_token()?;
        if reader == Reader::Foreign {
            // Read every file once now, so that none is audited again for an hour.
            self.run_load(&reads_as(&token, Reads::Sequential)?, count, Duration::MAX)?;
        }
        let baseline = self.load(owner_token, READ_DIRECTORY, READ_BYTES, Operation::Read(reads))?;
        let time_slice = self.args.schedule_args.time_slice;
        let alternation = Alternation {
            label,
            baselines: &["owner"],
            time_slice,
            format_rate: format_ops_rate,
            out: self.context.out,
        };
        let round_results = alternation.run(
            Schedule::new(self.args.schedule_args.rounds, 0),
            |_, time| {
                let load = match reader {
                    Reader::Audited => reads_as(&new_token()?, reads)?,
                    Reader::Granted | Reader::Foreign => reads_as(&token, reads)?,
                };
                Ok((self.run_load(&load, count_max, time)?, ()))
            },
            |time| Ok(vec![self.run_load(&baseline, count_max, time)?.rate()]),
        )?;
        Ok(Comparison::new(&round_results))
    }

    /// Measures the other tenant's import of a directory.
    fn import(&self, owner_token: &Token) -> Result<ImportReport, CommandError> {
        self.store(owner_token, SHARED_DIRECTORY, self.args.entries.get(), IMPORTED_BYTES)?;
        let foreign_token = self.runtime.block_on(self.new_key(&self.foreign, None))?;
        let [owner_client, foreign_client] = [owner_token, &foreign_token].map(|token| {
            let target =
                Target { token: token.clone(), credentials: None, ..self.context.client.target().clone() };
            Client::new(target, self.context.client.random().clone())
        });
        let (owner_client, foreign_client) = (owner_client?, foreign_client?);
        self.runtime.block_on(async {
            let share =
                api::CreateShareRequest { path: format!("/{SHARED_DIRECTORY}/"), ..Default::default() };
            let share_ref = owner_client.create_share(&share).await?.share_ref;
            let request =
                api::ImportRequest { share_ref, target_path: "/imported".to_owned(), password: None };
            let started = self.context.clock.monotonic();
            let imported = foreign_client.import(&request).await?;
            let seconds = (self.context.clock.monotonic() - started).as_secs_f64();
            let files = imported.files;
            Ok(ImportReport { files, seconds })
        })
    }

    /// Deletes both tenants and their data.
    fn clean_up(&self) {
        for name in [&self.owner, &self.foreign] {
            let deleted = self.runtime.block_on(async {
                let tenant = self.context.client.tenant(name).await?;
                self.context.client.delete_tenant(tenant.id).await
            });
            match deleted {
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
