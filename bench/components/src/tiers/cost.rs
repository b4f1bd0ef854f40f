//! Computes the monthly cost of a layout, and its saving against keeping every replica on SSD.
//!
//! A *layout* says which fraction of the data is on each kind of storage.

use serde::Serialize;

/// The saving that tiering is meant to reach.
pub const SAVING_TARGET: f64 = 0.8;
/// Size of one file's entry in the cold tier's index, which every replica keeps on SSD.
pub const INDEX_BYTES_PER_FILE: f64 = 80.0;
const REPLICA_COUNTS: [u32; 2] = [1, 3];
/// Shares of the data in hot volumes and in promoted copies, for the configurations that are only computed,
/// not measured.
const HOT_SPLITS: [(f64, f64); 2] = [(0.20, 0.0), (0.05, 0.15)];
/// The data and parity shards of the computed configurations, which are shown if the run has shards.
const SCHEMES: [(f64, f64); 3] = [(2.0, 2.0), (4.0, 2.0), (10.0, 3.0)];

#[derive(Debug, Clone, Copy, Serialize)]
pub struct Prices {
    pub ssd_per_gb_month: f64,
    pub hdd_per_gb_month: f64,
    pub bucket_per_gb_month: f64,
    pub per_1000_gets: f64,
}

/// The bytes on each kind of storage, for one replica, as shares of the data's size.
#[derive(Debug, Clone, Copy, Default, Serialize)]
pub struct Layout {
    /// Replicated, on SSD.
    pub hot_volumes: f64,
    /// Additional copies on SSD, which are not replicated.
    pub promoted: f64,
    /// Replicated, on HDD.
    pub warm: f64,
    /// Stored once, whatever the replica count.
    pub bucket: f64,
    /// Data and parity shards on HDD, whatever the replica count.
    pub shards: f64,
    /// All copies of the shards' index, on SSD.
    pub shard_indexes: f64,
}

/// The measurements that the costs are computed from.
#[derive(Debug, Clone, Copy)]
pub struct Measured {
    pub files: u32,
    pub file_bytes: u64,
    pub layout: Layout,
    /// Share of the reads after the warm-up that the hot tier served.
    pub hot_share: f64,
    /// Bucket requests per read after the warm-up.
    pub requests_per_read: f64,
}

/// The cost of one configuration.
#[derive(Debug, Clone, Serialize)]
pub struct Cost {
    pub name: String,
    pub replicas: u32,
    pub layout: Layout,
    /// Storage cost of the benchmark's data.
    pub monthly: f64,
    /// Storage cost of that data with all replicas on SSD.
    pub all_ssd_monthly: f64,
    pub monthly_per_tb: f64,
    /// Share of the all-SSD cost that is saved, excluding requests.
    pub saving: f64,
    /// Whether `saving` is at least [`SAVING_TARGET`].
    pub reaches_target: bool,
    pub requests_per_million_reads: f64,
    pub request_cost_per_million_reads: f64,
}

/// Prices the measured layout and the computed configurations, for each replica count.
pub fn compare(prices: Prices, measured: &Measured) -> Vec<Cost> {
    let mut configurations =
        vec![("measured layout".to_owned(), measured.layout, measured.requests_per_read)];
    for (hot_volumes, promoted) in HOT_SPLITS {
        let hot = Layout { hot_volumes, promoted, ..Layout::default() };
        let rest = 1.0 - hot_volumes;
        let mut name = format!("{:.0}% hot", hot_volumes * 100.0);
        // Popularity is independent of the volume, so volumes alone serve about their share of the data.
        let mut miss_share = rest;
        if promoted > 0.0 {
            name = format!("{name}, {:.0}% promoted", promoted * 100.0);
            miss_share = 1.0 - measured.hot_share;
        }
        configurations.push((format!("{name}, rest on HDD"), Layout { warm: rest, ..hot }, 0.0));
        configurations.push((format!("{name}, rest in bucket"), Layout { bucket: rest, ..hot }, miss_share));
        if measured.layout.shards > 0.0 {
            configurations.extend(SCHEMES.map(|(data, parity)| {
                let shards = rest * (data + parity) / data;
                let shard_indexes = rest * (parity + 1.0) * INDEX_BYTES_PER_FILE / measured.file_bytes as f64;
                (format!("{name}, rest as {data}+{parity}"), Layout { shards, shard_indexes, ..hot }, 0.0)
            }));
        }
    }
    let data_gb = f64::from(measured.files) * measured.file_bytes as f64 / 1e9;
    let mut costs = Vec::new();
    for replicas in REPLICA_COUNTS {
        let all_ssd_per_gb = f64::from(replicas) * prices.ssd_per_gb_month;
        for (name, layout, requests_per_read) in &configurations {
            let per_gb = per_gb_month(prices, *layout, replicas, measured.file_bytes);
            let saving = 1.0 - per_gb / all_ssd_per_gb;
            costs.push(Cost {
                name: name.clone(),
                replicas,
                layout: *layout,
                monthly: per_gb * data_gb,
                all_ssd_monthly: all_ssd_per_gb * data_gb,
                monthly_per_tb: per_gb * 1e3,
                saving,
                reaches_target: saving >= SAVING_TARGET,
                requests_per_million_reads: requests_per_read * 1e6,
                request_cost_per_million_reads: requests_per_read * 1e3 * prices.per_1000_gets,
            });
        }
    }
    costs
}

