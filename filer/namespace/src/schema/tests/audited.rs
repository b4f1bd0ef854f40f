//! Golden bytes of audited directories.

use hay_metadata::audit::{chain_owner, directory_log};

use super::s3_buckets::check_spaced;
use super::*;
use crate::schema::{audit, keys, policy};

#[test]
fn golden_audited_directory_rows() {
    assert_eq!(hex(&keys::audited_directories(tenant())), format!("43{T}"));
    let directory = policy::DirectoryPolicy { path: "a/".into(), value: (), set_ms: 300 };
    check_spaced(audit::AuditedDirectoriesRow(vec![directory]), "01 01 02612f ac02");
    check_spaced(
        TenantRow { is_audited: true, ..TenantRow::new("a", 5) },
        "08 0161 05 000000 00 00 00 00 00 000000 01",
    );
}

#[test]
fn golden_audited_directory_chain() {
    let chain = Chain { tenant: directory_log(tenant()), stream: Stream::CrossTenantReads };
    assert_eq!(hex(chain.tenant.as_bytes()), "11111111111181119111111111111111");
    assert_eq!(chain_owner(chain), tenant());
    assert_eq!(AuditChainRow::new(chain).head.number, 1_000_000_000_000);
}

#[test]
fn golden_audited_directory_commands() {
    let change = Change::AuditDirectory { tenant: tenant(), path: "a/".into(), is_on: true };
    assert_eq!(hex(&postcard::to_vec(&change).unwrap()), format!("1310{T}02612f01"));
    let op = Op::RecordLinkReads { tree: tenant(), reads: Vec::new() };
    check_spaced(Proposal { wall_ms: 5, op }, &format!("01 05 2d 10{T} 00"));
    check_spaced(
        Proposal { wall_ms: 5, op: Op::ThroughLink(Box::new(Op::MarkGarbage { grace_ms: 1, max: 2 })) },
        "01 05 2e 06 01 02",
    );
}
