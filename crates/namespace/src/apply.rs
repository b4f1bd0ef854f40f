//! Applies one log command to a batch.

use std::time::Duration;

use hay_common::error::{ErrorCode, Failure, Remedy};
use hay_common::ids::TenantId;

use super::command::{
    Action, Audited, Bootstrap, Bootstrapped, Caller, ClientCommand, Op, Proposal, Reply, TokenHash,
};
use super::rows::{Batch, Rows, RowsError, read};
use super::session::Admission;
use super::{
    audit, backup, charging, collect, compose, content, delete, directory, encryption, feed, leaves,
    manifest, merge, moves, path, permissions, put, refused, rename, session, shares, spaces, staging,
    stored_backup, sweep, tenants, uploads,
};
use crate::limits::{LOG_TIME_JUMP_MAX, LOG_TIME_LEAD_MAX};
use crate::schema::keys;
use crate::schema::values::{
    Access, Answer, Counters, LogTimeRow, Row, SessionRow, TenantNameRow, TokenRow, UsageRow,
};

/// Why an operation failed.
#[derive(Debug)]
pub enum Refusal {
    /// The request is invalid or the state forbids it. Returned to the caller.
    Failure(Failure),
    /// The rows could not be read, so the outcome is unknown.
    Rows(RowsError),
}

impl From<RowsError> for Refusal {
    fn from(error: RowsError) -> Self {
        Self::Rows(error)
    }
}

impl From<Failure> for Refusal {
    fn from(failure: Failure) -> Self {
        Self::Failure(failure)
    }
}

impl From<path::PathError> for Refusal {
    fn from(error: path::PathError) -> Self {
        Self::Failure(error.into())
    }
}

/// The result of an operation.
pub type Applied<T> = Result<T, Refusal>;

/// Returns a refusal with the error `code`.
pub(super) fn refuse<T>(code: ErrorCode, message: impl Into<String>) -> Applied<T> {
    Err(Refusal::Failure(Failure::new(code, message)))
}

/// The batch to which a command is applied, with the command's time and caller.
pub(super) struct Context<'c, 'b> {
    pub batch: &'c mut Batch<'b>,
    /// The proposer's wall-clock time.
    pub wall_ms: u64,
    /// The log time.
    pub log_ms: u64,
    /// The active state-machine version. Behaviour that a release changes applies only from that release's
    /// version.
    pub version: u8,
    /// The caller's token and request id, for commands that are audited.
    pub asked_by: Option<(TokenHash, Option<u64>)>,
    /// Whether the command may reference other tenants' copies. See [`super::across`].
    pub across_tenants: bool,
    /// The counters as updated so far. Cached because one command may update them several times.
    counters: Option<Counters>,
}

impl Context<'_, '_> {
    pub fn read<R: Row>(&self, key: &[u8]) -> Result<Option<R>, RowsError> {
        read(self.batch, key)
    }

    pub fn exists(&self, key: &[u8]) -> Result<bool, RowsError> {
        Ok(self.batch.get(key)?.is_some())
    }

    /// Returns the log time at which a lifetime of `life` ends. Log time runs fast while it catches up with
    /// the wall clock, so the lifetime starts at the wall-clock time. That start is capped, so that a briefly
    /// wrong clock cannot extend a lifetime by years.
    pub fn lives_until(&self, life: Duration) -> u64 {
        let lead = self.log_ms.saturating_add(LOG_TIME_LEAD_MAX.as_millis() as u64);
        self.wall_ms.clamp(self.log_ms, lead).saturating_add(life.as_millis() as u64)
    }

    /// The timestamp shown to users: the proposer's clock, but never before the log time or far ahead of it.
    pub fn moment(&self) -> u64 {
        self.lives_until(Duration::ZERO)
    }

    pub fn counters(&self) -> Result<Counters, RowsError> {
        match self.counters {
            Some(counters) => Ok(counters),
            None => Ok(self.read(&keys::counters())?.unwrap_or_default()),
        }
    }

