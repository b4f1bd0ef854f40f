//! A stale file with more needles than the members is deleted only after each has reported its salvage.

use super::*;

/// Servers 1 and 2 are the members, and server 0 has a stale file with one needle more.
fn with_longer_stale_file() -> (Site, VolumeId) {
    let mut site = Site::new(3);
    for n in 0..3 {
        site.world.directories.insert(n, ("hot", ServerTiering::default()));
        site.restart(n);
    }
    let id = site.add_volume(&[1, 2]);
    site.world.servers.get_mut(&0).unwrap().volumes.insert(id, sealed_report(id, Epoch(2), 0b1_1111));
    site.world.report(0);
    (site, id)
}

impl Site {
    fn salvage_step(&mut self) -> Option<SalvageStep> {
        for (id, data) in scan_stale(&self.world.view(), None).salvages {
            self.world.live.salvages.offer(id, data);
        }
        plan_salvages(&self.world.view()).pop().map(|(_, step)| step)
    }

    /// Runs the next step, which must be a copy to server `n`.
    #[track_caller]
    fn copy(&mut self, id: VolumeId, n: u8, succeeds: bool) {
        let (member, epoch) = (node_id(n), self.world.state.volumes[&id].epoch);
        assert_eq!(self.salvage_step(), Some(SalvageStep::Copy { member, epoch }));
        let done = Cleanup { kind: CleanupKind::Salvage, volume: id, epoch: Epoch(epoch.0 + 1) };
        self.world.live.salvages.get_mut(id).unwrap().start_step(member, done.epoch);
        self.apply(Command::RepairInPlace { volume: id, epoch, target: member });
        self.world.servers.get_mut(&n).unwrap().finished_cleanups.extend(succeeds.then_some(done));
        self.run(4);
    }
}

#[test]
fn file_is_deleted_once_every_member_has_salvaged_it() {
    let (mut site, id) = with_longer_stale_file();
    site.copy(id, 1, true);
    site.copy(id, 2, false);
    site.copy(id, 2, true);
    assert!(
        matches!(site.salvage_step(), Some(SalvageStep::Delete(commands)) if commands[0].0 == node_id(0))
    );
    site.change(1, id, corrupt);
    assert_eq!(site.salvage_step(), None);
}

#[test]
fn another_change_of_the_volume_or_the_file_restarts_the_salvage() {
    let (mut site, id) = with_longer_stale_file();
    site.copy(id, 1, true);
    site.apply(Command::RepairInPlace { volume: id, epoch: Epoch(3), target: node_id(1) });
    site.run(4);
    site.copy(id, 1, true);
    site.change(0, id, |report| set_needles(report, 0b11_1111));
    assert_eq!(site.salvage_step(), Some(SalvageStep::End));
}

#[test]
fn file_from_before_an_abandonment_or_a_loss_of_the_masters_waits_for_an_operator() {
    let (mut site, _) = with_longer_stale_file();
    site.apply(Command::SkipIds { upto: VolumeId(100) });
    assert_eq!(site.salvage_step(), None);

    let (mut site, id) = with_longer_stale_file();
    site.apply(Command::AcceptLoss { volume: id, epoch: Epoch(2), survivors: vec![node_id(1), node_id(2)] });
    site.run(10);
    assert_eq!(site.salvage_step(), None);
}

#[test]
fn dropped_volume_is_revived_without_suggesting_a_loss_of_the_masters() {
    let (mut site, id) = with_longer_stale_file();
    [1, 2].into_iter().for_each(|n| site.change(n, id, |report| set_needles(report, 0)));
    site.run(3);
    let Some(SalvageStep::Revive { member, size, epoch }) = site.salvage_step() else { panic!("no revival") };
    site.apply(Command::Revive { volume: id, size, epoch, node: member });
    site.run(MINUTE);
    let needles = Vec::from_iter(site.members(id).into_iter().map(|n| site.needles(n, id)));
    assert_eq!(needles, [Some(0b1_1111); 2]);
    assert!(site.world.state.skipped_ids.is_empty());
}
