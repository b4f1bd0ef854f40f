//! Tests of server-side copies.

use hay_common::encryption::Encryption;

use super::*;
use crate::model::composed::{copy_of, files_are_made_of_others};
use crate::model::encrypted::{key, sealed};
use crate::model::market::{Market, token};

#[test]
fn files_are_made_of_others_in_memory() {
    files_are_made_of_others(&mut MemoryRows::new());
}

/// A published file does not record how its chunks are encrypted, so a copy into an encrypted directory must
/// check each chunk.
#[test]
fn what_is_to_be_encrypted_is_not_taken_over_in_the_clear() {
    let mut rows = MemoryRows::new();
    let mut market = Market::open(&mut rows, 1);
    market.put_large(1, "plain/large", &[1, 2]);
    market.put(1, "plain/small", with_copy(3, 3_003));
    market.put(1, "secret/x", NewContent::Empty);
    market.keep_so(1, "secret/", Some(Encryption::Content), Some(key(1))).unwrap();
    let copy = |market: &mut Market<'_>, from: &str| {
        let file = PutFile { entry_id: EntryId::from_random(0x5000), ..put("secret/y", NewContent::Empty) };
        let compose = view(market.engine, |rows| copy_of(rows, token(1), from, file.clone()));
        market.act(1, Action::Compose(compose)).map(drop)
    };
    for from in ["plain/large", "plain/small"] {
        assert_eq!(copy(&mut market, from), Err(ErrorCode::CopyGone), "{from}");
    }
    // From now on the tenant's copy of the content is encrypted.
    market.try_put(1, "secret/z", sealed(3, (300, Encryption::Content, 1))).unwrap();
    assert_eq!(copy(&mut market, "plain/small"), Ok(()));
}
