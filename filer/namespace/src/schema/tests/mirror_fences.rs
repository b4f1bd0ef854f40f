//! The encodings of the fences of mirrors' targets.

use hay_metadata::mirror_fences::{ChangeFence, FenceOp, FenceRole, FenceSettings, MirrorRun};

use super::events::check_bytes;
use super::s3_buckets::check_spaced;
use super::*;
use crate::schema::mirror_fences::{MirrorFencesRow, mirror_fences};

const SETTINGS: &str = "01 0169 010175 00 010161 00";

fn settings() -> FenceSettings {
    FenceSettings {
        role: FenceRole::Protected,
        id: "i".into(),
        user: Some("u".into()),
        source: None,
        include: vec!["a".into()],
        exclude: Vec::new(),
    }
}

#[test]
fn rows() {
    assert_eq!(hex(&mirror_fences(tenant())), format!("ce{T}"));
    let mut row = MirrorFencesRow::default();
    row.insert("a/", tenant(), settings());
    let principal = sample_id(PrincipalId::from_random);
    row.directories[0].fence.holder = Some(MirrorRun { principal, number: 7 });
    check_spaced(row, &format!("01 01 01 02612f 10{T} {SETTINGS} 01 0110{M}07"));
    let fenced = TenantRow { has_mirror_fences: true, ..TenantRow::new("a", 5) };
    check(fenced, &format!("0a016105{}01", "00".repeat(13)));
}

#[test]
fn commands() {
    let action = |op| Action::MirrorFence(Box::new(ChangeFence { path: "a/".into(), op }));
    let set = FenceOp::Set { settings: Some(settings()), if_revision: Some(2) };
    check_bytes(&action(set), &format!("1b 02612f 00 01 {SETTINGS} 0102"));
    let claim = FenceOp::Claim { revision: 2, source: "s".into(), run: 7 };
    check_bytes(&action(claim), "1b 02612f 01 02 0173 07");
    check_spaced(Proposal { wall_ms: 5, op: Op::FromMirror(7, Box::new(Op::Tick)) }, "01 05 33 07 02");
}
