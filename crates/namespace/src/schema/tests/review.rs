//! Golden bytes of the access review, and of the other queries of state-machine version 22.

use hay_metadata::feed::{ActorKind, NamedActor};
use hay_metadata::keys::KeyState;
use hay_metadata::presigned::{LinkBinding, LinkTerms, PublicLinkPage, PublicLinkQuery, PublicLinkSelector};
use hay_metadata::query::{MetadataQuery, MetadataReply};
use hay_metadata::review::{
    AccessItem, OpenFile, OpenKind, Reader, Reason, ReviewChange, ReviewQuery, ReviewReply,
};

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

#[test]
fn golden_review_queries() {
    let readers = ReviewQuery::Readers {
        path: "a".into(),
        after: Some(vec![7]),
        idle_ms_max: Some(5),
        serves_anonymous: true,
    };
    let reachable = ReviewQuery::Reachable { tenant: tenant(), principal: "a".into(), after: None };
    for (query, bytes) in [
        (readers, "00 0161 010107 0105 01".to_owned()),
        (reachable, format!("01 10{T} 0161 00")),
        (ReviewQuery::OpenFiles { path: "a".into(), after: None }, "02 0161 00".to_owned()),
    ] {
        check_bytes(&MetadataQuery::Review(query), &format!("29 {bytes}"));
    }
}

#[test]
fn golden_review_replies() {
    let item = AccessItem {
        via: Some("b".into()),
        expires_ms: Some(300),
        ..AccessItem::new(Reader::class("a"), Reason::Group, "c".into())
    };
    let holder = NamedActor { kind: ActorKind::Principal, tenant: None, principal: None, name: None };
    let file = OpenFile { id: vec![7], kind: OpenKind::SharedLock, path: "a".into(), holder, quota_bytes: 9 };
    for (reply, bytes) in [
        (
            ReviewReply::Access { items: vec![item], next: None },
            "00 01 01610000 02 010162 0163 05 01ac02 00 00",
        ),
        (ReviewReply::OpenFiles { items: vec![file], next: None }, "01 01 0107 01 0161 00000000 09 00"),
    ] {
        check_bytes(&MetadataReply::Review(reply), &format!("26 {bytes}"));
    }
    let reasons =
        [Reason::Role, Reason::Grant, Reason::Link, Reason::Share, Reason::Namespace, Reason::Policy];
    check_bytes(&reasons, "00 01 03 04 05 06");
    check_bytes(&[OpenKind::Handle, OpenKind::ExclusiveLock], "00 02");
}

#[test]
fn golden_key_and_proxy_queries() {
    let state = KeyState { name: "a".into(), is_disabled: true, last_used_ms: Some(5) };
    check_bytes(&MetadataQuery::KeyedCaller, "24");
    check_bytes(&MetadataReply::KeyedCaller(None, Some(state.clone())), "21 00 01 0161 01 0105");
    check_bytes(&MetadataQuery::KeyStates(tenant()), &format!("25 10{T}"));
    check_bytes(&MetadataReply::KeyStates(vec![state]), "22 01 0161 01 0105");
    check_bytes(&MetadataQuery::ReportKeyUses(Vec::new()), "26 00");
    check_bytes(&MetadataReply::ReportKeyUses, "23");
    check_bytes(&MetadataQuery::ReportForwarding, "27");
    check_bytes(&MetadataReply::ReportForwarding, "24");
    check_bytes(&MetadataQuery::BucketBehindProxy, "28");
    check_bytes(&MetadataReply::BucketBehindProxy(Some("a".into())), "25 010161");
}

#[test]
fn golden_listing_of_bindings() {
    let query = PublicLinkQuery { selector: PublicLinkSelector::All, after: None };
    check_bytes(&MetadataQuery::LinksWithBindings { query, idle_ms_max: Some(5) }, "2a 0000 0105");
    let page = PublicLinkPage { links: Vec::new(), next: None };
    let terms = LinkTerms { label: "a".into(), password: None, expires_ms: 5 };
    check_bytes(
        &MetadataReply::LinksWithBindings(page, vec![(terms, LinkBinding::Unbound)]),
        "27 0000 01 01610005 00",
    );
}
