//! Applies one log command to a batch.

pub mod prefetch;
mod sweep;

use hay_common::error::{ErrorCode, Failure, Remedy};
use hay_common::ids::{PrincipalId, TenantId};

use crate::access::authentication::{authenticate_signer, require_write};
use crate::access::buckets::{self, Denials};
use crate::access::invitation::check_not_reserved;
use crate::access::link_policy;
use crate::access::{audit, permissions, scope};
use crate::command::description::{Description, describe};
use crate::command::{
    Action, Audited, Bootstrap, Bootstrapped, ClientCommand, Context, Details, Op, Proposal, Reply,
    client_command,
};
use crate::contents::directory_quota::counter;
use crate::contents::{
    backup, encryption, gc, leaves, losses, manifest, merge, references, spares, stored_backup,
};
use crate::features::principals::sign_in::Request;
use crate::features::principals::{credentials, sign_in};
use crate::features::session::{self, Admission};
use crate::features::{
    append, charging, compose, conversion, directory_quotas, events, leases, links, mirror_fences, offsite,
    presigned, public_links, refused, review, shares, staging, tenants, undo, uploads,
};
use crate::rows::log_state::{next_log_time, supported_log_row};
use crate::rows::{Batch, OpResult, Refusal, RenameOverlay, RowsError, refuse};
use crate::s3::{self, lifecycle};
use crate::schema::public_links::FILES_SINCE;
use crate::schema::values::{
    Access, Actor, Answer, LogTimeRow, ObjectOperation, SessionRow, TenantNameRow, TokenRow,
};
use crate::schema::{jobs, keys};
use crate::tree::{
    self, delete, directory, feed, hints, labels, pending_renames, put, rename, saved, user_metadata,
};

/// Applies `proposal` to `batch`. A refused command leaves the batch unchanged, except for recording the
/// copies that it supplied: see [`collect_unused_copies`].
///
/// # Errors
/// Fails only if rows cannot be read. The command is then neither applied nor refused.
pub fn apply(batch: &mut Batch<'_>, proposal: &Proposal) -> Result<Reply, RowsError> {
    let log_row = supported_log_row(batch, batch.max_version())?;
    let LogTimeRow { ms: mut log_ms, version, ship_epoch, rules_epoch } = log_row;
    if log_ms == 0 {
        // The very first command sets the log time, so that no expiry is computed from 1970.
        log_ms = proposal.wall_ms;
        batch.put(keys::log_time(), &LogTimeRow { ms: log_ms, ..log_row });
    }
    let wall_ms = proposal.wall_ms;
    batch.set_clock(wall_ms);
    let mut context = Context {
        batch,
        wall_ms,
        original_ms: None,
        log_ms,
        version,
        ship_epoch,
        rules_epoch,
        audited_caller: None,
        across_tenants: false,
        details: Details::default(),
        options: Default::default(),
        labels: None,
        suggested_type: None,
        actor: Actor::System,
        client_address: None,
        is_link: false,
        scope: None,
        mirror_run: None,
        operation: ObjectOperation::Put,
        counters: None,
        deferred_releases: Vec::new(),
        changed_quotas: Vec::new(),
    };
    let reply = dispatch(&mut context, &proposal.op);
    context.batch.set_overlay(None);
    let reply = match proposal.op {
        // These rows are the tree itself, not changes to it.
        Op::Load { .. } => reply,
        _ => reply.and_then(|reply| finish(&mut context, proposal).map(|()| reply)),
    };
    match &reply {
        Ok(_) => {
            if let Some(counters) = context.counters {
                context.batch.put(keys::counters(), &counters);
            }
            context.batch.commit();
        }
        Err(_) => context.batch.rollback(),
    }
    reply
}

/// Updates what depends on the rows that a command has changed.
fn finish(context: &mut Context<'_, '_>, proposal: &Proposal) -> Result<(), RowsError> {
    // A client's command was counted while it could still be refused.
    if client_command(proposal).is_none() {
        counter::update(context)?;
    }
    saved::capture::preserve_changed(context)?;
    tree::quota_events::record(context)
}

