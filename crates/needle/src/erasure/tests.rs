use bytes::Bytes;
use hay_common::ids::{Cookie, NeedleKey, VolumeId};
use hay_common::model::SizeClass;
use hay_common::tiers::{Scheme, ShardId, StripeId, StripeSummary};

use super::*;
use crate::BlockChecksums;

const ID: ShardId = ShardId { volume: VolumeId(7), stripe: StripeId(9), number: 1 };
const LENGTHS: [usize; 8] = [5_000, 0, 1, 70_000, 4_066, 8_162, 300, 9_000];

fn data(key: usize, length: usize) -> Bytes {
    (0..length).map(|at| (key * 31 + at + at / 251) as u8).collect::<Vec<u8>>().into()
}

/// Returns the entries, the shards padded to one length, and the header of shard `ID`.
fn stripe(data_shards: u8, parity_shards: u8) -> (Vec<CodedEntry>, Vec<Vec<u8>>, ShardHeader) {
    let scheme = Scheme::new(data_shards, parity_shards).unwrap();
    let mut encoder = StripeEncoder::new(ID.stripe, scheme);
    let (mut entries, mut shards) = (Vec::new(), vec![Vec::new(); scheme.shards()]);
    for (key, length) in LENGTHS.into_iter().cycle().take(20).enumerate() {
        let checksums = BlockChecksums::of([&data(key, length)[..]]);
        entries.push(encoder.push(NeedleKey(key as u128), Cookie(3), 2, &[data(key, length)], &checksums));
        while let Some((_, row)) = encoder.next_row(8_192, key == 19).unwrap() {
            shards.iter_mut().zip(row).for_each(|(shard, part)| shard.extend(part));
        }
    }
    let summary = StripeSummary { scheme, class: SizeClass::Small, data_bytes: encoder.data_bytes };
    let header = ShardHeader { id: ID, generation: 4, summary, digests: encoder.digests };
    for (shard, digest) in shards.iter_mut().zip(&header.digests) {
        assert_eq!((shard.len() as u64, crc32c::crc32c(shard)), *digest);
        shard.resize(header.stripe_length() as usize, 0);
    }
    (entries, shards, header)
}

#[test]
fn any_k_shards_give_every_other() {
    for (data_shards, parity_shards, step) in [(2, 1, 1), (2, 4, 1), (4, 2, 1), (10, 3, 7), (16, 4, 199)] {
        let (_, shards, header) = stripe(data_shards, parity_shards);
        let subsets = (0u32..1 << shards.len()).filter(|mask| mask.count_ones() == u32::from(data_shards));
        for mask in subsets.step_by(step) {
            let (sources, targets): (Vec<usize>, Vec<usize>) =
                (0..shards.len()).partition(|n| mask >> n & 1 == 1);
            let parts: Vec<Bytes> = sources.iter().map(|n| shards[*n][192..20_032].to_vec().into()).collect();
            for target in targets {
                let recipe = Recipe::new(header.summary.scheme, &sources, target).unwrap();
                assert!(recipe.apply(&parts) == shards[target][192..20_032], "{target} from {sources:?}");
            }
        }
    }
}

/// The header holds the checksum of every shard, so this also pins the library's parity.
#[test]
fn stored_bytes_do_not_change() {
    let sums = [(2, 1), (4, 2), (10, 3)].map(|(data_shards, parity_shards)| {
        let (entries, shards, header) = stripe(data_shards, parity_shards);
        let bytes = [header.encode(), encode_blocks(ID, 0, &shards[1]), entries[3].stub.encode()].concat();
        // The CRC of bytes that end with their own CRC would be a constant.
        bytes.iter().fold(0u64, |hash, byte| hash.wrapping_mul(1_000_003) ^ u64::from(*byte))
    });
    assert_eq!(sums, [12620663901446365745, 18117393596207148202, 3631601639251041595]);
}

#[test]
fn shards_describe_their_needles() {
    let (entries, mut shards, _) = stripe(4, 2);
    let mut found = Vec::new();
    for (number, shard) in (0..4).zip(&shards) {
        let mut parser = StreamParser::new(ShardId { number, ..ID });
        shard.chunks(17).for_each(|part| found.extend(parser.feed(part).unwrap()));
    }
    found.sort_by_key(|entry| entry.key);
    assert_eq!(found, entries);
    for (key, CodedEntry { stub, .. }) in entries.iter().enumerate() {
        let length = stub.length as usize;
        assert!(shards[usize::from(stub.shard)][stub.offset as usize..][..length] == data(key, length));
    }
    shards[0][100] ^= 1;
    assert_eq!(StreamParser::new(ID).feed(&shards[0]), None);
}

#[test]
fn parser_joins_data_from_parts_and_rejects_a_needle_after_padding() {
    let (entries, shards, _) = stripe(4, 2);
    let with_data =
        |entry: &CodedEntry| (entry.clone(), data(entry.key.0 as usize, entry.stub.length as usize));
    let expected: Vec<_> = entries.iter().filter(|entry| entry.stub.shard == 1).map(with_data).collect();
    for part_bytes in [1, 30, 4_096, usize::MAX] {
        let mut parser = StreamParser::new(ID);
        let found: Vec<_> =
            shards[1].chunks(part_bytes).flat_map(|part| parser.feed_with_data(part).unwrap()).collect();
        assert!(found == expected, "parts of {part_bytes} bytes");
        assert_eq!(parser.feed_with_data(&[0]), Some(Vec::new()));
        assert_eq!(parser.feed_with_data(&shards[1]), None);
    }
}

#[test]
fn headers_and_stubs_round_trip_and_reject_truncation() {
    let (entries, _, header) = stripe(4, 2);
    let (bytes, stub) = (header.encode(), entries[3].stub.encode());
    assert_eq!(ShardHeader::decode(&bytes, ID), Some(header));
    assert_eq!(CodedStub::decode(&stub).as_ref(), Some(&entries[3].stub));
    assert!((0..bytes.len()).all(|end| ShardHeader::decode(&bytes[..end], ID).is_none()));
    assert!((0..stub.len()).all(|end| CodedStub::decode(&stub[..end]).is_none()));
    assert_eq!(crate::Stub::decode(&stub), None);
}

#[test]
fn bytes_of_another_attempt_shard_or_position_are_rejected() {
    let (content, header) = (data(1, 8_192), stripe(4, 2).2.encode());
    let stored = encode_blocks(ID, 4_096, &content);
    assert_eq!(decode_blocks(ID, &(4_100..9_000), stored.clone()).unwrap(), content[4..4_904]);
    assert_eq!(decode_blocks(ID, &(4..4_904), stored.clone()), None);
    assert_eq!(decode_blocks(ID, &(4_100..9_000), stored[..4_100].to_vec()), None);
    for other in [ShardId { stripe: StripeId(10), ..ID }, ShardId { number: 2, ..ID }] {
        assert_eq!(decode_blocks(other, &(4_100..9_000), stored.clone()), None);
        assert_eq!(ShardHeader::decode(&header, other), None);
    }
}
