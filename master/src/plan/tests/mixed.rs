//! Tests of mixed volumes: two volumes with the same id. The simulated servers track their needles and copy
//! those of their sources.

use hay_common::limits::VOLUME_BYTES_MAX;

use super::adopting::{bereft, copy, having};
use super::*;
use crate::plan::{Irreparable, Mixed, Repair, even_out, give_up, lose, mixed, repair};

const VOLUME: VolumeId = VolumeId(1);
const SERVERS: u8 = 4;

type Needles = BTreeSet<u64>;

fn number(node: NodeId) -> u8 {
    (0..SERVERS).find(|n| id(*n) == node).unwrap()
}

fn holding(needles: &Needles) -> VolumeReport {
    let names = needles.iter().fold(7, |sum: u64, needle| sum.wrapping_mul(31).wrapping_add(*needle));
    VolumeReport {
        needles: needles.len() as u64,
        names: Some(names),
        ..copy(VOLUME.0, 1, VolumeState::Sealed)
    }
}

struct Sim {
    world: World,
    held: BTreeMap<u8, Needles>,
    away: BTreeSet<u8>,
    /// A server, and a needle that only it holds and that is corrupt there.
    spoilt: Option<(u8, u64)>,
}

impl Sim {
    /// New masters configured for two replicas. Servers 0 and 1 hold different volumes with the same id; the
    /// others are empty.
    fn new(first: Needles, second: Needles) -> Self {
        let volumes = vec![vec![holding(&first)], vec![holding(&second)], vec![], vec![]];
        let mut world = bereft(2, volumes);
        world.paused = (0..SERVERS).collect();
        let held = BTreeMap::from([(0, first), (1, second)]);
        let mut sim = Self { world, held, away: BTreeSet::new(), spoilt: None };
        for adoption in adoptions(&sim.world.view()).adopted {
            assert_eq!(sim.world.state.apply(adoption.command), Outcome::Done);
        }
        sim.settle();
        sim
    }

    fn is_mixed(&self) -> bool {
        self.world.state.mixed.contains(&VOLUME)
    }

    fn members(&self) -> BTreeSet<u8> {
        self.world.state.volumes[&VOLUME].members.iter().map(|member| number(member.node)).collect()
    }

    /// The needles that are readable once all members are back.
    fn kept(&self) -> Needles {
        let of_members = self.members().into_iter().filter_map(|n| self.held.get(&n));
        of_members.flatten().copied().collect()
    }

    /// Makes server `n` execute its queued commands.
    fn follow(&mut self, n: u8) {
        while let Ok(down) = self.world.servers.get_mut(&n).unwrap().commands.try_recv() {
            let sources = match &down {
                Down::Fill { sources, .. } => sources.iter().map(|peer| number(peer.node)).collect(),
                _ => Vec::new(),
            };
            let copied: Needles = sources.iter().flat_map(|from| self.held[from].clone()).collect();
            let volumes = &mut self.world.servers.get_mut(&n).unwrap().volumes;
            match down {
                Down::Create { volume, epoch, class, .. } => {
                    volumes.insert(volume, fresh(volume, epoch, class));
                }
                Down::Seal { volume, epoch } => {
                    let known = volumes.get_mut(&volume).unwrap();
                    (known.epoch, known.state) = (epoch, VolumeState::Sealed);
                }
                Down::Confirm(confirmed) => {
                    for said in confirmed {
                        let is_replica = said.part == Some(crate::state::Part::Replica);
                        match volumes.get_mut(&said.volume) {
                            Some(known) if is_replica && said.state == VolumeState::Sealed => {
                                (known.epoch, known.state) = (said.epoch, said.state);
                            }
                            Some(known) if said.gone && known.needles == 0 => {
                                drop(volumes.remove(&said.volume))
                            }
                            _ => {}
                        }
                    }
                }
                // A target that cannot reach all of its sources retries later.
                Down::Fill { .. } if sources.iter().any(|from| self.away.contains(from)) => {}
                Down::Fill { epoch, .. } => {
                    let held = self.held.entry(n).or_default();
                    held.extend(copied);
                    let spoilt = self.spoilt.filter(|(at, _)| *at == n || sources.contains(at));
                    if let Some((at, needle)) = spoilt {
                        held.remove(&needle);
                        // Its own file is rebuilt without the corrupt needle.
                        self.spoilt = self.spoilt.filter(|_| at != n);
                    }
                    let incomplete = spoilt.is_some();
                    volumes.insert(VOLUME, VolumeReport { epoch, incomplete, ..holding(held) });
                }
                Down::FullReport | Down::Acknowledge { .. } | Down::Release { .. } | Down::Purge { .. } => {}
            }
        }
    }