fn dispatch(context: &mut Context<'_, '_>, op: &Op) -> Result<Reply, RowsError> {
    match op {
        Op::Client(command) => run_client_command(context, command, None).map(Reply::Client),
        Op::ClientInTree { tree, command } => {
            run_client_command(context, command, Some(*tree)).map(Reply::Client)
        }
        Op::OpenSessions { sessions } => {
            run_or_rollback(context, |c| session::open(c, sessions)).map(Reply::Sessions)
        }
        Op::Bootstrap(request) => {
            run_or_rollback(context, |c| bootstrap(c, request)).map(Reply::Bootstrapped)
        }
        Op::SignIn { request, new_user } => {
            apply_sign_in(context, &Request::Shared((**request).clone()), *new_user)
        }
        Op::TokenSignIn { request, new_user, .. } => {
            apply_sign_in(context, &Request::Token((**request).clone()), *new_user)
        }
        Op::Tick => Ok(tick(context)),
        Op::Drain => sweep::drain(context),
        Op::Expire => sweep::expire(context),
        Op::MarkGarbage { grace_ms, max } => gc::mark_garbage(context, *grace_ms, *max),
        Op::RemoveCopies { copies } => gc::remove_copies(context, copies),
        Op::Merge(request) => merge::merge(context, request),
        Op::Reinstate { tenant, hash, spare, current } => {
            spares::reinstate(context, *tenant, hash, *spare, *current)
        }
        Op::ClearTenants => sweep::clear_tenants(context),
        Op::MoveEntries { tenant, entries } => pending_renames::move_entries(context, *tenant, *entries),
        Op::SweepSaved { tenant, tasks, entries } => saved::sweep::apply(context, *tenant, tasks, *entries),
        Op::ExpireChanges { kept_ms, max } => feed::expire(context, *kept_ms, *max),
        Op::ExpireFeed { tenant, kept_ms, max } => feed::expire_tenant(context, *tenant, *kept_ms, *max),
        Op::UpdateMergeQueue { copies, is_queued } => Ok(merge::update_queue(context, copies, *is_queued)),
        Op::SaveCursor { family, partition, cursor } => {
            context.batch.put(jobs::cursor(*family, *partition), cursor);
            Ok(Reply::Progress { done: 1, more: false })
        }
        Op::BeginBackup { id, keep_ms } => backup::begin(context, *id, *keep_ms),
        Op::ReleaseBackup { id } => backup::release(context, *id),
        Op::Unpin { max } => backup::unpin(context, *max),
        Op::StoreBackupPart { id, number, copy } => stored_backup::store(context, *id, *number, copy),
        Op::Pack { packed } => staging::pack(context, packed.iter().map(|packed| (packed, None))),
        Op::PackFiles { packed } => {
            staging::pack(context, packed.iter().map(|(packed, file)| (packed, file.as_ref())))
        }
        Op::RefreshHints { tenant, paths, scan } => hints::refresh(context, *tenant, paths, scan.as_ref()),
        Op::Load { rows } => {
            for (key, value) in rows {
                context.batch.move_row(key.clone(), key.clone(), value.clone());
            }
            Ok(Reply::Progress { done: rows.len() as u64, more: false })
        }
        Op::ActivateVersion { version } => activate_version(context, *version),
        Op::Audited(Audited { token, request, op }) => {
            context.audited_caller = Some((*token, *request));
            dispatch(context, op)
        }
        Op::RecordLegacyDenials { denied, kept_max } => {
            audit::record_legacy_denials(context, denied, *kept_max)
        }
        Op::RecordDenials { denials, kept_max } => audit::record_denials(context, denials, *kept_max),
        Op::ExpireAudit { kept_ms, max } => audit::expire(context, *kept_ms, *max),
        Op::RecordRead(read) => audit::record_read(context, read),
        Op::RecordReads { tree, reads } => audit::record_reads(context, *tree, reads, ""),
        Op::RecordLinkReads { tree, reads } => {
            audit::record_reads(context, *tree, reads, "presigned URL or public link")
        }
        Op::Meter(request) => charging::apply(context, request),
        Op::RecordTraffic(report) => charging::traffic::record(context, report),
        Op::KeyMaintenance(result) => encryption::apply_key_maintenance(context, result),
        Op::ReencryptSecrets(secrets) => tenants::store_reencrypted(context, secrets),
        Op::Conversion(step) => {
            let is_applied = run_or_rollback(context, |c| conversion::background::apply(c, step))?.is_ok();
            if !is_applied {
                conversion::background::collect_refused(context, step)?;
            }
            Ok(Reply::Progress { done: is_applied.into(), more: false })
        }
        Op::RecordKeyUses(uses) => tenants::key_state::record_uses(context, uses),
        Op::CountQuota { tenant, rows } => directory_quotas::count(context, *tenant, *rows),
        Op::DedupLeaf { tenant, manifest } => leaves::dedup_leaf(context, *tenant, *manifest),
        Op::Lifecycle(request) => {
            context.actor = Actor::Lifecycle;
            let removed = run_or_rollback(context, |c| lifecycle::expire(c, request))?;
            if let Err(failure) = &removed {
                tracing::warn!(tenant = %request.tenant, error = %failure, "lifecycle command refused");
            }
            Ok(Reply::Progress { more: removed.is_err(), done: removed.unwrap_or_default() })
        }
        Op::RecordLosses(changes) => losses::apply(context, changes),
        Op::Offsite(op) => offsite::apply(context, op).map(Reply::from),
        Op::AdvanceWebhook { tenant, target, checkpoint } => {
            events::advance(context, *tenant, target, checkpoint)
        }
        Op::Detailed(details, op) => {
            context.details = *details;
            dispatch(context, op)
        }
        Op::WithOptions { options, suggested_type, op } => {
            context.options = *options;
            context.suggested_type.clone_from(suggested_type);
            dispatch(context, op)
        }
        Op::WithLabels(labels, op) => {
            context.labels = Some((**labels).clone());
            dispatch(context, op)
        }
        Op::ThroughLink(op) => {
            context.is_link = true;
            dispatch(context, op)
        }
        Op::Scoped(scope, op) => {
            context.scope = Some(*scope);
            dispatch(context, op)
        }
        Op::FromMirror(run, op) => {
            context.mirror_run = Some(*run);
            dispatch(context, op)
        }
        Op::AcrossTenants(op) => {
            context.across_tenants = true;
            dispatch(context, op)
        }
    }
}

