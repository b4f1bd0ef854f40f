//! Tests of the audit log's tamper detection and access control.
//!
//! `TOKEN` is the administrator's token.

use hay_common::audit::{CLUSTER, Chain, Fault, Stream};

use super::*;
use crate::access::audit::query::{AuditQuery, audit as read_audit_log};
use crate::model::audit_suite::{
    AdminDriver, check_audit_log, other as other_tenant, verified as verified_audit_log,
};
use crate::schema::keys::Family;

#[test]
fn audit_log_conformance() {
    check_audit_log(&mut MemoryRows::new());
}

/// Rows with some records, and the chain that holds most of them.
fn sample_log() -> (MemoryRows, Chain) {
    let mut rows = MemoryRows::new();
    let mut admin = AdminDriver::open(&mut rows);
    for limit_bytes in 1..=6 {
        let quota = Quota { hard_bytes: Some(limit_bytes), ..Quota::default() };
        admin.change(Change::SetQuota { tenant: other_tenant(7), quota }).unwrap();
    }
    // Five requests without a token are denied. The chain may retain 100 records.
    admin.refuse(None, 5, 100);
    (rows, Chain { tenant: other_tenant(7), stream: Stream::Admin })
}

#[test]
fn tampering_is_detected() {
    let (intact, chain) = sample_log();
    let detected_fault = |rows: &MemoryRows| {
        let mut log = verified_audit_log(rows, 2);
        let found = log.remove(&chain).unwrap().err();
        assert!(log.values().all(Result::is_ok), "the other chains are intact");
        found
    };
    assert_eq!(detected_fault(&intact), None);
    let key = |number| keys::audit_record(chain, number);
    for number in 1..=6 {
        for byte in 0..intact[&key(number)].len() {
            let mut rows = intact.clone();
            rows.get_mut(&key(number)).unwrap()[byte] ^= 1;
            // The row's timestamp duplicates the one in the record. It is not verified, so a change to it can
            // go undetected.
            let is_timestamp_byte = (1..7).contains(&byte);
            let found = detected_fault(&rows);
            assert!(
                found == Some(Fault::Changed(number)) || (is_timestamp_byte && found.is_none()),
                "{number}, {byte}: {found:?}"
            );
        }
        let mut rows = intact.clone();
        let removed = rows.remove(&key(number)).unwrap();
        let expected = if number == 6 { Fault::CutOff(6) } else { Fault::Removed(number) };
        assert_eq!(detected_fault(&rows), Some(expected));
        if number > 1 {
            // Swap this record with the previous one.
            let previous_record = rows.insert(key(number - 1), removed).unwrap();
            rows.insert(key(number), previous_record);
            assert_eq!(detected_fault(&rows), Some(Fault::Reordered(number - 1)));
        }
    }
    let mut rows = intact.clone();
    let chain_keys = key(0)..key(u64::MAX);
    rows.retain(|key, _| !chain_keys.contains(key));
    assert_eq!(detected_fault(&rows), Some(Fault::CutOff(1)));
}

#[test]
fn tenants_read_only_their_own_log() {
    let (rows, chain) = sample_log();
    let read_log = |token: &TokenHash, request: AuditQuery| match read_audit_log(&rows, token, &request) {
        Ok(page) => {
            let part = |part: hay_common::audit::ChainPage| (part.chain.tenant, part.records.len());
            Ok(page.parts.into_iter().map(part).filter(|(_, records)| *records > 0).collect::<Vec<_>>())
        }
        Err(Refusal::Failure(failure)) => Err(failure.code),
        Err(Refusal::Rows(error)) => panic!("{error}"),
    };
    let query_for = |tenant| AuditQuery { tenant: Some(tenant), ..AuditQuery::default() };
    let unfiltered = AuditQuery::default;
    assert_eq!(read_log(&TOKEN, unfiltered()), Ok(vec![(CLUSTER, 1), (chain.tenant, 6)]));
    assert_eq!(read_log(&TOKEN, query_for(CLUSTER)), Ok(vec![(CLUSTER, 1)]));
    let mut tenant_rows = rows.clone();
    let reader = TokenRow::new(PrincipalId::from_random(77), chain.tenant, Access::Read);
    tenant_rows.insert(keys::token(&READER), reader.encode());
    let rows = tenant_rows;
    let read_log = |request: AuditQuery| read_audit_log(&rows, &READER, &request);
    for request in [unfiltered(), query_for(chain.tenant)] {
        let parts = read_log(request).unwrap().parts;
        assert!(parts.iter().all(|part| part.chain.tenant == chain.tenant) && parts.len() == 1);
    }
    // A cursor into another tenant's chain gives no access either.
    let after = Some((Chain { tenant: CLUSTER, stream: Stream::Admin }, 0));
    let parts = read_log(AuditQuery { after, ..unfiltered() }).unwrap().parts;
    assert!(parts.iter().all(|part| part.chain.tenant == chain.tenant));
    for tenant in [CLUSTER, tenant()] {
        let refused = read_log(query_for(tenant));
        assert!(matches!(refused, Err(Refusal::Failure(failure)) if failure.code == ErrorCode::NotFound));
    }
}