    /// Advances the time until absent servers count as dead and the others have executed their commands.
    fn settle(&mut self) {
        for _ in 0..(HEARTBEAT_TIMEOUT.as_secs() + 10) {
            self.world.now += Duration::from_secs(1);
            for n in (0..SERVERS).filter(|n| !self.away.contains(n)).collect::<Vec<_>>() {
                self.follow(n);
                self.world.report(n);
            }
            self.world.step();
        }
    }

    fn goes(&mut self, n: u8) {
        self.away.insert(n);
        self.settle();
    }

    fn comes(&mut self, n: u8) {
        if self.away.remove(&n) {
            let volumes = self.world.servers[&n].volumes.clone();
            self.world.connect(n, volumes);
            let held: Vec<VolumeId> = self.world.servers[&n].volumes.keys().copied().collect();
            let told = confirm(&self.world.view(), id(n), held);
            let now = self.world.now;
            self.world.live.send(id(n), Down::Confirm(told), now);
            self.settle();
        }
    }

    fn does(&mut self, plan: Result<Repair, Irreparable>) {
        if let Ok(plan) = plan {
            self.world.carry_out(VOLUME, plan);
            self.settle();
        }
    }

    /// Runs the leader's automatic reconciliation once.
    fn tend(&mut self) {
        let Mixed { alike, uneven, .. } = mixed(&self.world.view(), VolumeId(0), 99);
        if !alike.is_empty() {
            assert_eq!(self.world.state.apply(Command::Alike(alike)), Outcome::Done);
        }
        for (volume, _) in uneven {
            self.does(even_out(&self.world.view(), volume));
        }
    }

    /// Brings all servers back and lets automatic reconciliation finish.
    fn heal(&mut self) {
        (0..SERVERS).for_each(|n| self.comes(n));
        for _ in 0..10 {
            self.tend();
        }
    }
}

#[test]
fn nobody_takes_the_place_of_a_server_that_may_hold_what_no_other_has() {
    let mut sim = Sim::new(Needles::from([1, 2, 3]), Needles::from([4, 5]));
    assert!(sim.is_mixed() && sim.members() == BTreeSet::from([0, 1]));
    sim.goes(1);
    assert!(sim.world.survey().lacking_first.contains(&VOLUME));
    let plan = repair(&sim.world.view(), VOLUME).unwrap();
    assert!(plan.unsure && plan.whole == 0 && plan.steps[0].replaces.is_none(), "{plan:?}");
    sim.does(Ok(plan));
    assert!(sim.members().len() == 3 && sim.members().contains(&1), "a copy more, and nobody leaves");
    sim.tend();
    assert!(sim.is_mixed(), "those that are there are alike, and one is away");
    // The state machine also rejects a replacement that was planned earlier.
    let epoch = sim.world.state.volumes[&VOLUME].epoch;
    let command = Command::Fill { volume: VOLUME, epoch, target: id(3), replaces: Some(id(1)) };
    assert!(matches!(sim.world.state.apply(command), Outcome::Refused(_)));

    sim.heal();
    assert!(!sim.is_mixed());
    let all = Needles::from([1, 2, 3, 4, 5]);
    assert!(sim.members().iter().all(|n| sim.held[n] == all), "{:?}", sim.held);
    // It is now an ordinary volume, with three replicas and a target of two.
    let gone: Vec<u8> = sim.members().into_iter().take(2).collect();
    gone.iter().for_each(|n| sim.goes(*n));
    sim.does(repair(&sim.world.view(), VOLUME));
    assert!(gone.iter().any(|n| !sim.members().contains(n)), "another copy took its place");
    assert_eq!(sim.kept(), all);
}

#[test]
fn a_server_that_dies_while_it_is_completed_keeps_nobody_from_making_another_copy() {
    let mut sim = Sim::new(Needles::from([1, 2, 3]), Needles::from([4, 5]));
    let plan = even_out(&sim.world.view(), VOLUME).unwrap();
    assert_eq!(plan.steps.first().map(|step| step.target), Some(id(1)));
    sim.world.carry_out(VOLUME, plan);
    sim.goes(1);
    sim.does(repair(&sim.world.view(), VOLUME));
    assert!(sim.members().len() == 3 && sim.members().contains(&1), "{:?}", sim.members());
    assert_eq!(sim.kept(), Needles::from([1, 2, 3, 4, 5]));
    sim.heal();
    assert!(!sim.is_mixed() && sim.members().iter().all(|n| sim.held[n].len() == 5), "{:?}", sim.held);
}