fn apply_sign_in(
    context: &mut Context<'_, '_>,
    request: &Request,
    new_user: PrincipalId,
) -> Result<Reply, RowsError> {
    run_or_rollback(context, |c| sign_in::apply(c, request, new_user)).map(Reply::Client)
}

/// Runs an operation and rolls back its writes if it is refused.
fn run_or_rollback<T>(
    context: &mut Context<'_, '_>,
    operation: impl FnOnce(&mut Context<'_, '_>) -> OpResult<T>,
) -> Result<Result<T, Failure>, RowsError> {
    let result = operation(context);
    let discarded_key = context.batch.take_misplaced();
    match result {
        Ok(_) if discarded_key.is_some() => {
            let key = discarded_key.unwrap_or_default();
            tracing::error!(key = %key.escape_ascii(), "command rolled back: unreachable row");
            context.rollback();
            Ok(Err(Failure::new(
                ErrorCode::Internal,
                "internal error: the command was rolled back because it would have lost an entry; see \
                 the filer's log",
            )))
        }
        Ok(result) => Ok(Ok(result)),
        Err(Refusal::Failure(failure)) => {
            context.rollback();
            Ok(Err(failure))
        }
        Err(Refusal::Rows(error)) => Err(error),
    }
}

/// Applies or refuses a client command.
fn run_client_command(
    context: &mut Context<'_, '_>,
    command: &ClientCommand,
    tree: Option<TenantId>,
) -> Result<Result<Answer, Failure>, RowsError> {
    let answer = run_or_rollback(context, |context| {
        let answer = apply_client_command(context, command, tree)?;
        tree::mirror_fences::enforce(context, &command.action)?;
        counter::enforce(context)?;
        Ok(answer)
    })?;
    // `SequencePassed` means that the sequence number is too old to tell whether the command was applied.
    if let Err(refused) = &answer
        && refused.code != ErrorCode::SequencePassed
    {
        let is_client_error = refused.code.remedy() == Remedy::FixRequest;
        // After a transient error the client resends the same command, which may then succeed. After a source
        // file has changed, it builds a new command instead.
        let is_final = (is_client_error || refused.code == ErrorCode::SourceChanged) && command.sequence > 0;
        let bytes =
            collect_unused_copies(context, command, is_final.then_some(Answer::Refused(refused.code)))?;
        // The error `IsLink` is not the client's fault: the gateway retries at the link's target.
        if is_client_error && refused.code != ErrorCode::IsLink {
            refused::count_refused(context, &command.token, bytes)?;
        }
    }
    Ok(answer)
}

