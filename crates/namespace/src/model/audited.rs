//! Engine conformance tests for the audit log: records are written with their actions, and chains verify to
//! the end.

use hay_common::audit::{Action as Deed, Chain, Denied, Fault, Outcome, Record, Stream, Verifier};

use super::*;
use crate::audit::query::{AuditQuery, audit as log_of};
use crate::audit::{Attempt, Denial, DenialGroup, DenialLog, GuestRead, ReadBy, SINCE, Target, is_due};
use crate::limits::LOG_TIME_JUMP_MAX;

const KEPT_MS: u64 = 600_000;

/// The records of each chain, or the fault that verification found.
pub type Log = BTreeMap<Chain, Result<Vec<Record>, Fault>>;

/// Reads and verifies the whole log, page by page.
pub fn verified(rows: &dyn Rows, limit: usize) -> Log {
    let mut wanted = AuditQuery { limit, ..AuditQuery::default() };
    let (mut under_way, mut all) = (BTreeMap::new(), Log::new());
    loop {
        let page = log_of(rows, &TOKEN, &wanted).unwrap();
        for part in page.parts {
            let begin = || (Verifier::after(part.chain, part.dropped), Vec::new());
            let (mut verifier, mut records) = under_way.remove(&part.chain).unwrap_or_else(begin);
            records.extend(part.records.iter().filter_map(|sealed| verifier.take(sealed)));
            if part.is_end {
                all.insert(part.chain, verifier.end(part.head).map(|()| records));
            } else {
                under_way.insert(part.chain, (verifier, records));
            }
        }
        match page.next {
            Some(next) => wanted.after = Some(next),
            None => break,
        }
    }
    assert!(under_way.is_empty(), "a chain without its end");
    all
}

/// A test driver that acts as an administrator.
pub struct Office<'e> {
    pub engine: &'e mut dyn Engine,
    sequence: u64,
    wall_ms: u64,
}

impl<'e> Office<'e> {
    /// Bootstraps the engine and activates the audit log.
    pub fn open(engine: &'e mut dyn Engine) -> Self {
        engine.apply(&[bootstrap()]);
        let mut office = Self { engine, sequence: 0, wall_ms: START_MS };
        office.op(Op::OpenSessions { sessions: vec![SessionId::from_random(9)] });
        office.change(create(7)).unwrap();
        assert!(office.log().is_empty(), "what is not yet agreed on is not done");
        office.op(Op::AgreeOn { version: SINCE });
        office
    }

    pub fn op(&mut self, op: Op) -> Reply {
        self.engine.apply(&[Proposal { wall_ms: self.wall_ms, op }]).remove(0)
    }

    fn audited(&mut self, op: Op) -> Reply {
        self.op(Op::Audited(Audited { by: TOKEN, request: Some(0xfe), op: Box::new(op) }))
    }

    pub fn change(&mut self, change: Change) -> Result<Answer, ErrorCode> {
        self.sequence += 1;
        self.again(change)
    }

    /// Sends a change with the previous command's sequence number.
    fn again(&mut self, change: Change) -> Result<Answer, ErrorCode> {
        let action = Action::Administer(Administer { change, idempotency: None });
        let (session, sequence) = (SessionId::from_random(9), self.sequence);
        match self.audited(Op::Client(ClientCommand { token: TOKEN, session, sequence, action })) {
            Reply::Client(result) => result.map_err(|failure| failure.code),
            other => panic!("{other:?}"),
        }
    }

    /// Records `count` denials.
    pub fn refuse(&mut self, who: Option<TokenHash>, count: u64, kept_max: u32) {
        let outcome = if who.is_some() { Outcome::Forbidden } else { Outcome::Unauthenticated };
        let denied = vec![Denied { who, action: Deed::Read, outcome, count, object: "a/b".to_owned() }];
        self.op(Op::NoteDenials { denied, kept_max });
    }

    fn advance(&mut self, ms: u64) {
        let until = self.wall_ms + ms;
        while self.wall_ms < until {
            self.wall_ms = until.min(self.wall_ms + LOG_TIME_JUMP_MAX.as_millis() as u64);
            self.op(Op::Tick);
        }
    }

    pub fn log(&self) -> Log {
        let log = view(self.engine, |rows| verified(rows, 0));
        assert_eq!(view(self.engine, |rows| verified(rows, 1)), log, "record by record");
        log
    }