    /// Updates the counters. They are written when the command finishes.
    pub fn count(&mut self, change: impl FnOnce(&mut Counters)) -> Result<(), RowsError> {
        let mut counters = self.counters()?;
        change(&mut counters);
        self.counters = Some(counters);
        Ok(())
    }

    /// Advances a tenant's meter and updates its usage.
    pub fn account(&mut self, tenant: TenantId, change: impl FnOnce(&mut UsageRow)) -> Result<(), RowsError> {
        let key = keys::usage(tenant);
        let mut usage: UsageRow = self.read(&key)?.unwrap_or_default();
        charging::run(self, tenant, &mut usage)?;
        change(&mut usage);
        self.batch.put(key, &usage);
        Ok(())
    }
}

/// Returns the log time of `rows`, or 0 before the first command.
pub fn log_time(rows: &dyn Rows) -> Result<u64, RowsError> {
    Ok(of_log(rows)?.ms)
}

fn of_log(rows: &dyn Rows) -> Result<LogTimeRow, RowsError> {
    Ok(read(rows, &keys::log_time())?.unwrap_or(LogTimeRow { ms: 0, version: 1 }))
}

/// Returns the active state-machine version.
///
/// # Errors
/// Fails if that version is newer than `known`, or cannot be read.
pub fn version_in_use(rows: &dyn Rows, known: u8) -> Result<u8, RowsError> {
    Ok(of_known_log(rows, known)?.version)
}

fn of_known_log(rows: &dyn Rows, known: u8) -> Result<LogTimeRow, RowsError> {
    match of_log(rows)? {
        row if row.version > known => Err(RowsError::Newer { in_use: row.version, known }),
        row => Ok(row),
    }
}

/// Applies `proposal` to `batch`. A refused command leaves the batch unchanged, except for recording the
/// copies that it supplied: see [`not_taken`].
///
/// # Errors
/// Fails only if rows cannot be read. The command is then neither applied nor refused.
pub fn apply(batch: &mut Batch<'_>, proposal: &Proposal) -> Result<Reply, RowsError> {
    let LogTimeRow { ms: mut log_ms, version } = of_known_log(batch, batch.known())?;
    if log_ms == 0 {
        // The very first command sets the log time, so that no expiry is computed from 1970.
        log_ms = proposal.wall_ms;
        batch.put(keys::log_time(), &LogTimeRow { ms: log_ms, version });
    }
    let wall_ms = proposal.wall_ms;
    batch.set_clock(wall_ms);
    let mut context =
        Context { batch, wall_ms, log_ms, version, asked_by: None, across_tenants: false, counters: None };
    let reply = operate(&mut context, &proposal.op);
    context.batch.look_through(None);
    match &reply {
        Ok(_) => {
            if let Some(counters) = context.counters {
                context.batch.put(keys::counters(), &counters);
            }
            context.batch.keep();
        }
        Err(_) => context.batch.take_back(),
    }
    reply
}