/// Queues the new copies of a refused or redundant command for garbage collection, and returns their size in
/// bytes.
///
/// `answer` is the final reply, which is stored for any retry. With `None`, a retry may still succeed while
/// the session lives, so the copies are kept until the session ends.
fn collect_unused_copies(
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
    // The copies can be collected from this log time on.
    let until_ms = match answer {
        Some(answer) => {
            session::store_answer(context, command, &mut session, &answer)?;
            context.log_ms
        }
        None => session.expires_ms,
    };
    let mut bytes = 0;
    for chunk in chunks {
        bytes += references::queue_unused(context, chunk, until_ms)?;
    }
    Ok(bytes)
}

fn apply_client_command(
    context: &mut Context<'_, '_>,
    command: &ClientCommand,
    tree: Option<TenantId>,
) -> OpResult<Answer> {
    feed::actors::attribute(context, command)?;
    if let (Action::S3(request), None) = (&command.action, tree) {
        return s3::apply(context, command, request);
    }
    let requester = match (&command.action, tree) {
        // A session makes its requests with the key's token, so it inherits the key's policy.
        (Action::RecordSession(_), None) => {
            let auth = authenticate_signer(context.batch, &command.token)?;
            permissions::Requester::in_tree(auth, auth.tenant)
        }
        _ => permissions::identify(context.batch, context.caller(command.token, tree))?,
    };
    let auth = requester.auth;
    let overlay = RenameOverlay::load(context.batch, auth.tenant)?;
    context.batch.set_overlay(overlay);
    let mut admitted = match session::admit(context, command, &auth)? {
        Admission::Answered(answer) => return Ok(answer),
        Admission::Idempotent(answer) => {
            let bytes = collect_unused_copies(context, command, Some(answer))?;
            refused::count_refused(context, &command.token, bytes)?;
            return Ok(answer);
        }
        Admission::New(admitted) => admitted,
    };
    let description = describe(&command.action);
    scope::check_action(context, &requester, &command.action)?;
    check_action(context, &requester, &description)?;
    let answer = requester.redact(apply_action(context, command, &requester))?;
    if let Some(tree) = tree {
        audit::record_write(context, tree, command.token, description.record, &answer)?;
    }
    session::record(context, command, &auth, &mut admitted, answer)?;
    Ok(answer)
}

