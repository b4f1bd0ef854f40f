//! How the state machine handles each administrative [`Change`]: the version that it requires, the function
//! that applies it, and the answers that it can produce.

use hay_common::audit::Stream;
use hay_metadata::namespaces::NamespaceOp;
use hay_metadata::principals::PrincipalChange;

use super::{create, delete_tenant, lifecycle, secrets, tenant_not_found};
use crate::apply::{Context, OpResult};
use crate::command::TokenHash;
use crate::limits::AUDIT_PERMISSIONS_KEPT_MAX;
use crate::schema::keys;
use crate::schema::values::{Answer, TokenRow};
use crate::{audit, charging, chunking, encryption, principals, shared_namespaces};

pub use hay_metadata::tenants::{Administer, Change};

/// The minimum state-machine version required to propose `change`.
pub fn required_version(change: &Change) -> u8 {
    match change {
        Change::CreateTenant { .. }
        | Change::DeleteTenant { .. }
        | Change::CreateKey { .. }
        | Change::RevokeKey { .. }
        | Change::SetQuota { .. } => 1,
        Change::Principals {
            change: PrincipalChange::AddIdentity { .. } | PrincipalChange::RemoveIdentity { .. },
            ..
        } => principals::identities::SINCE,
        Change::Principals { .. }
        | Change::MakeKey(_)
        | Change::RotateKey { .. }
        | Change::SuspendTenant { .. }
        | Change::ResumeTenant { .. }
        | Change::RenameTenant { .. } => principals::SINCE,
        Change::Namespace(_) => shared_namespaces::SINCE,
        Change::SetCharging { .. } => charging::SINCE,
        Change::Encryption(_) => encryption::SINCE,
        Change::Chunking(_) => chunking::SINCE,
    }
}

/// Authorises, applies and audits an administrative change.
pub(crate) fn administer(
    context: &mut Context<'_, '_>,
    (token, auth): (&TokenHash, &TokenRow),
    request: &Administer,
) -> OpResult<Answer> {
    principals::authorize_change(context.batch, auth, &request.change)?;
    let (chain, event) = audit::change_event(context, auth, &request.change)?;
    let answer = apply(context, (token, auth), &request.change)?;
    match chain.stream {
        // Managers can make these changes without limit, so the stream is bounded.
        Stream::Permissions => audit::record_bounded(context, (chain, event), AUDIT_PERMISSIONS_KEPT_MAX)?,
        _ => audit::record(context, (chain, event))?,
    }
    Ok(answer)
}

fn apply(
    context: &mut Context<'_, '_>,
    (token, auth): (&TokenHash, &TokenRow),
    change: &Change,
) -> OpResult<Answer> {
    match change {
        Change::Principals { tenant, change } => principals::change(context, auth, *tenant, change),
        Change::Namespace(request) => shared_namespaces::change(context, auth, request),
        Change::CreateTenant { name, tenant, root } => create(context, name, *tenant, *root),
        Change::DeleteTenant { tenant } => delete_tenant(context, token, *tenant),
        Change::SuspendTenant { tenant } => lifecycle::suspend(context, token, *tenant, true),
        Change::ResumeTenant { tenant } => lifecycle::suspend(context, token, *tenant, false),
        Change::RenameTenant { tenant, name } => lifecycle::rename(context, token, *tenant, name),
        Change::CreateKey { tenant, name, principal, token, access } => {
            let (principal, tenant, access) = (*principal, *tenant, *access);
            let row = TokenRow::new(principal, tenant, access);
            secrets::create(context, name, (*token, None), &row)?;
            Ok(Answer::Key { id: principal })
        }
        Change::MakeKey(request) => secrets::create_rotatable(context, request),
        Change::RotateKey { tenant, name, secret, overlap_ms } => {
            secrets::rotate(context, (*tenant, name), secret, *overlap_ms)
        }
        Change::SetQuota { tenant, quota } => {
            // Shared namespaces have quotas too.
            if !context.exists(&keys::tenant(*tenant))? {
                return tenant_not_found(*tenant);
            }
            context.update_usage(*tenant, |u| u.quota = *quota)?;
            Ok(Answer::Done)
        }
        Change::SetCharging { mode } => {
            charging::set(context, *mode)?;
            Ok(Answer::Done)
        }
        Change::Encryption(request) => encryption::set(context, auth, request),
        Change::Chunking(request) => chunking::set(context, auth, request),
        Change::RevokeKey { tenant, name } => secrets::revoke(context, token, *tenant, name),
    }
}

/// Whether `answer` is a possible reply to `change`.
pub fn is_valid_answer(change: &Change, answer: &Answer) -> bool {
    match change {
        Change::CreateTenant { .. }
        | Change::DeleteTenant { .. }
        | Change::SuspendTenant { .. }
        | Change::ResumeTenant { .. }
        | Change::RenameTenant { .. } => matches!(answer, Answer::Tenant { .. }),
        Change::Namespace(request) if matches!(request.op, NamespaceOp::Create(_) | NamespaceOp::Delete) => {
            matches!(answer, Answer::Tenant { .. })
        }
        Change::CreateKey { .. } | Change::Principals { change: PrincipalChange::Create { .. }, .. } => {
            matches!(answer, Answer::Key { .. })
        }
        Change::MakeKey(_) | Change::RotateKey { .. } => matches!(answer, Answer::Secret { .. }),
        Change::Principals { .. }
        | Change::Namespace(_)
        | Change::RevokeKey { .. }
        | Change::SetQuota { .. }
        | Change::SetCharging { .. }
        | Change::Encryption(_)
        | Change::Chunking(_) => *answer == Answer::Done,
    }
}