fn operate(context: &mut Context<'_, '_>, op: &Op) -> Result<Reply, RowsError> {
    match op {
        Op::Client(command) => answer(context, command, None).map(Reply::Client),
        Op::ClientIn { tree, command } => answer(context, command, Some(*tree)).map(Reply::Client),
        Op::OpenSessions { sessions } => settle(context, |c| session::open(c, sessions)).map(Reply::Sessions),
        Op::Bootstrap(wanted) => settle(context, |c| bootstrap(c, wanted)).map(Reply::Bootstrapped),
        Op::Tick => Ok(tick(context)),
        Op::Drain => sweep::drain(context),
        Op::Expire => sweep::expire(context),
        Op::Condemn { grace_ms, max } => collect::condemn(context, *grace_ms, *max),
        Op::Forget { copies } => collect::forget(context, copies),
        Op::Merge(wanted) => merge::merge(context, wanted),
        Op::ClearTenants => tenants::clear(context),
        Op::Carry { tenant, entries } => moves::carry(context, *tenant, *entries),
        Op::ForgetChanges { kept_ms, max } => feed::forget(context, *kept_ms, *max),
        Op::BeginBackup { id, keep_ms } => backup::begin(context, *id, *keep_ms),
        Op::ReleaseBackup { id } => backup::release(context, *id),
        Op::Unpin { max } => backup::unpin(context, *max),
        Op::StoreBackupPart { id, number, copy } => stored_backup::store(context, *id, *number, copy),
        Op::Pack { packed } => staging::pack(context, packed),
        Op::Load { rows } => {
            for (key, value) in rows {
                context.batch.carry(key.clone(), key.clone(), value.clone());
            }
            Ok(Reply::Swept { done: rows.len() as u64, more: false })
        }
        Op::AgreeOn { version } => agree_on(context, *version),
        Op::Audited(Audited { by, request, op }) => {
            context.asked_by = Some((*by, *request));
            operate(context, op)
        }
        Op::NoteDenials { denied, kept_max } => audit::note_denials(context, denied, *kept_max),
        Op::RecordDenials { denials, kept_max } => audit::record_denials(context, denials, *kept_max),
        Op::ForgetAudit { kept_ms, max } => audit::forget(context, *kept_ms, *max),
        Op::NoteRead(read) => audit::note_read(context, read),
        Op::NoteReads { tree, reads } => audit::note_reads(context, *tree, reads),
        Op::Meter(wanted) => charging::work(context, wanted),
        Op::KeepKeys(done) => encryption::keep(context, done),
        Op::Fold { tenant, manifest } => leaves::fold(context, *tenant, *manifest),
        Op::AcrossTenants(op) => {
            context.across_tenants = true;
            operate(context, op)
        }
    }
}

/// Runs an operation and rolls back its writes if it is refused.
fn settle<T>(
    context: &mut Context<'_, '_>,
    operation: impl FnOnce(&mut Context<'_, '_>) -> Applied<T>,
) -> Result<Result<T, Failure>, RowsError> {
    let done = operation(context);
    let lost = context.batch.take_misplaced();
    match done {
        Ok(_) if lost.is_some() => {
            tracing::error!(key = ?lost, "a command wrote a row where nobody would find it, and was taken back");
            context.counters = None;
            context.batch.take_back();
            Ok(Err(Failure::new(
                ErrorCode::Internal,
                "the metadata would have lost an entry: see the filer's log",
            )))
        }
        Ok(done) => Ok(Ok(done)),
        Err(Refusal::Failure(failure)) => {
            context.counters = None;
            context.batch.take_back();
            Ok(Err(failure))
        }
        Err(Refusal::Rows(error)) => Err(error),
    }
}

/// Applies or refuses a client command.
fn answer(
    context: &mut Context<'_, '_>,
    command: &ClientCommand,
    tree: Option<TenantId>,
) -> Result<Result<Answer, Failure>, RowsError> {
    let answer = settle(context, |c| client(c, command, tree))?;
    // For an old sequence number, it is unknown whether the command was applied earlier.
    if let Err(refused) = &answer
        && refused.code != ErrorCode::SequencePassed
    {
        let is_fault = refused.code.remedy() == Remedy::FixRequest;
        // After a transient error the client resends the same command, which may then succeed. After a source
        // file has changed, it builds a new command instead.
        let is_final = (is_fault || refused.code == ErrorCode::SourceChanged) && command.sequence > 0;
        let bytes = not_taken(context, command, is_final.then_some(Answer::Refused(refused.code)))?;
        // `is_link` is not the client's fault: the gateway retries at the link's target.
        if is_fault && refused.code != ErrorCode::IsLink {
            refused::note(context, &command.token, bytes)?;
        }
    }
    Ok(answer)
}