/// Runs the checks that an action's description asks for. Their order decides which error a caller gets.
fn check_action(
    context: &Context<'_, '_>,
    requester: &permissions::Requester,
    description: &Description<'_>,
) -> OpResult<()> {
    // Use the wall clock if log time lags, so that an expired grant does not become valid again after
    // downtime.
    requester.authorize_action(context.batch, description.needs, context.wall_ms.max(context.log_ms))?;
    if description.changes_tree {
        require_write(&requester.auth)?;
    }
    Denials::new(context.batch, requester).check_action(description.policy, context.version)?;
    if let Some(path) = description.paths.destination() {
        check_not_reserved(context.batch, requester, path)?;
    }
    if let Some(path) = description.paths.edited() {
        leases::check_options(context, &requester.auth, path)?;
        labels::check_stated(context.batch, requester, path, context.labels.as_ref())?;
    }
    Ok(())
}

fn apply_action(
    context: &mut Context<'_, '_>,
    command: &ClientCommand,
    requester: &permissions::Requester,
) -> OpResult<Answer> {
    let auth = &requester.auth;
    match &command.action {
        Action::PutFile(request) => put::put_file(context, auth, request, &request.content),
        Action::PutStaged(request) => staging::put_staged(context, auth, request),
        Action::AddReferences(request) => manifest::add_references(context, auth, request),
        Action::AddCreditedReferences { request, credit_bytes } => {
            manifest::add_credited(context, auth.tenant, request, None, *credit_bytes).map(|()| Answer::Added)
        }
        Action::AbandonManifest { manifest } => manifest::abandon(context, auth, *manifest),
        Action::MakeDirectory(request) => directory::make_permanent_directory(context, auth, request),
        Action::Delete(request) => delete::delete(context, auth, request, None),
        Action::ContinueDelete(directory_id, request) => {
            delete::delete(context, auth, request, Some(*directory_id))
        }
        Action::ReportDamaged { hash, copy } => references::report_damaged(context, auth, hash, *copy),
        Action::Rename(request) => {
            let answer = rename::rename(context, auth, request)?;
            if requester.is_foreign() {
                links::on_foreign_rename(context, auth.tenant, &request.to)?;
            }
            Ok(answer)
        }
        Action::SetPermission(request) => {
            let answer = permissions::apply_set_permission(context, requester, request)?;
            if matches!(request.change, permissions::PermissionChange::Revoke { .. }) {
                leases::holders::end_revoked(context, auth.tenant)?;
            }
            Ok(answer)
        }
        Action::Sharing(request) => shares::change(context, command.token, auth, request),
        Action::Upload(uploads::UploadOp::AbortOther(id)) => {
            crate::s3::other_uploads::abort(context, auth.tenant, id)
        }
        Action::Upload(request) => {
            let uploader = scope::as_uploader(context.scope, auth);
            uploads::change(context, &uploader, request)
        }
        Action::Compose(request) => compose::compose(context, command.token, requester, request),
        Action::Append(file, extension) => {
            append::append(context, command.token, requester, file, &file.content, extension)
        }
        Action::AppendStaged(request, extension) => {
            let last = staging::stage_content(context, auth, request, None)?;
            append::append(context, command.token, requester, &request.file, &last, extension)
        }
        Action::Discard(request) => refused::discard(context, &command.token, auth, request),
        Action::Administer(request) => tenants::administer(context, &command.token, auth, request),
        Action::Lease(op) => leases::apply(context, command.token, requester, op).map(Answer::Lease),
        Action::Undo(step) => undo::apply(context, command.token, requester, step).map(Answer::Undo),
        Action::UpdateMetadata(request) => user_metadata::update(context, requester, request),
        Action::RecordSession(session) => credentials::record_session(context, auth, session),
        Action::Presigned(event) => {
            presigned::record(context, auth, event)?;
            public_links::policy::check_presigned(context, requester, event).map(|()| Answer::Done)
        }
        Action::NarrowToken(event) => {
            presigned::record_token(context, auth, event)?;
            public_links::policy::check_presigned(context, requester, &event.grant).map(|()| Answer::Done)
        }
        Action::CreatePublicLink { event, label, .. } => {
            public_links::create(context, command.token, requester, event, label, None)
        }
        Action::CreateProtectedLink { event, label, password, .. } => {
            public_links::create(context, command.token, requester, event, label, Some(*password))
        }
        Action::RevokePublicLink { id, .. } => public_links::revoke(context, command.token, requester, *id),
        Action::Review(change) => review::apply(context, command.token, requester, change),
        Action::MirrorFence(request) => mirror_fences::apply(context, requester, request),
        Action::ReplaceCopy(chunk) => conversion::replace_copy(context, auth, chunk),
        Action::S3(_) => refuse(ErrorCode::InvalidArgument, "an S3 command names a bucket, not a tree"),
    }
}