#[test]
fn a_server_that_has_lost_its_file_is_no_reason_to_forget_what_was_in_it() {
    let mut sim = Sim::new(Needles::from([1, 2]), Needles::from([3]));
    // With as many servers as replicas, a lost replica of an ordinary volume would be rebuilt in place.
    (2..SERVERS).for_each(|n| sim.goes(n));
    let file = sim.world.servers.get_mut(&1).unwrap().volumes.remove(&VOLUME).unwrap();
    sim.settle();
    assert_eq!(repair(&sim.world.view(), VOLUME), Err(Irreparable::NoTarget));
    sim.tend();
    assert!(sim.is_mixed());
    sim.world.servers.get_mut(&1).unwrap().volumes.insert(VOLUME, file);
    sim.heal();
    assert_eq!((sim.is_mixed(), sim.held[&0].len()), (false, 3));
}

#[test]
fn who_is_lost_for_good_is_given_up_when_somebody_says_so() {
    let mut sim = Sim::new(Needles::from([1, 2, 3]), Needles::from([4, 5]));
    let ask = |sim: &Sim, server: &str| lose(&sim.world.view(), VOLUME, server);
    assert_eq!(ask(&sim, "server-1"), Err(Irreparable::Needed));
    assert_eq!(ask(&sim, "server-3"), Ok(None), "it is no member");
    assert_eq!(ask(&sim, "server-33"), Err(Irreparable::NoServer));
    sim.goes(1);
    let (command, cancelled) = ask(&sim, "server-1").unwrap().unwrap();
    assert!(cancelled.target == id(1) && cancelled.reason.contains("up to 2 needles"), "{cancelled:?}");
    assert_eq!(ask(&sim, &id(1).to_string()).unwrap().unwrap().0, command, "by its id, too");
    assert_eq!(sim.world.state.apply(command.clone()), Outcome::Done);
    assert!(matches!(sim.world.state.apply(command), Outcome::Refused(_)), "once");
    sim.settle();
    sim.tend();
    assert!(!sim.is_mixed() && sim.members() == BTreeSet::from([0]), "one copy is like itself");
    sim.does(repair(&sim.world.view(), VOLUME));
    assert_eq!(sim.members().len(), 2);
    // The last replica is never abandoned.
    let mut sim = Sim::new(Needles::from([1]), Needles::from([2]));
    [0, 1].into_iter().for_each(|n| sim.goes(n));
    assert_eq!(ask(&sim, "server-1"), Err(Irreparable::NoSource));
}

#[test]
fn a_server_that_answers_is_given_up_only_where_its_copy_must_be_written_anew() {
    type Change = fn(&mut VolumeReport);
    let cases: [(Change, bool); 4] = [
        (|copy| copy.incomplete = true, false),
        (|copy| copy.filling = true, false),
        (|copy| copy.damaged = 1, true),
        (|copy| copy.read_only_reason = Some("a sync failed".to_owned()), true),
    ];
    for (number, (change, may_go)) in cases.into_iter().enumerate() {
        let mut sim = Sim::new(Needles::from([1, 2, 3]), Needles::from([4, 5]));
        sim.world.change(1, VOLUME, change);
        let asked = lose(&sim.world.view(), VOLUME, "server-1");
        assert_eq!(asked.is_ok_and(|lost| lost.is_some()), may_go, "case {number}");
    }
}

/// The lost server was wiped and is back at its old address with a new id.
#[test]
fn who_comes_in_the_place_of_a_lost_server_is_not_given_up_when_that_is_asked_for_again() {
    let mut sim = Sim::new(Needles::from([1, 2, 3]), Needles::from([4, 5]));
    [1, 2].into_iter().for_each(|n| sim.goes(n));
    assert_eq!(sim.world.state.apply(Command::Register { node: id(3), info: info(1) }), Outcome::Done);
    let ask = |sim: &Sim| lose(&sim.world.view(), VOLUME, "server-1");
    let (command, lost) = ask(&sim).unwrap().unwrap();
    assert_eq!(lost.target, id(1));
    assert_eq!(sim.world.state.apply(command), Outcome::Done);
    let plan = repair(&sim.world.view(), VOLUME).unwrap();
    sim.world.carry_out(VOLUME, plan);
    assert_eq!((sim.members(), ask(&sim)), (BTreeSet::from([0, 3]), Ok(None)), "it has not begun yet");
    sim.settle();
    assert_eq!(ask(&sim), Err(Irreparable::Needed));
}

#[test]
fn a_copy_that_may_lack_needles_is_completed_unless_its_file_has_no_place_for_them() {
    // Volumes are sealed when nearly full, so this is the common case.
    for (size_bytes, target) in [(VOLUME_BYTES_MAX / 100 * 96, 1), (VOLUME_BYTES_MAX - 1, 0)] {
        let mut sim = Sim::new(Needles::from([1, 2, 3]), Needles::from([4, 5]));
        sim.world.change(1, VOLUME, |copy| (copy.incomplete, copy.size_bytes) = (true, size_bytes));
        let plan = even_out(&sim.world.view(), VOLUME).unwrap();
        assert_eq!(plan.steps.first().map(|step| step.target), Some(id(target)), "{size_bytes} bytes");
    }
}

