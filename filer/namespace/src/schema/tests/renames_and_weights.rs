//! The encodings of former paths and of tenants' weights.

use super::*;
use crate::schema::former_paths::{self, LastNumberRow, NumberRow, RenameRow};

#[test]
fn former_path_rows() {
    let hash = former_paths::path_hash("abc");
    let hash_hex = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
    assert_eq!(hex(&former_paths::last_number(tenant())), format!("e4{T}00"));
    assert_eq!(hex(&former_paths::rename(tenant(), &hash, 3)), format!("e4{T}01{hash_hex}0000000000000003"));
    assert_eq!(hex(&former_paths::numbered(tenant(), 3)), format!("e4{T}020000000000000003"));
    check(LastNumberRow(3), "0103");
    check(RenameRow { number: 3, new_path: "a/".into() }, "010302612f");
    check(NumberRow(hash), &format!("01{hash_hex}"));
}

#[test]
fn weights() {
    check(
        TenantRow { weight: Some(4), ..TenantRow::new("a", 5) },
        &format!("0b016105{}0104", "00".repeat(14)),
    );
    let change = Change::SetWeight { tenant: tenant(), weight: Some(4) };
    assert_eq!(hex(&postcard::to_vec(&change).unwrap()), format!("1d10{T}0104"));
}
