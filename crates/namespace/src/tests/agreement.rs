//! Tests of state-machine versions.

use hay_common::audit::{Action as Deed, CLUSTER, Stream};
use hay_permissions::Relation;

use super::*;
use crate::apply::{apply, log_time, version_in_use};
use crate::model::audited::verified;
use crate::model::linked::grant;
use crate::model::market::{Market, of, token};
use crate::model::spaces::{SPACE, create, join, space};
use crate::rows::{Batch, RowsError};
use crate::spaces::SpaceDeed;

const NEWER: u8 = STATE_VERSION + 1;

#[test]
fn a_version_is_in_use_from_its_command_on_and_for_good() {
    let mut world = World::new();
    let before = world.rows.clone();
    let wall_ms = START_MS + 5;
    let of = |op| Proposal { wall_ms, op };
    let agree = |version| of(Op::AgreeOn { version });
    let is_newer =
        |failed: RowsError| matches!(failed, RowsError::Newer { in_use: NEWER, known: STATE_VERSION });
    // A program that does not support the version can neither activate it nor continue afterwards.
    let mut old = Batch::over(&before);
    assert!(is_newer(apply(&mut old, &agree(NEWER)).unwrap_err()));

    let mut batch = Batch::over(&before).knowing(NEWER);
    assert_eq!(version_in_use(&batch, NEWER).unwrap(), 1, "as everything begins");
    for (version, done) in [(NEWER, 1), (NEWER, 0), (STATE_VERSION, 0)] {
        assert_eq!(apply(&mut batch, &agree(version)).unwrap(), Reply::Swept { done, more: false });
        assert_eq!(version_in_use(&batch, NEWER).unwrap(), NEWER);
    }
    apply(&mut batch, &of(Op::Tick)).unwrap();
    assert_eq!((version_in_use(&batch, NEWER).unwrap(), log_time(&batch).unwrap()), (NEWER, wall_ms));
    for (key, value) in batch.into_changes() {
        world.rows.insert(key, value.unwrap());
    }
    let mut old = Batch::over(&world.rows);
    assert!(is_newer(apply(&mut old, &of(Op::Tick)).unwrap_err()));
    assert!(is_newer(version_in_use(&world.rows, STATE_VERSION).unwrap_err()));
}

/// Old behaviour must stay, because logs are replayed and filers of two releases apply the same commands
/// during an upgrade.
#[test]
fn what_version_5_changes_is_as_before_until_it_is_in_use() {
    let (removed, directory) = (DELETE_BATCH_MAX as u32, EntryId::from_random(0x2000));
    let before = [
        (CLUSTER, Stream::Permissions, ""),
        (of(1), Stream::Guests, "made"),
        (of(1), Stream::Guests, "removed"),
    ];
    let since = [(of(1), Stream::GuestChanges, "removed"), (of(2), Stream::Permissions, "")];
    for (version, answer, expected) in [
        (4, Answer::Deleted { removed, more: true }, &before[..]),
        (5, Answer::DeletedSome(directory, removed), &since[..]),
    ] {
        let mut rows = MemoryRows::new();
        let mut market = Market::open(&mut rows, 2);
        market.act(1, create("c", of(SPACE), &[(2, None)], 1)).unwrap();
        market.act(2, join("c", 2)).unwrap();
        market.act(1, space("c", SpaceDeed::Delete)).unwrap();
        for n in 0..DELETE_BATCH_MAX {
            let file = Action::PutFile(put(&format!("d/e/{n}"), NewContent::Empty));
            let command = ClientCommand { token: token(1), ..market.command(file) };
            market.op(Op::Client(command));
        }
        market.act(1, grant("d", 2, Relation::EDITOR)).unwrap();
        let time = LogTimeRow { ms: START_MS, version };
        market.op(Op::Load { rows: vec![(keys::log_time(), time.encode())] });

        market.act(2, space("c", SpaceDeed::Leave)).unwrap();
        let there = MakeDirectory {
            path: "d/e/".to_owned(),
            entry_id: EntryId::from_random(0x3000),
            directory_seed: 0x4000,
            exist_ok: true,
            idempotency: None,
        };
        market.act_in(2, 1, Action::MakeDirectory(there)).unwrap();
        assert_eq!(market.act_in(2, 1, delete("d/e/", true)), Ok(answer), "version {version}");
        let mut told = Vec::new();
        for (chain, records) in view(market.engine, |rows| verified(rows, 0)) {
            for event in records.unwrap().into_iter().map(|record| record.event) {
                let is_left = (event.action, &*event.object) == (Deed::LeaveNamespace, "c");
                if is_left || event.action == Deed::Write {
                    told.push((chain.tenant, chain.stream, event.detail));
                }
            }
        }
        let told: Vec<_> =
            told.iter().map(|(tenant, stream, detail)| (*tenant, *stream, detail.as_str())).collect();
        assert_eq!(told, expected, "version {version}");
    }
}