    /// Returns the number of a chain's first record, and its records as text.
    fn told(&self, tenant: TenantId, stream: Stream) -> (u64, Vec<String>) {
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

pub fn other(n: u128) -> TenantId {
    TenantId::from_random(n << 64)
}

fn create(n: u128) -> Change {
    Change::CreateTenant { name: format!("t{n}"), tenant: other(n), root: EntryId::from_random(n << 8) }
}

fn key(n: u128, name: &str) -> Change {
    let principal = PrincipalId::from_random(n << 8);
    let token = TokenHash([n as u8 + 100; 32]);
    Change::CreateKey { tenant: other(n), name: name.to_owned(), principal, token, access: Access::Read }
}

/// Runs the audit log conformance tests on an engine.
pub fn keeps_an_audit_log(engine: &mut dyn Engine) {
    use hay_common::audit::CLUSTER;
    let mut office = Office::open(engine);
    office.change(create(1)).unwrap();
    // A retry and a refused command write no record.
    office.again(create(1)).unwrap();
    assert_eq!(office.change(create(1)), Err(ErrorCode::AlreadyExists));
    office.change(key(1, "laptop")).unwrap();
    let quota = Quota { hard_bytes: Some(300), ..Quota::default() };
    office.change(Change::SetQuota { tenant: other(1), quota }).unwrap();
    let id = BackupId::from_random(5);
    for _ in 0..2 {
        office.audited(Op::BeginBackup { id, keep_ms: 1_000 });
    }
    for _ in 0..2 {
        office.audited(Op::ReleaseBackup { id });
    }
    office.refuse(None, 300, 100);
    office.refuse(Some(TokenHash([101; 32])), 2, 100);
    let first =
        ["CreateTenant t1 Done 1", "CreateKey laptop Done 1", "SetQuota t1 Done 1"].map(str::to_owned);
    assert_eq!(office.told(other(1), Stream::Deeds), (1, first.to_vec()));
    let backups = [format!("BeginBackup {id} Done 1"), format!("ReleaseBackup {id} Done 1")];
    assert_eq!(office.told(CLUSTER, Stream::Deeds), (1, backups.to_vec()));
    assert_eq!(office.told(CLUSTER, Stream::Denials).1, ["Read a/b Unauthenticated 300"]);
    assert_eq!(office.told(other(1), Stream::Denials).1, ["Read a/b Forbidden 2"]);
    let log = office.log();
    let made = &log[&Chain { tenant: other(1), stream: Stream::Deeds }].as_ref().unwrap()[1];
    let event = &made.event;
    assert_eq!((event.principal, event.request), (Some(PrincipalId::from_random(3)), Some(0xfe)));
    assert_eq!(event.other, Some(tenant()));
    assert!(event.detail.ends_with("may read"), "{}", event.detail);
    // A tenant's log outlives the tenant.
    office.advance(KEPT_MS / 2);
    office.change(Change::DeleteTenant { tenant: other(1) }).unwrap();
    office.change(create(2)).unwrap();
    office.engine.restart(true);
    assert_eq!(office.told(other(1), Stream::Deeds).1.last().unwrap(), "DeleteTenant t1 Done 1");

    // The oldest records expire, and the rest still verify.
    let due = |office: &Office<'_>| view(office.engine, |rows| is_due(rows, KEPT_MS).unwrap());
    assert!(!due(&office));
    office.advance(KEPT_MS / 2);
    assert!(due(&office));
    let forget = |office: &mut Office<'_>, max| office.op(Op::ForgetAudit { kept_ms: KEPT_MS, max });
    assert_eq!(forget(&mut office, 1), Reply::Swept { done: 1, more: true });
    office.log();
    assert!(matches!(forget(&mut office, 100), Reply::Swept { more: false, .. }));
    assert!(!due(&office));
    assert_eq!(office.told(other(1), Stream::Deeds), (4, vec!["DeleteTenant t1 Done 1".to_owned()]));
    assert_eq!(office.told(CLUSTER, Stream::Deeds), (0, vec![]));
    office.audited(Op::BeginBackup { id, keep_ms: 1_000 });
    assert_eq!(office.told(CLUSTER, Stream::Deeds).0, 3, "numbers go on");
    office.advance(KEPT_MS);
    assert!(matches!(forget(&mut office, 100), Reply::Swept { more: false, .. }));
    let left: Vec<TenantId> = office.log().keys().map(|chain| chain.tenant).collect();
    assert_eq!(left, [CLUSTER, CLUSTER, other(2)], "of a tenant that is gone nothing is left at last");

    // Cross-tenant reads are recorded once all filers support the command.
    let read =
        |tree| Op::NoteRead(GuestRead { tree, path: "a/b".to_owned(), entry: EntryId::from_random(7) });
    office.audited(read(other(2)));
    office.op(Op::AgreeOn { version: STATE_VERSION });
    for tree in [other(2), other(2), other(1), tenant()] {
        office.audited(read(tree));
    }
    assert_eq!(office.told(other(2), Stream::Guests), (1, vec!["Read a/b Done 1".to_owned(); 2]));
    // One command records the reads of several gateway requests.
    let read =
        |n| ReadBy { by: TOKEN, request: Some(n), path: format!("c/{n}"), entry: EntryId::from_random(8) };
    let reads = vec![read(1), ReadBy { by: TokenHash([9; 32]), ..read(2) }, read(3)];
    assert_eq!(office.op(Op::NoteReads { tree: other(2), reads }), Reply::Swept { done: 2, more: false });
    let told = office.told(other(2), Stream::Guests).1;
    assert_eq!(
        told[2..],
        ["Read c/1 Done 1", "Read c/3 Done 1"],
        "of a token that is gone nobody knows whose it was"
    );
    let of_guests = office.log().into_keys().filter(|chain| chain.stream == Stream::Guests).count();
    assert_eq!(of_guests, 1, "nobody is told of himself, nor are those who are gone");

    // A denial in another tenant's tree appears in both logs, unless the owner is gone or is the caller.
    let denial = |log| Denial {
        group: DenialGroup { log, who: Some(TOKEN), attempt: Attempt::Delete, outcome: Outcome::Forbidden },
        count: 2,
        path: "a/b".to_owned(),
    };
    let owners = [other(2), other(1), tenant()].map(DenialLog::Owner);
    let denials =
        owners.into_iter().chain([DenialLog::Caller(Target::Opened(other(2)))]).map(denial).collect();
    office.op(Op::RecordDenials { denials, kept_max: 100 });
    assert_eq!(office.told(other(2), Stream::Denials).1, ["Write a/b Forbidden 2"]);
    assert_eq!(office.told(tenant(), Stream::Denials).1, ["Write tenant:t2/a/b Forbidden 2"]);
    assert_eq!(office.told(other(1), Stream::Denials), (0, vec![]));

    // The number of denial records is bounded, however many denials there are.
    for n in 1..=10 {
        office.refuse(None, n, 3);
    }
    let last = (8..=10).map(|n| format!("Read a/b Unauthenticated {n}")).collect();
    assert_eq!(office.told(CLUSTER, Stream::Denials), (9, last));
}