/// Each replica may need space for all of the other's data, even if both have the same size.
#[test]
fn copies_complete_each_other_by_themselves_only_where_there_is_room_for_both() {
    let mut sim = Sim::new(Needles::from([1, 2, 3]), Needles::from([4, 5]));
    (0..2).for_each(|n| sim.world.change(n, VOLUME, |copy| copy.size_bytes = 10 * GIB));
    for (room, steps) in [(10 * GIB - 1, 0), (10 * GIB, 1)] {
        sim.world.has_room(id(1), room);
        assert_eq!(even_out(&sim.world.view(), VOLUME).unwrap().steps.len(), steps, "{room} bytes");
    }
}

/// As long as the damaged replica exists, any replica that copies from it is incomplete.
#[test]
fn a_damaged_copy_is_written_anew_however_many_others_there_are() {
    for has_others in [true, false] {
        let mut sim = Sim::new(Needles::from([1, 2, 3]), Needles::from([4, 5, 6]));
        (2..SERVERS).filter(|_| !has_others).for_each(|n| sim.goes(n));
        sim.spoilt = Some((1, 6));
        sim.world.change(1, VOLUME, |copy| copy.damaged = 1);
        for _ in 0..5 {
            sim.tend();
            sim.does(repair(&sim.world.view(), VOLUME));
        }
        assert!(!sim.is_mixed(), "other servers: {has_others}, {:?}", sim.held);
        let all = Needles::from([1, 2, 3, 4, 5]);
        assert!(sim.members().iter().all(|n| sim.held[n] == all), "{:?}", sim.held);
        assert_eq!(sim.members().len(), if has_others { 3 } else { 2 });
    }
}

#[test]
fn copies_that_hold_the_same_when_they_are_entered_are_one_volume() {
    let same = Needles::from([1, 2]);
    let sim = Sim::new(same.clone(), same);
    assert!(!sim.is_mixed() && sim.members().len() == 2);
}

/// The target would otherwise hold both volumes and report itself complete.
#[test]
fn a_server_that_keeps_something_else_under_the_number_is_not_filled() {
    let mut sim = Sim::new(Needles::from([1]), Needles::from([1]));
    // The only possible targets hold a different volume with the same id.
    for n in 2..SERVERS {
        let other = Needles::from([7, 8]);
        sim.held.insert(n, other.clone());
        let volumes = having([holding(&other)]);
        sim.world.servers.get_mut(&n).unwrap().volumes.extend(volumes);
    }
    sim.goes(1);
    assert_eq!(repair(&sim.world.view(), VOLUME), Err(Irreparable::LeftOver));
    let merged = merges(&sim.world.view());
    assert_eq!(sim.world.state.apply(merged.adopted[0].command.clone()), Outcome::Done);
    sim.heal();
    assert!(!sim.is_mixed() && sim.held.values().all(|held| held.len() == 3), "{:?}", sim.held);
}

/// For example, a replica that was replaced while its server was absent.
#[test]
fn a_copy_that_was_left_behind_is_no_other_volume() {
    let same = Needles::from([1, 2]);
    let mut sim = Sim::new(same.clone(), same.clone());
    let left = having([holding(&same)]);
    sim.world.servers.get_mut(&2).unwrap().volumes.extend(left);
    sim.held.insert(2, same);
    [3, 1].into_iter().for_each(|n| sim.goes(n));
    sim.does(repair(&sim.world.view(), VOLUME));
    assert_eq!(sim.members(), BTreeSet::from([0, 2]));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    /// No sequence of repairs and server outages loses a needle that any server contributed.
    #[test]
    fn no_repair_drops_a_needle_of_two_volumes_that_became_one(
        events in prop::collection::vec((0u8..5, 0..SERVERS), 0..16),
    ) {
        let all: Needles = (1..=6).collect();
        let mut sim = Sim::new((1..=4).collect(), (4..=6).collect());
        for (what, n) in events {
            match what {
                0 => sim.goes(n),
                1 => sim.comes(n),
                2 => sim.does(repair(&sim.world.view(), VOLUME)),
                3 => sim.does(give_up(&sim.world.view(), VOLUME)),
                _ => sim.tend(),
            }
            prop_assert_eq!(&sim.kept(), &all, "after event {} of server {}: {:?}", what, n, sim.held);
        }
        sim.heal();
        prop_assert!(!sim.is_mixed(), "{:?}", sim.world.state.volumes[&VOLUME]);
        prop_assert!(sim.members().iter().all(|n| sim.held[n] == all), "{:?}", sim.held);
    }
}
