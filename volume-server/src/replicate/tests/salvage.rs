//! A member copies from a stale file, and reports success only if nothing readable was left behind.

use hay_common::tiers::SalvageSource;

use super::super::Fill;
use super::*;

#[tokio::test]
async fn salvage_skips_corrupt_needles_but_not_unlisted_ones() {
    let mut cluster = TestCluster::with_holders(2, 1, SizeClass::Small).await;
    for needle in 0..3 {
        cluster.append(needle, 3000).await.unwrap();
    }
    let second = data(1, 3000);
    let corrupt = |bytes: &mut Vec<u8>| {
        let at = bytes.windows(second.len()).position(|window| window == second).unwrap();
        bytes[at] ^= 1;
    };
    cluster.edit(0, "00000007.vol", corrupt).await;
    let (member, epoch) = (cluster.server_core(1), Epoch(3));
    member.store().begin_fill(VOLUME, epoch, SizeClass::Small, &[], 0).unwrap();
    let Member { node, address } = cluster.members().remove(0);
    let fill = cluster.fill_command(epoch, &[], &[]);
    let salvage = async |needles, is_forced| {
        let salvage = Some(SalvageSource::File { node, address: address.clone(), needles, is_forced });
        member.replication.salvage(&Fill { salvage, ..fill.clone() }).await
    };

    assert!(salvage(3, false).await);
    assert_eq!([0, 1, 2].map(|needle| cluster.has(1, needle)), [true, false, true]);
    assert!(!salvage(4, false).await, "the listing lacks a needle");
    assert!(salvage(4, true).await);
    cluster.stop(0);
    assert!(!salvage(3, true).await, "an outage is no damage");
}
