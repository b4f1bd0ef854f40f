//! The stages of a run: loading, the phases of the trace, and the migration.
//!
//! The *migration* stage measures reads while volumes move to a slower tier.

use hay_bench::stats::{Tail, divide};
use hay_command::CommandError;
use hay_common::tiers::{Tier, TierStatus};
use hay_common::units::format_bytes;

use super::baselines::{Lru, fixed_hits, hindsight_hits};
use super::cost::{self, Layout, Measured, Prices};
use super::driver::{Driver, reads_between};
use super::report::{Loading, Phase, TiersReport, p99_us};
use super::trace::Popularity;
use super::{HOT_PERCENT, TiersArgs, coding, migration};

/// The migration benchmark reads the most popular 1/n of the files, which are certain to be in the hot tier.
const FILES_PER_HOT_FILE: u32 = 200;

/// Runs the benchmark against an empty server whose hot tier holds `hot_max_bytes`.
pub fn measure(
    driver: &Driver<'_>,
    hot_max_bytes: u64,
    recorded: Option<&[u32]>,
) -> Result<TiersReport, CommandError> {
    let args = driver.args;
    let (loading, status) = load(driver)?;
    let capacity = args.files as usize * HOT_PERCENT as usize / 100;
    let mut popularity = Popularity::new(args.files, args.zipf, args.seed);
    let mut run = Run { driver, capacity, lru: Lru::new(capacity), status };
    let phases = match recorded {
        Some(trace) => vec![run.replay("trace".to_owned(), trace, None)?],
        None => run.zipf_phases(&mut popularity)?,
    };
    let status = run.status;

    let comparable = hot_max_bytes <= args.data_bytes() * u64::from(HOT_PERCENT) / 100;
    let mut notes = Vec::new();
    if !comparable {
        notes.push(format!(
            "the hot tier has its minimum size of {}, which is more than {HOT_PERCENT}% of the data, so \
             its share of reads and its cost are not representative; raise --files or --size",
            format_bytes(hot_max_bytes)
        ));
    }
    for phase in phases.iter().filter(|phase| phase.served.total() != phase.reads) {
        let (name, counted, sent) = (&phase.name, phase.served.total(), phase.reads);
        notes.push(format!("{name}: the server counted {counted} reads, but {sent} were sent"));
    }
    notes.extend(status.problems.iter().map(|problem| format!("the server reports: {problem}")));

    let hot_files = popularity.top(args.files.div_ceil(FILES_PER_HOT_FILE) as usize);
    let migration = (!args.migration_time.is_zero() && args.erasure.is_none() && recorded.is_none())
        .then(|| migration::measure(driver, hot_files))
        .transpose()?;
    let prices = Prices {
        ssd_per_gb_month: args.ssd_price,
        hdd_per_gb_month: args.hdd_price,
        bucket_per_gb_month: args.bucket_price,
        per_1000_gets: args.get_price,
    };
    let mut measured = measured(args, &phases, &status);
    if let Some(scheme) = args.erasure {
        measured.layout =
            coding::divide_warm(measured.layout, &driver.admin.volumes()?, scheme, args.data_bytes());
        notes.push(cost::verdict_without_bucket(prices, &measured));
    }
    Ok(TiersReport {
        files: args.files,
        file_bytes: args.size,
        data_bytes: args.data_bytes(),
        hot_max_bytes,
        comparable,
        erasure: args.erasure.map(|scheme| scheme.to_string()),
        promoted_percent: args.promoted_percent,
        promote_window_s: args.promote_window.as_secs_f64(),
        server_flags: args.server_flags.clone(),
        trace: args.trace.as_ref().map(|path| path.display().to_string()),
        zipf: args.zipf,
        change_percent: args.change_percent,
        clients: args.clients.get(),
        seed: args.seed,
        loading,
        costs: cost::compare(prices, &measured),
        prices,
        phases,
        tiers: status.tiers,
        migration,
        notes,
    })
}

/// Stores the files and waits for demotion.
fn load(driver: &Driver<'_>) -> Result<(Loading, TierStatus), CommandError> {
    let started = driver.clock.monotonic();
    driver.store()?;
    let written = driver.clock.monotonic();
    let mut status = driver.wait_for_moves()?;
    if driver.args.erasure.is_some() {
        status = coding::code_warm_volumes(driver)?;
    }
    let loading = Loading {
        write_seconds: (written - started).as_secs_f64(),
        settle_seconds: (driver.clock.monotonic() - written).as_secs_f64(),
        moved_bytes: status.moved_bytes,
        bucket_requests: status.bucket_requests,
    };
    Ok((loading, status))
}