/// Queues the new copies of a refused or redundant command for garbage collection, and returns their size in
/// bytes.
///
/// `answer` is the final reply, which is stored for any retry. With `None`, a retry may still succeed while
/// the session lives, so the copies are kept until the session ends.
fn not_taken(
    context: &mut Context<'_, '_>,
    command: &ClientCommand,
    answer: Option<Answer>,
) -> Result<u64, RowsError> {
    let chunks = if context.version < uploads::SINCE { &[] } else { command.action.chunks() };
    if chunks.iter().all(|chunk| chunk.new_copy.is_none()) {
        return Ok(0);
    }
    let session = context.read::<SessionRow>(&keys::session(command.session))?;
    let Some(mut session) = session.filter(|session| session.expires_ms > context.log_ms) else {
        return Ok(0);
    };
    if context.exists(&keys::answer(command.session, command.sequence))? {
        // This is a duplicate of an earlier command.
        return Ok(0);
    }
    let until_ms = match answer {
        Some(answer) => {
            session::keep_answer(context, command, &mut session, &answer)?;
            context.log_ms
        }
        None => session.expires_ms,
    };
    let mut bytes = 0;
    for chunk in chunks {
        bytes += content::spare(context, chunk, until_ms)?;
    }
    Ok(bytes)
}

fn client(context: &mut Context<'_, '_>, command: &ClientCommand, tree: Option<TenantId>) -> Applied<Answer> {
    let visitor = permissions::visit(context.batch, Caller { token: command.token, tree })?;
    let who = visitor.who;
    let lens = moves::Lens::of(context.batch, who.tenant)?;
    context.batch.look_through(lens);
    let mut admitted = match session::admit(context, command, &who)? {
        Admission::Answered(answer) => return Ok(answer),
        Admission::Asked(answer) => {
            let bytes = not_taken(context, command, Some(answer))?;
            refused::note(context, &command.token, bytes)?;
            return Ok(answer);
        }
        Admission::New(admitted) => admitted,
    };
    // Use the wall clock if log time lags, so that an expired grant does not become valid again after
    // downtime.
    visitor.may_act(context.batch, &command.action, context.wall_ms.max(context.log_ms))?;
    if command.action.changes_tree() {
        may_write(&who)?;
    }
    if let Some(path) = spaces::destination(&command.action) {
        spaces::check_not_reserved(context.batch, &visitor, path)?;
    }
    let answer = visitor.told(act(context, command, &who))?;
    if let Some(tree) = tree {
        audit::note_change(context, tree, (command, &answer))?;
    }
    session::record(context, command, &who, &mut admitted, answer)?;
    Ok(answer)
}

fn act(context: &mut Context<'_, '_>, command: &ClientCommand, who: &TokenRow) -> Applied<Answer> {
    match &command.action {
        Action::PutFile(wanted) => put::put_file(context, who, wanted, &wanted.content),
        Action::PutStaged(wanted) => staging::put_staged(context, who, wanted),
        Action::AddReferences(wanted) => manifest::add_references(context, who, wanted),
        Action::AbandonManifest { manifest } => manifest::abandon(context, who, *manifest),
        Action::MakeDirectory(wanted) => directory::make_directory(context, who, wanted),
        Action::Delete(wanted) => delete::delete(context, who, wanted, None),
        Action::DeleteRest(begun, wanted) => delete::delete(context, who, wanted, Some(*begun)),
        Action::ReportDamaged { hash, copy } => content::report_damaged(context, who, hash, *copy),
        Action::Rename(wanted) => rename::rename(context, who, wanted),
        Action::Permit(wanted) => permissions::permit(context, who, wanted),
        Action::Sharing(wanted) => shares::change(context, (command.token, who), wanted),
        Action::Upload(wanted) => uploads::change(context, who, wanted),
        Action::Compose(wanted) => compose::compose(context, (command.token, who), wanted),
        Action::Discard(wanted) => refused::discard(context, (&command.token, who), wanted),
        Action::Administer(wanted) => tenants::administer(context, (&command.token, who), wanted),
    }
}

