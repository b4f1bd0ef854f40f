//! Engine conformance tests for the audit log: records are written with their actions, and chains verify to
//! the end.
//!
//! `TOKEN` is the administrator's token. `tenant()` is the administrator's tenant, and `other(1)` is tenant
//! `t1`.
//!
//! Expected records are written as "action object outcome count".

use hay_common::audit::{Action as AuditAction, Chain, Denied, Fault, Outcome, Record, Stream, Verifier};

use super::*;
use crate::access::audit::query::{AuditQuery, audit as read_audit_log};
use crate::access::audit::{SINCE as AUDIT_LOG_VERSION, is_due};
use crate::command::denials::{Attempt, Denial, DenialGroup, DenialLog, Target};
use crate::command::{AuditedRead, CrossTenantRead};
use crate::limits::LOG_TIME_JUMP_MAX;

const RETENTION_MS: u64 = 600_000;

/// The records of each chain, or the fault that verification found.
pub type Log = BTreeMap<Chain, Result<Vec<Record>, Fault>>;

/// Reads and verifies the whole log, page by page. A `page_limit` of 0 selects the default size.
pub fn verified(rows: &dyn Rows, page_limit: usize) -> Log {
    let mut request = AuditQuery { limit: page_limit, ..AuditQuery::default() };
    let (mut unfinished_chains, mut log) = (BTreeMap::new(), Log::new());
    loop {
        let page = read_audit_log(rows, &TOKEN, &request).unwrap();
        for part in page.parts {
            let start_chain = || (Verifier::after(part.chain, part.dropped), Vec::new());
            let (mut verifier, mut records) =
                unfinished_chains.remove(&part.chain).unwrap_or_else(start_chain);
            records.extend(part.records.iter().filter_map(|record| verifier.verify_next(record)));
            if part.is_end {
                log.insert(part.chain, verifier.end(part.head).map(|()| records));
            } else {
                unfinished_chains.insert(part.chain, (verifier, records));
            }
        }
        match page.next {
            Some(next) => request.after = Some(next),
            None => break,
        }
    }
    assert!(unfinished_chains.is_empty(), "chain is truncated");
    log
}

/// A test driver that acts as an administrator.
pub struct AdminDriver<'e> {
    pub engine: &'e mut dyn Engine,
    sequence: u64,
    wall_ms: u64,
}

impl<'e> AdminDriver<'e> {
    /// Bootstraps the engine and activates the audit log.
    pub fn open(engine: &'e mut dyn Engine) -> Self {
        engine.apply(&[bootstrap()]);
        let mut admin = Self { engine, sequence: 0, wall_ms: START_MS };
        admin.op(Op::OpenSessions { sessions: vec![SessionId::from_random(9)] });
        admin.change(create_tenant(7)).unwrap();
        assert!(admin.log().is_empty(), "nothing is audited before the version is active");
        admin.op(Op::ActivateVersion { version: AUDIT_LOG_VERSION });
        admin
    }

    pub fn op(&mut self, op: Op) -> Reply {
        self.engine.apply(&[Proposal { wall_ms: self.wall_ms, op }]).remove(0)
    }

    /// Applies an operation on behalf of the administrator, with the request id `0xfe`.
    fn audited(&mut self, op: Op) -> Reply {
        self.op(Op::Audited(Audited { token: TOKEN, request: Some(0xfe), op: Box::new(op) }))
    }

    pub fn change(&mut self, change: Change) -> Result<Answer, ErrorCode> {
        self.sequence += 1;
        self.resend(change)
    }

    /// Sends a change with the previous command's sequence number.
    fn resend(&mut self, change: Change) -> Result<Answer, ErrorCode> {
        let action = Action::Administer(Administer { change, idempotency: None });
        let (session, sequence) = (SessionId::from_random(9), self.sequence);
        match self.audited(Op::Client(ClientCommand { token: TOKEN, session, sequence, action })) {
            Reply::Client(result) => result.map_err(|failure| failure.code),
            other => panic!("{other:?}"),
        }
    }

    /// Records `count` denials. A chain retains at most `kept_max` denial records.
    pub fn refuse(&mut self, caller_token: Option<TokenHash>, count: u64, kept_max: u32) {
        let outcome = if caller_token.is_some() { Outcome::Forbidden } else { Outcome::Unauthenticated };
        let denied = vec![Denied {
            who: caller_token,
            action: AuditAction::Read,
            outcome,
            count,
            object: "a/b".to_owned(),
        }];
        self.op(Op::RecordLegacyDenials { denied, kept_max });
    }