/// Says whether the measured layout reaches the target against three SSD replicas, and what each part costs.
pub fn verdict_without_bucket(prices: Prices, measured: &Measured) -> String {
    let share =
        |layout| per_gb_month(prices, layout, 3, measured.file_bytes) / (3.0 * prices.ssd_per_gb_month);
    let Layout { hot_volumes, promoted, warm, shards, shard_indexes, .. } = measured.layout;
    let none = Layout::default();
    let parts = [
        ("hot volumes", Layout { hot_volumes, ..none }),
        ("promoted copies", Layout { promoted, ..none }),
        ("replicated warm volumes", Layout { warm, ..none }),
        ("shards", Layout { shards, ..none }),
        ("their indexes", Layout { shard_indexes, ..none }),
    ];
    let saving = 1.0 - share(measured.layout);
    format!(
        "without a bucket, the measured layout saves {:.1}% against three SSD replicas, and so {} {:.0}%. \
         Its parts, as shares of those replicas' cost: {}",
        saving * 100.0,
        if saving >= SAVING_TARGET { "reaches" } else { "misses" },
        SAVING_TARGET * 100.0,
        parts.map(|(name, part)| format!("{name} {:.1}%", share(part) * 100.0)).join(", ")
    )
}

/// Monthly storage cost of one GB of data.
fn per_gb_month(prices: Prices, layout: Layout, replicas: u32, file_bytes: u64) -> f64 {
    let replicas = f64::from(replicas);
    let index = layout.bucket * INDEX_BYTES_PER_FILE / file_bytes as f64;
    (replicas * (layout.hot_volumes + index) + layout.promoted + layout.shard_indexes)
        * prices.ssd_per_gb_month
        + (replicas * layout.warm + layout.shards) * prices.hdd_per_gb_month
        + layout.bucket * prices.bucket_per_gb_month
}

#[cfg(test)]
mod tests {
    use super::*;

    const PRICES: Prices = Prices {
        ssd_per_gb_month: 0.08,
        hdd_per_gb_month: 0.015,
        bucket_per_gb_month: 0.0125,
        per_1000_gets: 0.0004,
    };

    /// The costs of 10 GB of data.
    fn costs(file_bytes: u64) -> Vec<Cost> {
        let layout =
            Layout { hot_volumes: 0.05, promoted: 0.15, warm: 0.15, bucket: 0.8, ..Layout::default() };
        let files = (10_000_000_000 / file_bytes) as u32;
        compare(PRICES, &Measured { files, file_bytes, layout, hot_share: 0.75, requests_per_read: 0.2 })
    }

    fn assert_close(found: f64, expected: f64) {
        assert!((found - expected).abs() < 1e-9, "{found} is not {expected}");
    }

    #[test]
    fn only_volumes_and_the_index_are_replicated() {
        let costs = costs(8_000);
        let measured: Vec<_> = costs.iter().filter(|cost| cost.name == "measured layout").collect();
        // 0.5 GB of hot volumes, 0.08 GB of index, 1.5 GB promoted, 1.5 GB warm, 8 GB in the bucket.
        assert_close(measured[0].monthly, (0.58 + 1.5) * 0.08 + 1.5 * 0.015 + 8.0 * 0.0125);
        assert_close(measured[1].monthly, (1.74 + 1.5) * 0.08 + 4.5 * 0.015 + 8.0 * 0.0125);
        assert_close(measured[1].all_ssd_monthly, 2.4);
        assert_close(measured[1].monthly_per_tb, measured[1].monthly * 100.0);
    }

    #[test]
    fn target_needs_replicas_promotion_and_bucket() {
        let costs = costs(1_000_000);
        let computed = costs.iter().filter(|cost| cost.name != "measured layout");
        let found: Vec<_> = computed
            .map(|cost| {
                (cost.replicas, cost.name.as_str(), (cost.saving * 100.0).round(), cost.reaches_target)
            })
            .collect();
        let expected = [
            (1, "20% hot, rest on HDD", 65.0, false),
            (1, "20% hot, rest in bucket", 67.0, false),
            (1, "5% hot, 15% promoted, rest on HDD", 62.0, false),
            (1, "5% hot, 15% promoted, rest in bucket", 65.0, false),
            (3, "20% hot, rest on HDD", 65.0, false),
            (3, "20% hot, rest in bucket", 76.0, false),
            (3, "5% hot, 15% promoted, rest on HDD", 72.0, false),
            (3, "5% hot, 15% promoted, rest in bucket", 85.0, true),
        ];
        assert_eq!(found, expected);
    }

    #[test]
    fn shards_reach_target_only_with_few_hot_volumes() {
        let layout = Layout { hot_volumes: 0.2, shards: 1.2, shard_indexes: 0.015, ..Layout::default() };
        let measured =
            Measured { files: 1, file_bytes: 13_500, layout, hot_share: 0.2, requests_per_read: 0.0 };
        let coded = compare(PRICES, &measured)
            .into_iter()
            .filter(|cost| cost.replicas == 3 && cost.name.contains('+'));
        let savings: Vec<_> = coded.map(|cost| format!("{:.1}", cost.saving * 100.0)).collect();
        assert_eq!(savings, ["69.5", "72.0", "72.9", "77.6", "80.5", "81.5"]);
        let verdict = verdict_without_bucket(PRICES, &measured);
        for words in ["saves 72.0%", "misses 80%", "hot volumes 20.0%", "shards 7.5%", "indexes 0.5%"] {
            assert!(verdict.contains(words), "{verdict}");
        }
    }

    #[test]
    fn index_of_tiny_files_misses_target() {
        assert!(costs(1_000).iter().all(|cost| !cost.reaches_target));
    }

    #[test]
    fn only_reads_from_the_bucket_cost_requests() {
        for (cost, expected) in costs(8_000).iter().zip([0.08, 0.0, 0.32, 0.0, 0.1]) {
            assert_close(cost.request_cost_per_million_reads, expected);
        }
    }
}
