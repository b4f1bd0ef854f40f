//! Tests of state-machine versions.
//!
//! Driver methods take the number of the acting tenant, or its token, first.
//!
//! The last argument of the namespace helpers, such as `create` and `join`, only seeds unique ids. The flag
//! of `delete` means recursive.

mod ownership;
mod safeguards;

use hay_common::audit::{Action as AuditAction, CLUSTER, Stream};
use hay_permissions::Relation;

use super::*;
use crate::apply::apply;
use crate::features::shared_namespaces::NamespaceOp;
use crate::model::audit_suite::verified as verified_audit_log;
use crate::model::link_suite::grant;
use crate::model::multi_tenant::{MultiTenant, tenant_id, token};
use crate::model::namespace_suite::{NAMESPACE, change_namespace, create, join};
use crate::rows::log_state::{active_version, log_time};
use crate::rows::{Batch, RowsError};

const NEWER: u8 = STATE_VERSION + 1;

#[test]
fn version_activation_is_immediate_and_permanent() {
    let mut world = World::new();
    let initial_rows = world.rows.clone();
    let wall_ms = START_MS + 5;
    let proposal_of = |op| Proposal { wall_ms, op };
    let activate = |version| proposal_of(Op::ActivateVersion { version });
    let is_too_new_error =
        |failed: RowsError| matches!(failed, RowsError::Newer { active: NEWER, supported: STATE_VERSION });
    // A program that does not support the version can neither activate it nor continue afterwards.
    let mut old_program = Batch::over(&initial_rows);
    assert!(is_too_new_error(apply(&mut old_program, &activate(NEWER)).unwrap_err()));

    let mut batch = Batch::over(&initial_rows).with_max_version(NEWER);
    assert_eq!(active_version(&batch, NEWER).unwrap(), 1, "the initial version is 1");
    for (version, done) in [(NEWER, 1), (NEWER, 0), (STATE_VERSION, 0)] {
        assert_eq!(apply(&mut batch, &activate(version)).unwrap(), Reply::Progress { done, more: false });
        assert_eq!(active_version(&batch, NEWER).unwrap(), NEWER);
    }
    apply(&mut batch, &proposal_of(Op::Tick)).unwrap();
    assert_eq!((active_version(&batch, NEWER).unwrap(), log_time(&batch).unwrap()), (NEWER, wall_ms));
    for (key, value) in batch.into_changes() {
        world.rows.insert(key, value.unwrap());
    }
    let mut old_program = Batch::over(&world.rows);
    assert!(is_too_new_error(apply(&mut old_program, &proposal_of(Op::Tick)).unwrap_err()));
    assert!(is_too_new_error(active_version(&world.rows, STATE_VERSION).unwrap_err()));
}

/// Old behaviour must stay, because logs are replayed and filers of two releases apply the same commands
/// during an upgrade.
#[test]
fn version_5_behaviour_waits_for_activation() {
    let (removed, directory) = (DELETE_BATCH_MAX as u32, EntryId::from_random(0x2000));
    let version_4_events = [
        (CLUSTER, Stream::Permissions, ""),
        (tenant_id(1), Stream::CrossTenantReads, "made"),
        (tenant_id(1), Stream::CrossTenantReads, "removed"),
    ];
    let version_5_events =
        [(tenant_id(1), Stream::CrossTenantChanges, "removed"), (tenant_id(2), Stream::Permissions, "")];
    for (version, answer, expected) in [
        (4, Answer::Deleted { removed, more: true }, &version_4_events[..]),
        (5, Answer::PartlyDeleted(directory, removed), &version_5_events[..]),
    ] {
        let mut rows = MemoryRows::new();
        let mut driver = MultiTenant::open(&mut rows, 2);
        driver.act(1, create("c", tenant_id(NAMESPACE), &[(2, None)], 1)).unwrap();
        driver.act(2, join("c", 2)).unwrap();
        driver.act(1, change_namespace("c", NamespaceOp::Delete)).unwrap();
        for file_number in 0..DELETE_BATCH_MAX {
            let file = Action::PutFile(put(&format!("d/e/{file_number}"), NewContent::Empty));
            let command = ClientCommand { token: token(1), ..driver.command(file) };
            driver.op(Op::Client(command));
        }
        driver.act(1, grant("d", 2, Relation::EDITOR)).unwrap();
        let time = LogTimeRow::new(START_MS, version);
        driver.op(Op::Load { rows: vec![(keys::log_time(), time.encode())] });

        driver.act(2, change_namespace("c", NamespaceOp::Leave)).unwrap();
        let existing = MakeDirectory {
            path: "d/e/".to_owned(),
            entry_id: EntryId::from_random(0x3000),
            directory_seed: 0x4000,
            exist_ok: true,
            idempotency: None,
        };
        driver.act_in(2, 1, Action::MakeDirectory(existing)).unwrap();
        assert_eq!(driver.act_in(2, 1, delete("d/e/", true)), Ok(answer), "version {version}");
        let mut events = Vec::new();
        for (chain, records) in view(driver.engine, |rows| verified_audit_log(rows, 0)) {
            for event in records.unwrap().into_iter().map(|record| record.event) {
                let is_leave = (event.action, &*event.object) == (AuditAction::LeaveNamespace, "c");
                if is_leave || event.action == AuditAction::Write {
                    events.push((chain.tenant, chain.stream, event.detail));
                }
            }
        }
        let events: Vec<_> =
            events.iter().map(|(tenant, stream, detail)| (*tenant, *stream, detail.as_str())).collect();
        assert_eq!(events, expected, "version {version}");
    }
}