    fn advance(&mut self, duration_ms: u64) {
        let target_ms = self.wall_ms + duration_ms;
        while self.wall_ms < target_ms {
            self.wall_ms = target_ms.min(self.wall_ms + LOG_TIME_JUMP_MAX.as_millis() as u64);
            self.op(Op::Tick);
        }
    }

    /// Reads and verifies the whole audit log.
    pub fn log(&self) -> Log {
        let log = view(self.engine, |rows| verified(rows, 0));
        assert_eq!(view(self.engine, |rows| verified(rows, 1)), log, "with one record per page");
        log
    }

    /// Returns the number of a chain's first record, and its records as text.
    fn chain_text(&self, tenant: TenantId, stream: Stream) -> (u64, Vec<String>) {
        let log = self.log();
        let Some(records) = log.get(&Chain { tenant, stream }) else { return (0, Vec::new()) };
        let records = records.as_ref().unwrap();
        let text = |record: &Record| {
            let event = &record.event;
            format!("{:?} {} {:?} {}", event.action, event.object, event.outcome, event.count)
        };
        (records.first().map_or(0, |record| record.number), records.iter().map(text).collect())
    }
}

/// The id of a numbered tenant, which is not the administrator's tenant.
pub fn other(tenant_number: u128) -> TenantId {
    TenantId::from_random(tenant_number << 64)
}

fn create_tenant(tenant_number: u128) -> Change {
    Change::CreateTenant {
        name: format!("t{tenant_number}"),
        tenant: other(tenant_number),
        root: EntryId::from_random(tenant_number << 8),
    }
}

fn create_key(tenant_number: u128, name: &str) -> Change {
    let principal = PrincipalId::from_random(tenant_number << 8);
    let token = TokenHash([tenant_number as u8 + 100; 32]);
    Change::CreateKey {
        tenant: other(tenant_number),
        name: name.to_owned(),
        principal,
        token,
        access: Access::Read,
    }
}