/// Returns the principal that a token identifies.
///
/// # Errors
/// `unauthenticated` if the token is unknown or has expired; `forbidden` if its tenant is suspended.
pub fn authenticate(rows: &dyn Rows, token: &super::command::TokenHash) -> Applied<TokenRow> {
    let Some(who) = read::<TokenRow>(rows, &keys::token(token))? else {
        return refuse(ErrorCode::Unauthenticated, "the bearer token is not known here");
    };
    if let Some(end) = who.ends_ms
        && end <= log_time(rows)?.max(rows.clock_ms())
    {
        let text = "the key has expired, or has had another secret for long enough: ask for a new one";
        return refuse(ErrorCode::Unauthenticated, text);
    }
    if who.is_suspended {
        let text =
            "the tenant is suspended: its keys open nothing until the cluster's administrator resumes it";
        return refuse(ErrorCode::Forbidden, text);
    }
    Ok(who)
}

/// Fails with `forbidden` unless the principal has write access.
pub(super) fn may_write(who: &TokenRow) -> Applied<()> {
    match who.access {
        Access::Write => Ok(()),
        Access::Read => refuse(ErrorCode::Forbidden, format!("principal {} may only read", who.principal)),
    }
}

fn tick(context: &mut Context<'_, '_>) -> Reply {
    let ms = advance(context.log_ms, context.wall_ms);
    if ms > context.log_ms {
        context.batch.put(keys::log_time(), &LogTimeRow { ms, version: context.version });
    }
    Reply::Ticked { log_ms: ms, behind_ms: context.wall_ms.saturating_sub(ms) }
}

/// Raises the state-machine version. It is never lowered, because rows of the newer version may already
/// exist.
fn agree_on(context: &mut Context<'_, '_>, version: u8) -> Result<Reply, RowsError> {
    let known = context.batch.known();
    if version > known {
        return Err(RowsError::Newer { in_use: version, known });
    }
    let is_news = version > context.version;
    if is_news {
        context.batch.put(keys::log_time(), &LogTimeRow { ms: context.log_ms, version });
    }
    Ok(Reply::Swept { done: is_news.into(), more: false })
}

/// Log time never decreases, and follows a clock jump only in bounded steps. A briefly wrong clock must not
/// expire every session.
fn advance(log_ms: u64, wall_ms: u64) -> u64 {
    wall_ms.clamp(log_ms, log_ms.saturating_add(LOG_TIME_JUMP_MAX.as_millis() as u64))
}

fn bootstrap(context: &mut Context<'_, '_>, wanted: &Bootstrap) -> Applied<Bootstrapped> {
    let name = wanted.tenant_name.as_str();
    if name.is_empty() || name.len() > hay_common::limits::SEGMENT_BYTES_MAX || name.contains(['/', '\0']) {
        return refuse(ErrorCode::InvalidArgument, format!("{name:?} can't be a tenant's name"));
    }
    let known = context.read::<TenantNameRow>(&keys::tenant_name(name))?;
    let tenant = known.map_or(wanted.tenant, |row| row.tenant);
    if known.is_none() {
        tenants::make(context, name, tenant, wanted.root);
    }
    let key = keys::token(&wanted.token);
    let there = context.read::<TokenRow>(&key)?;
    let is_new = there.is_none();
    let row = match there {
        Some(row) if row.tenant == tenant => row,
        Some(_) => return refuse(ErrorCode::InvalidArgument, "the token belongs to another tenant"),
        None => {
            let (principal, access) = (wanted.principal, Access::Write);
            let row = TokenRow { administrator: true, ..TokenRow::new(principal, tenant, access) };
            context.batch.put(key, &row);
            row
        }
    };
    tenants::name_first_key(context, wanted.token, &row)?;
    if is_new {
        audit::record(context, audit::new_administrator(&row))?;
    }
    Ok(Bootstrapped { tenant, principal: row.principal, created: known.is_none() })
}