/// The state that one phase passes to the next.
struct Run<'a> {
    driver: &'a Driver<'a>,
    /// Number of files in the simulated caches.
    capacity: usize,
    lru: Lru,
    /// The status that includes all reads so far.
    status: TierStatus,
}

impl Run<'_> {
    fn zipf_phases(&mut self, popularity: &mut Popularity) -> Result<Vec<Phase>, CommandError> {
        let args = self.driver.args;
        let mut phases = vec![
            self.phase("warm-up".to_owned(), popularity, args.warm_up_reads)?,
            self.phase("static".to_owned(), popularity, args.static_reads)?,
        ];
        for number in 1..=args.phases {
            popularity.change(args.change_percent);
            phases.push(self.phase(format!("change {number}"), popularity, args.phase_reads)?);
        }
        Ok(phases)
    }

    fn phase(
        &mut self,
        name: String,
        popularity: &mut Popularity,
        reads: u32,
    ) -> Result<Phase, CommandError> {
        let trace = popularity.draw(reads);
        self.replay(name, &trace, Some(popularity.top(self.capacity)))
    }

    /// Without the `likeliest` files, the optimum is the files that the trace reads most.
    fn replay(
        &mut self,
        name: String,
        trace: &[u32],
        likeliest: Option<&[u32]>,
    ) -> Result<Phase, CommandError> {
        let driver = self.driver;
        let share = |hits: usize| hits as f64 / trace.len() as f64;
        let lru_share = share(self.lru.hits(trace));
        let hindsight_share = share(hindsight_hits(self.capacity, trace));
        let optimum_share = likeliest.map_or(hindsight_share, |files| share(fixed_hits(files, trace)));

        let promotions = driver.admin.promotions()?;
        let measurement = driver.replay(&name, trace)?;
        let after = driver.wait_for_reads(&self.status, measurement.ops)?;
        let before = std::mem::replace(&mut self.status, after);
        let served = reads_between(&before, &self.status);
        let hot_share = served.hot_share(measurement.ops);
        driver.out.note(format_args!(
            "{name}: {:.1}% hot; LRU {:.1}%, optimum {:.1}%",
            hot_share * 100.0,
            lru_share * 100.0,
            optimum_share * 100.0
        ));
        Ok(Phase {
            name,
            reads: measurement.ops,
            reads_per_s: measurement.rate(),
            p99_us: p99_us(&measurement),
            tail: Tail::of(&measurement.latency),
            served,
            hot_share,
            lru_share,
            optimum_share,
            hindsight_share,
            ratio: divide(hot_share, optimum_share),
            bucket_requests: self.status.bucket_requests.saturating_sub(before.bucket_requests),
            moved_bytes: self.status.moved_bytes.saturating_sub(before.moved_bytes),
            promoted_bytes: driver.admin.promotions()?.saturating_sub(promotions) * driver.args.size,
        })
    }
}

/// Summarises the final layout and the phases after the warm-up.
fn measured(args: &TiersArgs, phases: &[Phase], status: &TierStatus) -> Measured {
    let share = |bytes: u64| bytes as f64 / args.data_bytes() as f64;
    let mut layout = Layout::default();
    for usage in &status.tiers {
        let volumes = share(usage.used_bytes.saturating_sub(usage.promoted_bytes));
        layout.promoted += share(usage.promoted_bytes);
        match usage.tier {
            Tier::Hot => layout.hot_volumes += volumes,
            Tier::Warm => layout.warm += volumes,
            Tier::Cold => layout.bucket += volumes,
        }
    }
    let sum = |metric: fn(&Phase) -> f64| {
        phases.iter().skip(usize::from(args.trace.is_none())).map(metric).sum::<f64>()
    };
    let per_read = |metric| divide(sum(metric), sum(|phase| phase.reads as f64)).unwrap_or_default();
    Measured {
        files: args.files,
        file_bytes: args.size,
        layout,
        hot_share: per_read(|phase| phase.hot_share * phase.reads as f64),
        requests_per_read: per_read(|phase| phase.bucket_requests as f64),
    }
}
