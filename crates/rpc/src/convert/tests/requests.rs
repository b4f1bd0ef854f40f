//! Tests of the encoding with named fields.

use std::collections::BTreeMap;

use hay_common::audit::ChainedRecord;
use hay_common::error::ErrorCode;
use hay_common::limits::SEGMENT_BYTES_MAX;
use hay_metadata::call::AnyRequest;
use hay_metadata::keys::KeyQuery;
use hay_metadata::namespaces::NamespaceSelector;
use hay_metadata::tenants::TenantSelector;
use serde::Serialize;

use super::id;
use crate::convert::{decode_reply, decode_request, encode_named};

/// A request as another release might define it.
fn refusal(name: &str, fields: impl Serialize) -> Option<ErrorCode> {
    decode_request(&encode_named(&BTreeMap::from([(name, fields)]))).err().map(|failure| failure.code)
}

#[test]
fn request_with_an_unknown_or_missing_field_is_refused() {
    let known = ("path", "a");
    assert_eq!(refusal("FollowLink", BTreeMap::from([known])), None);
    assert_eq!(refusal("FollowLink", BTreeMap::from([known, ("within", "b")])), Some(ErrorCode::Overloaded));
    assert_eq!(refusal("FollowLink", BTreeMap::<&str, &str>::new()), Some(ErrorCode::Overloaded));
    assert_eq!(refusal("FollowAnything", BTreeMap::from([known])), Some(ErrorCode::Overloaded));

    #[derive(Serialize)]
    struct All {
        after: String,
        limit: u32,
        #[serde(skip_serializing_if = "Option::is_none")]
        owner: Option<u32>,
    }
    let nested = |owner| BTreeMap::from([("All", All { after: String::new(), limit: 1, owner })]);
    assert_eq!(refusal("TenantSelector", nested(None)), None);
    assert_eq!(refusal("TenantSelector", nested(Some(1))), Some(ErrorCode::Overloaded));
}

#[test]
fn id_of_a_wrong_length_is_refused() {
    for (name, field, length) in [("KeyStates", "tenant", 16), ("ContentUsage", "hash", 32)] {
        let with_length = |length| refusal(name, BTreeMap::from([(field, vec![7_u8; length])]));
        assert_eq!(with_length(length), None);
        for wrong in [0, length - 1, length + 1] {
            assert!(with_length(wrong).is_some(), "{name} with {wrong} bytes");
        }
    }
}

#[test]
fn truncated_or_extended_request_is_refused() {
    let bytes = encode_named(&AnyRequest::from(TenantSelector::Named("acme".into())));
    assert!(decode_request(&bytes).is_ok());
    for length in 0..bytes.len() {
        assert!(decode_request(&bytes[..length]).is_err(), "{length} bytes");
    }
    assert!(decode_request(&[&bytes[..], &[0]].concat()).is_err());
}

#[test]
fn refusal_quotes_no_value() {
    let bytes = encode_named(&BTreeMap::from([("CheckSignIn", BTreeMap::from([("idle_ms_max", "secret")]))]));
    assert!(!decode_request(&bytes).unwrap_err().message.contains("secret"));
}

#[test]
fn cursor_longer_than_a_name_is_refused() {
    for (length, expected) in
        [(SEGMENT_BYTES_MAX, None), (SEGMENT_BYTES_MAX + 1, Some(ErrorCode::InvalidArgument))]
    {
        let after = || "a".repeat(length);
        let requests: [AnyRequest; 3] = [
            TenantSelector::All { after: after(), limit: 1 }.into(),
            NamespaceSelector::All { after: after(), limit: 1 }.into(),
            KeyQuery { tenant: id(1), after: after(), limit: 1 }.into(),
        ];
        for request in requests {
            assert_eq!(decode_request(&encode_named(&request)).err().map(|failure| failure.code), expected);
        }
    }
}

#[test]
fn reply_may_gain_a_field() {
    #[derive(Serialize)]
    struct Newer {
        entries: [u32; 0],
        more: bool,
        total: u32,
    }
    let reply = encode_named(&Newer { entries: [], more: true, total: 1 });
    assert!(decode_reply::<hay_metadata::lookup::Page>(&reply).unwrap().more);
}

#[test]
fn bytes_travel_as_byte_strings() {
    let record = ChainedRecord { before: [0xff; 32], hash: [0xff; 32], record: vec![0xff; 1_000] };
    let bytes = encode_named(&record);
    assert!(bytes.len() < 1_100, "{} bytes", bytes.len());
    assert_eq!(decode_reply(&bytes), Ok(record));
}