fn tick(context: &mut Context<'_, '_>) -> Reply {
    let ms = next_log_time(context.log_ms, context.wall_ms);
    if ms > context.log_ms {
        context.batch.put(keys::log_time(), &LogTimeRow { ms, ..context.log_row() });
    }
    Reply::Ticked { log_ms: ms, behind_ms: context.wall_ms.saturating_sub(ms) }
}

/// Raises the state-machine version. It is never lowered, because rows of the newer version may already
/// exist.
fn activate_version(context: &mut Context<'_, '_>, version: u8) -> Result<Reply, RowsError> {
    let supported = context.batch.max_version();
    if version > supported {
        return Err(RowsError::Newer { active: version, supported });
    }
    let is_raised = version > context.version;
    if is_raised {
        context.batch.put(keys::log_time(), &LogTimeRow { version, ..context.log_row() });
    }
    if context.version < hints::SINCE && version >= hints::SINCE {
        hints::start_scan(context)?;
    }
    if context.version < mirror_fences::SINCE && version >= mirror_fences::SINCE {
        mirror_fences::upgrade::convert_statements(context)?;
    }
    if context.version < link_policy::DEFAULT_SINCE && version >= link_policy::DEFAULT_SINCE {
        public_links::policy_upgrade::apply_default(context)?;
    }
    if context.version < FILES_SINCE && version >= FILES_SINCE {
        public_links::upgrade::bind_links(context)?;
    }
    tree::event_cursors::on_activation(context, version)?;
    buckets::on_activation(context, version);
    Ok(Reply::Progress { done: is_raised.into(), more: false })
}

fn bootstrap(context: &mut Context<'_, '_>, request: &Bootstrap) -> OpResult<Bootstrapped> {
    let name = request.tenant_name.as_str();
    if name.is_empty() || name.len() > hay_common::limits::SEGMENT_BYTES_MAX || name.contains(['/', '\0']) {
        return refuse(ErrorCode::InvalidArgument, format!("invalid tenant name {name:?}"));
    }
    let name_row = context.read::<TenantNameRow>(&keys::tenant_name(name))?;
    let tenant = name_row.map_or(request.tenant, |row| row.tenant);
    if name_row.is_none() {
        tenants::insert_tenant(context, name, tenant, request.root);
    }
    let key = keys::token(&request.token);
    let existing = context.read::<TokenRow>(&key)?;
    let is_new = existing.is_none();
    let row = match existing {
        Some(row) if row.tenant == tenant => row,
        Some(_) => return refuse(ErrorCode::InvalidArgument, "the token belongs to another tenant"),
        None => {
            let (principal, access) = (request.principal, Access::Write);
            let row = TokenRow { administrator: true, ..TokenRow::new(principal, tenant, access) };
            // A provisioner could otherwise revoke this key.
            tenants::provisioners::detach(context, tenant, name)?;
            context.batch.put(key, &row);
            row
        }
    };
    tenants::ensure_bootstrap_key(context, request.token, &row)?;
    if is_new {
        let (chain, event) = audit::administrator_event(&row);
        audit::record(context, chain, event)?;
    }
    Ok(Bootstrapped { tenant, principal: row.principal, created: name_row.is_none() })
}