/// Runs the audit log conformance tests on an engine.
pub fn check_audit_log(engine: &mut dyn Engine) {
    use hay_common::audit::CLUSTER;
    let mut admin = AdminDriver::open(engine);
    admin.change(create_tenant(1)).unwrap();
    // A retry and a refused command write no record.
    admin.resend(create_tenant(1)).unwrap();
    assert_eq!(admin.change(create_tenant(1)), Err(ErrorCode::AlreadyExists));
    admin.change(create_key(1, "laptop")).unwrap();
    let quota = Quota { hard_bytes: Some(300), ..Quota::default() };
    admin.change(Change::SetQuota { tenant: other(1), quota }).unwrap();
    let id = BackupId::from_random(5);
    for _ in 0..2 {
        admin.audited(Op::BeginBackup { id, keep_ms: 1_000 });
    }
    for _ in 0..2 {
        admin.audited(Op::ReleaseBackup { id });
    }
    let (laptop_token, max_denial_records) = (TokenHash([101; 32]), 100);
    admin.refuse(None, 300, max_denial_records);
    admin.refuse(Some(laptop_token), 2, max_denial_records);
    let tenant_events =
        ["CreateTenant t1 Done 1", "CreateKey laptop Done 1", "SetQuota t1 Done 1"].map(str::to_owned);
    assert_eq!(admin.chain_text(other(1), Stream::Admin), (1, tenant_events.to_vec()));
    let backup_events = [format!("BeginBackup {id} Done 1"), format!("ReleaseBackup {id} Done 1")];
    assert_eq!(admin.chain_text(CLUSTER, Stream::Admin), (1, backup_events.to_vec()));
    assert_eq!(admin.chain_text(CLUSTER, Stream::Denials).1, ["Read a/b Unauthenticated 300"]);
    assert_eq!(admin.chain_text(other(1), Stream::Denials).1, ["Read a/b Forbidden 2"]);
    let log = admin.log();
    let key_record = &log[&Chain { tenant: other(1), stream: Stream::Admin }].as_ref().unwrap()[1];
    let event = &key_record.event;
    // The record names the administrator's principal and request. `other` is the acting tenant.
    assert_eq!((event.principal, event.request), (Some(PrincipalId::from_random(3)), Some(0xfe)));
    assert_eq!(event.other, Some(tenant()));
    assert!(event.detail.ends_with("may read"), "{}", event.detail);
    // A tenant's log outlives the tenant.
    admin.advance(RETENTION_MS / 2);
    admin.change(Change::DeleteTenant { tenant: other(1) }).unwrap();
    admin.change(create_tenant(2)).unwrap();
    admin.engine.restart(AFTER_CRASH);
    assert_eq!(admin.chain_text(other(1), Stream::Admin).1.last().unwrap(), "DeleteTenant t1 Done 1");

    // The oldest records expire, and the rest still verify.
    let is_expiry_due =
        |admin: &AdminDriver<'_>| view(admin.engine, |rows| is_due(rows, RETENTION_MS).unwrap());
    assert!(!is_expiry_due(&admin));
    admin.advance(RETENTION_MS / 2);
    assert!(is_expiry_due(&admin));
    let expire = |admin: &mut AdminDriver<'_>, max| admin.op(Op::ExpireAudit { kept_ms: RETENTION_MS, max });
    assert_eq!(expire(&mut admin, 1), Reply::Progress { done: 1, more: true });
    // A partly expired log still verifies.
    admin.log();
    assert!(matches!(expire(&mut admin, 100), Reply::Progress { more: false, .. }));
    assert!(!is_expiry_due(&admin));
    assert_eq!(admin.chain_text(other(1), Stream::Admin), (4, vec!["DeleteTenant t1 Done 1".to_owned()]));
    assert_eq!(admin.chain_text(CLUSTER, Stream::Admin), (0, vec![]));
    admin.audited(Op::BeginBackup { id, keep_ms: 1_000 });
    assert_eq!(admin.chain_text(CLUSTER, Stream::Admin).0, 3, "numbering continues");
    admin.advance(RETENTION_MS);
    assert!(matches!(expire(&mut admin, 100), Reply::Progress { more: false, .. }));
    let remaining_tenants: Vec<TenantId> = admin.log().keys().map(|chain| chain.tenant).collect();
    assert_eq!(remaining_tenants, [CLUSTER, CLUSTER, other(2)], "no records of the deleted tenant remain");

    // Cross-tenant reads are recorded once all filers support the command.
    let read = |tree| {
        Op::RecordRead(CrossTenantRead { tree, path: "a/b".to_owned(), entry: EntryId::from_random(7) })
    };
    admin.audited(read(other(2)));
    admin.op(Op::ActivateVersion { version: STATE_VERSION });
    for tree in [other(2), other(2), other(1), tenant()] {
        admin.audited(read(tree));
    }
    assert_eq!(
        admin.chain_text(other(2), Stream::CrossTenantReads),
        (1, vec!["Read a/b Done 1".to_owned(); 2])
    );
    // One command records the reads of several gateway requests.
    let read = |request_id| AuditedRead {
        token: TOKEN,
        request: Some(request_id),
        path: format!("c/{request_id}"),
        entry: EntryId::from_random(8),
    };
    let reads = vec![read(1), AuditedRead { token: TokenHash([9; 32]), ..read(2) }, read(3)];
    assert_eq!(admin.op(Op::RecordReads { tree: other(2), reads }), Reply::Progress { done: 2, more: false });
    let records_text = admin.chain_text(other(2), Stream::CrossTenantReads).1;
    assert_eq!(
        records_text[2..],
        ["Read c/1 Done 1", "Read c/3 Done 1"],
        "a revoked token cannot be attributed"
    );
    let cross_tenant_chains =
        admin.log().into_keys().filter(|chain| chain.stream == Stream::CrossTenantReads).count();
    assert_eq!(cross_tenant_chains, 1, "a tenant's own reads and deleted trees are not recorded");

    // A denial in another tenant's tree appears in both logs, unless the owner is gone or is the caller.
    let denial = |log| Denial {
        group: DenialGroup { log, token: Some(TOKEN), attempt: Attempt::Delete, outcome: Outcome::Forbidden },
        count: 2,
        path: "a/b".to_owned(),
    };
    let owner_logs = [other(2), other(1), tenant()].map(DenialLog::Owner);
    let denials =
        owner_logs.into_iter().chain([DenialLog::Caller(Target::Opened(other(2)))]).map(denial).collect();
    admin.op(Op::RecordDenials { denials, kept_max: 100 });
    assert_eq!(admin.chain_text(other(2), Stream::Denials).1, ["Write a/b Forbidden 2"]);
    assert_eq!(admin.chain_text(tenant(), Stream::Denials).1, ["Write tenant:t2/a/b Forbidden 2"]);
    assert_eq!(admin.chain_text(other(1), Stream::Denials), (0, vec![]));

    // The number of denial records is bounded, however many denials there are.
    let max_denial_records = 3;
    for count in 1..=10 {
        admin.refuse(None, count, max_denial_records);
    }
    let newest_denials = (8..=10).map(|count| format!("Read a/b Unauthenticated {count}")).collect();
    assert_eq!(admin.chain_text(CLUSTER, Stream::Denials), (9, newest_denials));
}
