//! Golden bytes of the access review's commands.

use hay_metadata::review::ReviewChange;

use super::events::check_bytes;
use super::*;

#[test]
fn golden_review_commands_and_attributes() {
    let accept =
        ReviewChange::AcceptLink { path: "a".into(), target_tree: tenant(), target_path: "b".into() };
    for (change, bytes) in [
        (ReviewChange::ResumePublicLink { id: 3 }, "00 03".to_owned()),
        (ReviewChange::FollowName { id: 3 }, "01 03".to_owned()),
        (accept, format!("02 0161 10{T} 0162")),
        (ReviewChange::EndLeases(vec![vec![7]]), "03 01 0107".to_owned()),
    ] {
        check_bytes(&Action::Review(change), &format!("18 {bytes}"));
    }
    check_bytes(&Attribute::BoundUntil(300), "0f ac02");
    check_bytes(&Attribute::AcceptedAt("a".into()), "10 0161");
    check_bytes(&Attribute::Arrived(crate::schema::arrival::Arrival { ms: 300, change: 7 }), "11 ac02 07");
}
