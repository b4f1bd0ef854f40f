mod commands;
mod requests;

use hay_common::encryption::{EncryptionParams, KeyMaterial, WrappedKey};
use hay_common::ids::DomainKeyId;
use hay_common::model::{
    Chunk, Codec, Copy, CopyState, EntryInfo, EntryKind, LeasedVolume, LinkTarget, LocatedChunk, Location,
    SizeClass, VolumeState,
};
use proptest::prelude::*;

use super::*;

fn id<T: WireId>(bits: u128) -> T {
    T::from_wire("id", &bits.to_be_bytes()).unwrap()
}

fn located(bits: u128, location: Location, codec: u16, state: CopyState, size: u32) -> LocatedChunk {
    let mut hash = [0; 32];
    hash[..16].copy_from_slice(&bits.to_be_bytes());
    let seal = EncryptionParams { key: id(bits), needle: NeedleKey(!bits) };
    let key = || WrappedKey { id: DomainKeyId::from_random(bits), master: size.to_string(), secret: vec![1] };
    // Some numbers denote encrypted codecs, and some are invalid.
    let (plain, sealed) = (Codec::of(codec, None), Codec::of(codec, Some(seal)));
    let codec = plain.or(sealed).unwrap_or(Codec::PLAIN);
    LocatedChunk {
        number: size / 3,
        offset: u64::from(size) * 7,
        chunk: Chunk { hash: ContentHash(hash), size },
        copy: Copy { id: id(bits), location, codec, stored_bytes: size, state },
        staged: matches!(location, Location::Staged { .. })
            .then(|| StagedData::received(Bytes::copy_from_slice(&hash), size)),
        key_material: sealed.map(|_| Box::new(KeyMaterial { key: key(), content_key: vec![2] })),
    }
}

proptest! {
    #[test]
    fn located_chunks_round_trip(
        bits in any::<u128>(), numbers in any::<(u32, u32, u64)>(), staged in any::<bool>(), codec in any::<u16>(),
        state in prop::sample::select(&[CopyState::Live, CopyState::PendingDeletion, CopyState::Damaged][..]),
        size in any::<u32>(),
    ) {
        let location = if staged {
            Location::Staged { group: numbers.0, number: numbers.2 }
        } else {
            Location::Volume { volume: VolumeId(numbers.0), cookie: Cookie(numbers.1) }
        };
        let chunk = located(bits, location, codec, state, size);
        prop_assert_eq!(decode_reply(&encode_named(&chunk)), Ok(chunk.clone()));
        prop_assert_eq!(LocatedChunk::try_from(v1::LocatedChunk::from(chunk.clone())).unwrap(), chunk);
    }

    #[test]
    fn entries_round_trip(
        bits in any::<u128>(), path in ".{0,40}", kind in 0..4usize, size in any::<u64>(),
        content_type in proptest::option::of(".{0,10}"),
        user_metadata in prop::collection::vec(("[a-z]{1,5}", ".{0,5}"), 0..4), chunks in any::<u32>(),
    ) {
        let link = LinkTarget { tenant: id(bits ^ 2), tenant_name: "other".into(), path: path.clone() };
        let entry = EntryInfo {
            id: id(bits),
            path,
            kind: [EntryKind::File, EntryKind::Directory, EntryKind::Symlink, EntryKind::Mount][kind],
            size,
            content_hash: (kind == 0).then_some(ContentHash([9; 32])),
            modified_ms: size / 2,
            content_type,
            user_metadata,
            manifest: (chunks > 1).then_some(id(bits ^ 1)),
            chunk_count: chunks,
            link: (kind == 2).then_some(Box::new(link)),
            md5: (kind == 0).then_some([8; 16]),
            is_ciphertext: chunks % 2 == 1, is_irrevocable: chunks % 3 == 1,
        };
        prop_assert_eq!(decode_reply(&encode_named(&entry)), Ok(entry.clone()));
        prop_assert_eq!(EntryInfo::try_from(v1::Entry::from(entry.clone())).unwrap(), entry);
    }
}

#[test]
fn leases_failures_and_enums_round_trip() {
    for class in [SizeClass::Small, SizeClass::Large] {
        let leased = LeasedVolume {
            volume: VolumeId(7),
            epoch: Epoch(3),
            class,
            replicas: vec!["a:1".into(), "b:2".into()],
        };
        assert_eq!(LeasedVolume::try_from(v1::LeasedVolume::from(leased.clone())).unwrap(), leased);
    }
    for state in [VolumeState::Creating, VolumeState::Writable, VolumeState::Sealed] {
        assert_eq!(volume_state("state", v1::VolumeState::from(state).into()), Ok(state));
    }
    for code in ErrorCode::ALL {
        let failure = Failure::new(*code, "text");
        assert_eq!(Failure::from(v1::Failure::from(failure.clone())), failure);
    }
}

#[test]
fn error_names_the_field() {
    let valid = v1::LocatedChunk::from(located(
        1,
        Location::Volume { volume: VolumeId(1), cookie: Cookie(2) },
        0,
        CopyState::Live,
        5,
    ));
    let check = |change: &dyn Fn(&mut v1::LocatedChunk), field: &str| {
        let mut message = valid.clone();
        change(&mut message);
        let error = LocatedChunk::try_from(message).unwrap_err();
        assert!(error.to_string().contains(field), "{error} should name {field}");
    };
    check(&|m| m.chunk = None, "located_chunk.chunk");
    check(&|m| m.copy = None, "located_chunk.copy");
    check(
        &|m| m.chunk.as_mut().unwrap().hash = Bytes::from_static(b"short"),
        "chunk.hash has 5 bytes instead of 32",
    );
    check(&|m| m.copy.as_mut().unwrap().id = Bytes::new(), "copy.id has 0 bytes instead of 16");
    check(&|m| m.copy.as_mut().unwrap().location = None, "copy.location");
    check(&|m| m.copy.as_mut().unwrap().location = Some(v1::Location::default()), "location.kind");
    check(&|m| m.copy.as_mut().unwrap().codec = 70_000, "copy.codec has the unknown value 70000");
    assert_eq!(size_class("class", 0), Err(ConvertError::Unknown { field: "class", value: 0 }));
    assert_eq!(size_class("class", 99), Err(ConvertError::Unknown { field: "class", value: 99 }));
    assert_eq!(text("path", Bytes::from_static(&[0xff])), Err(ConvertError::NotUtf8 { field: "path" }));
}