#[test]
fn records_filter_by_principal_object_and_time() {
    let (rows, chain) = sample_log();
    let count = |request: AuditQuery| {
        let page = read_audit_log(&rows, &TOKEN, &request).unwrap();
        page.parts.iter().map(|part| part.records.len()).sum::<usize>()
    };
    let unfiltered = || AuditQuery { tenant: Some(chain.tenant), ..AuditQuery::default() };
    assert_eq!(count(unfiltered()), 6);
    assert_eq!(count(AuditQuery { principal: Some(PrincipalId::from_random(3)), ..unfiltered() }), 6);
    assert_eq!(count(AuditQuery { principal: Some(PrincipalId::from_random(4)), ..unfiltered() }), 0);
    assert_eq!(count(AuditQuery { prefix: "t7".into(), ..unfiltered() }), 6);
    assert_eq!(count(AuditQuery { prefix: "x".into(), ..unfiltered() }), 0);
    assert_eq!(count(AuditQuery { since_ms: START_MS, ..unfiltered() }), 6);
    assert_eq!(count(AuditQuery { since_ms: START_MS + 1, ..unfiltered() }), 0);
    assert_eq!(count(AuditQuery { until_ms: Some(START_MS - 1), ..unfiltered() }), 0);
}

#[test]
fn records_contain_no_token_hashes() {
    let (rows, _) = sample_log();
    let contains_token = |value: &[u8]| value.windows(16).any(|bytes| bytes == &TOKEN.0[..16]);
    let records = rows.range(keys::all(Family::AuditRecord)).filter(|(_, value)| contains_token(value));
    assert_eq!(records.count(), 0);
    assert!(rows.keys().any(|key| contains_token(key)), "the search can find such bytes");
}

#[test]
fn deleted_tenant_leaves_no_chains() {
    let mut rows = MemoryRows::new();
    let mut admin = AdminDriver::open(&mut rows);
    let (tenant, token) = (other_tenant(7), TokenHash([70; 32]));
    let principal = PrincipalId::from_random(70);
    let key = Change::CreateKey { tenant, name: "k".into(), principal, token, access: Access::Read };
    admin.change(key).unwrap();
    admin.refuse(Some(token), 1, 100);
    let expire = Op::ExpireAudit { kept_ms: 0, max: 100 };
    // Chains that are empty at deletion go with the tenant. The chain that records the deletion goes when
    // that record expires.
    admin.op(expire.clone());
    admin.change(Change::DeleteTenant { tenant }).unwrap();
    while admin.op(Op::ClearTenants) != (Reply::Progress { done: 0, more: false }) {}
    admin.op(expire);
    assert_eq!(rows.range(keys::audit_chains(tenant)).count(), 0);
}

#[test]
fn former_names_expire_with_the_records() {
    let mut rows = MemoryRows::new();
    let mut admin = AdminDriver::open(&mut rows);
    admin.op(Op::ActivateVersion { version: crate::schema::former_names::SINCE });
    let (tenant, token) = (other_tenant(7), TokenHash([70; 32]));
    let principal = PrincipalId::from_random(70);
    let key = Change::CreateKey { tenant, name: "k".into(), principal, token, access: Access::Read };
    admin.change(key).unwrap();
    admin.change(Change::RevokeKey { tenant, name: "k".into() }).unwrap();
    let counts = |admin: &AdminDriver<'_>| {
        let stored = crate::model::dump(admin.engine);
        [Family::FormerName, Family::FormerNameOrder, Family::FormerNameExpiry]
            .map(|family| stored.range(keys::all(family)).count())
    };
    admin.op(Op::ExpireAudit { kept_ms: 1_000, max: 100 });
    assert_eq!(counts(&admin), [1; 3]);
    admin.op(Op::ExpireAudit { kept_ms: 0, max: 1 });
    assert_eq!(counts(&admin), [1; 3], "records remain");
    admin.op(Op::ExpireAudit { kept_ms: 0, max: 100 });
    assert_eq!(counts(&admin), [0; 3]);
}
