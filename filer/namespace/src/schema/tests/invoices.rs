//! Golden bytes of traffic, tiers, past charging modes and the names of removed tenants.

use hay_common::charging::Charging;
use hay_metadata::usage::{TierEstimate, Traffic, TrafficReport};

use super::s3_buckets::check_spaced;
use super::*;
use crate::command::metering::Metering;
use crate::schema::invoices::*;

const TRAFFIC: Traffic = Traffic { requests: 1, sent_bytes: 300, received_bytes: 3 };
const TIERS: TierEstimate = TierEstimate { hot_bytes: 4, warm_bytes: 5, cold_bytes: 6 };

#[test]
fn golden_invoice_rows() {
    assert_eq!(hex(&day_counts(0x0102, tenant())), format!("d40000000000000102{T}"));
    assert_eq!(day_and_tenant(&day_counts(0x0102, tenant())), Some((0x0102, tenant())));
    assert_eq!(hex(&traffic_sequence(0x0102, 7)), "d500000000000001020000000000000007");
    assert_eq!(hex(&charging_history()), "d6");
    assert_eq!(hex(&removed_tenant(tenant())), format!("d7{T}"));
    check_spaced(DayCountsRow { traffic: TRAFFIC, tiers: Some(TIERS) }, "01 01 ac02 03 01 04 05 06");
    check_spaced(TrafficSequenceRow { sequence: 300 }, "01 ac02");
    let modes = [(0, Charging::Full), (300, Charging::Split)].into();
    check_spaced(ChargingHistoryRow { modes }, "01 02 00 00 ac02 02");
    check_spaced(RemovedTenantRow { name: "a".into(), last_day_ms: 5 }, "01 0161 05");
}

#[test]
fn golden_invoice_commands() {
    let report = TrafficReport { gateway: 7, sequence: 8, made_ms: 9, tenants: vec![(tenant(), TRAFFIC)] };
    let op = Op::RecordTraffic(report);
    check_spaced(Proposal { wall_ms: 5, op }, &format!("01 05 35 07 08 09 01 10{T} 01 ac02 03"));
    let op = Op::Meter(Metering::EstimateTiers { estimates: vec![(tenant(), TIERS)] });
    check_spaced(Proposal { wall_ms: 5, op }, &format!("01 05 1a 03 01 10{T} 04 05 06"));
}
