//! How the state machine handles each administrative [`Change`]: the function that applies it, and its
//! audit event.

use hay_common::audit::{Action, CLUSTER, Chain, Event, Stream};
use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;
use hay_metadata::keys::{Access, NewKey};
use hay_metadata::namespaces::{ChangeNamespace, NamespaceOp, NewMember};
use hay_metadata::policies::{SetChunking, SetEncryption};
use hay_metadata::principals::{PrincipalChange, PrincipalKind, PrincipalRef, Role};
use hay_metadata::tenants::Quota;

use super::{
    declarations, delete_tenant, imported, key_state, lifecycle, provisioners, rate_limits, secrets, weights,
};
use crate::access::accounts::{existing_tenant, is_user_key, tenant_not_found};
use crate::access::audit::{self, INACTIVE_MOUNTS_SINCE, attribute_to, in_permissions_stream, new_event};
use crate::command::{Context, TokenHash};
use crate::contents::{chunking, distinct, encryption};
use crate::features::leases::holders::end_revoked;
use crate::features::{charging, directory_quotas, events, principals, public_links, shared_namespaces};
use crate::limits::AUDIT_PERMISSIONS_KEPT_MAX;
use crate::rows::{OpResult, RowsError, refuse};
use crate::schema::keys;
use crate::schema::shared_namespaces::{SharedNamespaceRow, member as member_key, namespace_key};
use crate::schema::values::{Answer, KeyRow, TenantRow, TokenRow};
use crate::tree::audited;

pub use hay_metadata::tenants::{Administer, Change};

/// Authorises, applies and audits an administrative change.
pub(crate) fn administer(
    context: &mut Context<'_, '_>,
    token: &TokenHash,
    auth: &TokenRow,
    request: &Administer,
) -> OpResult<Answer> {
    principals::authorize_change(context.batch, auth, &request.change)?;
    // Only the first step of a scan is audited, because a large tenant needs thousands.
    if let Change::SetQuotaCount { tenant, is_distinct: true } = request.change
        && distinct::is_scanning(context.batch, tenant)?
    {
        return apply(context, token, auth, &request.change);
    }
    let (chain, event) = change_event(context, auth, &request.change)?;
    let answer = apply(context, token, auth, &request.change)?;
    match chain.stream {
        // Managers can make these changes without limit, so the stream is bounded.
        Stream::Permissions => audit::record_bounded(context, chain, event, AUDIT_PERMISSIONS_KEPT_MAX)?,
        _ => audit::record(context, chain, event)?,
    }
    Ok(answer)
}

fn apply(
    context: &mut Context<'_, '_>,
    token: &TokenHash,
    auth: &TokenRow,
    change: &Change,
) -> OpResult<Answer> {
    match change {
        Change::Principals { tenant, change } => {
            let answer = principals::change(context, auth, *tenant, change)?;
            if !change.grows() {
                end_revoked(context, *tenant)?;
            }
            Ok(answer)
        }
        Change::Namespace(request) => shared_namespaces::change(context, auth, request),
        Change::CreateTenant { name, tenant, root } => {
            provisioners::create_tenant(context, auth, name, *tenant, *root)
        }
        Change::CreateProvisioner { name, tenant, root } => {
            provisioners::create_provisioner(context, name, *tenant, *root)
        }
        Change::SetProvisioner { tenant, provisioner } => {
            provisioners::assign(context, token, *tenant, *provisioner)
        }
        Change::DeleteTenant { tenant } => delete_tenant(context, token, *tenant),
        Change::SuspendTenant { tenant } => lifecycle::set_suspended(context, token, *tenant, true),
        Change::ResumeTenant { tenant } => lifecycle::set_suspended(context, token, *tenant, false),
        Change::RenameTenant { tenant, name } => lifecycle::rename(context, token, *tenant, name),
        Change::CreateKey { tenant, name, principal, token, access } => {
            let (principal, tenant, access) = (*principal, *tenant, *access);
            let row = TokenRow::new(principal, tenant, access);
            secrets::create(context, name, *token, None, &row)?;
            Ok(Answer::Key { id: principal })
        }
        // `MakeKey` is the newer form of `CreateKey`: its secret has an access key id and an encrypted copy.
        Change::MakeKey(request) => secrets::create_rotatable(context, request, None),
        Change::ImportKey { key, access_key_id } => imported::import_key(context, key, access_key_id, None),
        Change::MakeKeyWithPolicy { key, access_key_id, policy } => match access_key_id {
            Some(id) => imported::import_key(context, key, id, Some(policy)),
            None => secrets::create_rotatable(context, key, Some(policy)),
        },
        Change::MakeUserWithKey { key, policy } => {
            create_holder(context, token, auth, key)?;
            secrets::create_rotatable(context, key, policy.as_deref())
        }
        Change::SetDirectoryQuota { tenant, path, limit_bytes } => {
            directory_quotas::set(context, auth, *tenant, path, *limit_bytes)
        }
        Change::ReplaceSecret { tenant, name, user, secret } => {
            imported::replace_secret(context, *tenant, name, user.as_deref(), secret)
        }
        Change::CreateInitialBucket { name, entry_id } => {
            imported::create_bucket(context, auth, name, *entry_id)
        }
        Change::RotateKey { tenant, name, secret, overlap_ms } => {
            secrets::rotate(context, *tenant, name, secret, *overlap_ms)
        }
        Change::SetQuota { tenant, quota } => {
            // Shared namespaces have quotas too.
            if !context.exists(&keys::tenant(*tenant))? {
                return tenant_not_found(*tenant);
            }
            context.update_usage(*tenant, |u| u.quota = *quota)?;
            Ok(Answer::Done)
        }
        Change::SetQuotaCount { tenant, is_distinct } => {
            existing_tenant(context.batch, *tenant)?;
            match is_distinct {
                true => distinct::scan(context, *tenant)?,
                false => context.update_usage(*tenant, |usage| usage.distinct = None)?,
            }
            Ok(Answer::Done)
        }
        Change::SetRateLimits { tenant, limits } => rate_limits::set(context, *tenant, *limits),
        Change::SetWeight { tenant, weight } => weights::set(context, *tenant, *weight),
        Change::AuditDirectory { tenant, path, is_on } => audited::set(context, auth, *tenant, path, *is_on),
        Change::SetLinkPolicy { tenant, creators, lifetime_s_max } => {
            public_links::policy::set(context, auth, *tenant, *creators, *lifetime_s_max)
        }
        Change::SetCharging { mode } => {
            charging::set(context, *mode)?;
            Ok(Answer::Done)
        }
        Change::Encryption(request) => encryption::set(context, auth, request),
        Change::Chunking(request) => chunking::set(context, auth, request),
        Change::Events(change) => events::change(context, token, auth, change),
        Change::Declare(request) => declarations::declare(context, token, auth, request),
        Change::RevokeKey { tenant, name } => secrets::revoke(context, token, *tenant, name),
        Change::SetKeyDisabled { tenant, name, is_disabled } => {
            key_state::set_disabled(context, token, *tenant, name, *is_disabled)
        }
    }
}

/// Creates the user of a new key. That is authorised and audited as a change of its own.
fn create_holder(
    context: &mut Context<'_, '_>,
    token: &TokenHash,
    auth: &TokenRow,
    key: &NewKey,
) -> OpResult<Answer> {
    let Some(name) = key.user.clone() else {
        return refuse(ErrorCode::InvalidArgument, "the new user has no name; set `user`");
    };
    let create = PrincipalChange::Create { id: key.principal, name, kind: PrincipalKind::User(Role::Member) };
    let change = Change::Principals { tenant: key.tenant, change: create };
    administer(context, token, auth, &Administer { change, idempotency: None })
}

/// Returns the event for an administrative change made by `auth`. Call this before applying the change, which
/// may delete rows that the event names.
fn change_event(
    context: &Context<'_, '_>,
    auth: &TokenRow,
    change: &Change,
) -> Result<(Chain, Event), RowsError> {
    let name_of = |tenant: &TenantId| -> Result<String, RowsError> {
        let row = context.read::<TenantRow>(&keys::tenant(*tenant))?;
        Ok(row.map(|row| row.name).unwrap_or_default())
    };
    // Set for changes that a tenant's managers can also make, without limit. These go to the permissions
    // stream.
    let mut is_manager_action = false;
    let namespace: Option<TenantId>;
    let (tenant, event) = match change {
        Change::CreateTenant { name, tenant, .. } => (tenant, new_event(Action::CreateTenant, name.clone())),
        Change::CreateProvisioner { name, tenant, .. } => {
            let detail = "provisioner".to_owned();
            (tenant, Event { detail, ..new_event(Action::CreateTenant, name.clone()) })
        }
        Change::SetProvisioner { tenant, provisioner } => {
            let detail = provisioner.map_or_else(|| "none".to_owned(), |id| format!("tenant {id}"));
            (tenant, Event { detail, ..new_event(Action::SetProvisioner, name_of(tenant)?) })
        }
        Change::DeleteTenant { tenant } => (tenant, new_event(Action::DeleteTenant, name_of(tenant)?)),
        Change::SuspendTenant { tenant } => (tenant, new_event(Action::SuspendTenant, name_of(tenant)?)),
        Change::ResumeTenant { tenant } => (tenant, new_event(Action::ResumeTenant, name_of(tenant)?)),
        Change::RenameTenant { tenant, name } => {
            let detail = format!("to {name}");
            (tenant, Event { detail, ..new_event(Action::RenameTenant, name_of(tenant)?) })
        }
        Change::CreateKey { tenant, name, principal, access, .. } => {
            let detail = format!("principal {principal} may {}", describe_access(*access));
            (tenant, Event { detail, ..new_event(Action::CreateKey, name.clone()) })
        }
        Change::MakeKey(key)
        | Change::ImportKey { key, .. }
        | Change::MakeKeyWithPolicy { key, .. }
        | Change::MakeUserWithKey { key, .. } => {
            let NewKey { tenant, name, user, principal, access, secret, .. } = key;
            let id = if let Change::ImportKey { access_key_id, .. }
            | Change::MakeKeyWithPolicy { access_key_id: Some(access_key_id), .. } = change
            {
                format!("{access_key_id} (imported)")
            } else {
                is_manager_action = user.is_some();
                secret.id.0.simple().to_string()
            };
            let holder = match user {
                Some(user) => format!("user {user}"),
                None => format!("principal {principal}"),
            };
            let mut detail = format!("{holder} may {}, access key {id}", describe_access(*access));
            if let Change::MakeKeyWithPolicy { policy, .. }
            | Change::MakeUserWithKey { policy: Some(policy), .. } = change
            {
                detail = format!("{detail}, policy {}", audit::describe_policy(&policy.text));
            }
            (tenant, Event { detail, ..new_event(Action::CreateKey, name.clone()) })
        }
        Change::ReplaceSecret { tenant, name, secret, .. } => {
            let id = imported::id_text(context, secret.id)?.unwrap_or_default();
            let detail = format!("secret replaced, access key {id} (imported)");
            (tenant, Event { detail, ..new_event(Action::RotateKey, name.clone()) })
        }
        Change::RevokeKey { tenant, name }
        | Change::RotateKey { tenant, name, .. }
        | Change::SetKeyDisabled { tenant, name, .. } => {
            let row = context.read::<KeyRow>(&keys::tenant_key(*tenant, name))?;
            is_manager_action = match &row {
                Some(row) => is_user_key(context.batch, *tenant, row)?,
                None => false,
            };
            let holder = row.map(|row| format!("principal {}", row.principal)).unwrap_or_default();
            let (action, detail) = match change {
                Change::RotateKey { secret, .. } => {
                    (Action::RotateKey, format!("{holder}, access key {}", secret.id.0.simple()))
                }
                // Old logs must replay to the same records, which had no action of their own.
                Change::SetKeyDisabled { is_disabled, .. } => {
                    let state = if *is_disabled { "disabled" } else { "enabled" };
                    (Action::SetRole, format!("key {state}, {holder}"))
                }
                _ => (Action::RevokeKey, holder),
            };
            (tenant, Event { detail, ..new_event(action, name.clone()) })
        }
        Change::Principals { tenant, change } => {
            is_manager_action = true;
            (tenant, principal_event(change))
        }
        Change::Namespace(request) => {
            is_manager_action = true;
            let existing_id =
                context.read::<SharedNamespaceRow>(&namespace_key(&request.name))?.map(|row| row.id);
            let audits_inactive_mounts = context.version >= INACTIVE_MOUNTS_SINCE;
            namespace = match (&request.op, existing_id) {
                (NamespaceOp::Create(new), _) => Some(new.id),
                // Removing an inactive mount does not affect the namespace that now has the same name.
                (NamespaceOp::Leave, Some(id))
                    if audits_inactive_mounts && !context.exists(&member_key(id, auth.tenant))? =>
                {
                    None
                }
                (_, existing_id) => existing_id,
            };
            // Without a namespace, the caller either changes its own tree or is refused.
            let fallback_tenant = if audits_inactive_mounts { &auth.tenant } else { &CLUSTER };
            (namespace.as_ref().unwrap_or(fallback_tenant), namespace_event(request))
        }
        // The stored detail "as above" means that the directory inherits its parent's policy.
        Change::Encryption(SetEncryption { tenant, path, encryption, .. }) => {
            let detail =
                encryption.map_or_else(|| "as above".to_owned(), |encryption| encryption.to_string());
            (tenant, Event { detail, ..new_event(Action::SetEncryption, path.clone()) })
        }
        Change::Chunking(SetChunking { tenant, path, chunking }) => {
            let detail = chunking.map_or_else(|| "as above".to_owned(), |chunking| chunking.to_string());
            (tenant, Event { detail, ..new_event(Action::SetChunking, path.clone()) })
        }
        Change::CreateInitialBucket { name, .. } => {
            let detail = "created by the server's configuration".to_owned();
            (&auth.tenant, Event { detail, ..new_event(Action::ConfigureBucket, format!("{name}/")) })
        }
        Change::Events(change) => {
            let (owner, event) = events::audit_event(auth, change);
            is_manager_action = *owner != CLUSTER;
            (owner, event)
        }
        Change::AuditDirectory { tenant, path, is_on } => {
            is_manager_action = true;
            let detail = format!("auditing of reads and deletes: {}", if *is_on { "on" } else { "off" });
            (tenant, Event { detail, ..new_event(Action::ConfigureBucket, path.clone()) })
        }
        Change::SetLinkPolicy { tenant, creators, lifetime_s_max } => {
            is_manager_action = true;
            let detail = public_links::policy::describe(*creators, *lifetime_s_max);
            (tenant, Event { detail, ..new_event(Action::ConfigureBucket, String::new()) })
        }
        Change::SetDirectoryQuota { tenant, path, limit_bytes } => {
            is_manager_action = true;
            let detail = describe_quota(&Quota { hard_bytes: *limit_bytes, ..Quota::default() });
            (tenant, Event { detail, ..new_event(Action::SetQuota, path.clone()) })
        }
        Change::Declare(request) => {
            is_manager_action = true;
            (&request.tenant, declarations::event(request))
        }
        Change::SetCharging { mode } => (&CLUSTER, new_event(Action::SetCharging, mode.to_string())),
        Change::SetQuotaCount { tenant, is_distinct } => {
            let detail = format!("count {}", if *is_distinct { "distinct" } else { "logical" });
            (tenant, Event { detail, ..new_event(Action::SetQuota, name_of(tenant)?) })
        }
        Change::SetWeight { tenant, weight } => {
            let detail = weights::describe(*weight);
            (tenant, Event { detail, ..new_event(Action::SetQuota, name_of(tenant)?) })
        }
        Change::SetRateLimits { tenant, limits } => {
            let detail = rate_limits::describe(limits);
            (tenant, Event { detail, ..new_event(Action::SetQuota, name_of(tenant)?) })
        }
        Change::SetQuota { tenant, quota } => {
            (tenant, Event { detail: describe_quota(quota), ..new_event(Action::SetQuota, name_of(tenant)?) })
        }
    };
    let (chain, event) = attribute_to(context, Some(auth), *tenant, event);
    Ok((if is_manager_action { in_permissions_stream(chain) } else { chain }, event))
}

fn describe_access(access: Access) -> &'static str {
    match access {
        Access::Read => "read",
        Access::Write => "write",
    }
}

fn principal_event(change: &PrincipalChange) -> Event {
    let (action, object, detail) = match change {
        PrincipalChange::Create { id, name, kind } => {
            let (action, role) = match kind {
                PrincipalKind::User(role) => (Action::CreateUser, role_name(*role)),
                PrincipalKind::Group => (Action::CreateGroup, "group"),
            };
            (action, name, format!("{role}, principal {id}"))
        }
        PrincipalChange::Delete(PrincipalRef::User(name)) => (Action::DeleteUser, name, String::new()),
        PrincipalChange::Delete(PrincipalRef::Group(name)) => (Action::DeleteGroup, name, String::new()),
        PrincipalChange::SetRole { user, role } => (Action::SetRole, user, role_name(*role).to_owned()),
        // Old logs must replay to the same records, which had no action of their own.
        PrincipalChange::SetDisabled { user, is_disabled } => {
            (Action::SetRole, user, if *is_disabled { "disabled" } else { "enabled" }.to_owned())
        }
        PrincipalChange::AddMember { group, member } => (Action::AddMember, group, member.to_string()),
        PrincipalChange::RemoveMember { group, member } => (Action::RemoveMember, group, member.to_string()),
        PrincipalChange::AddIdentity { user, identity }
        | PrincipalChange::RemoveIdentity { user, identity } => {
            let is_new = matches!(change, PrincipalChange::AddIdentity { .. });
            let action = if is_new { Action::AddIdentity } else { Action::RemoveIdentity };
            (action, user, format!("{} of {}", identity.subject, identity.issuer))
        }
    };
    Event { detail, ..new_event(action, object.clone()) }
}

fn namespace_event(request: &ChangeNamespace) -> Event {
    let describe_member = |member: &NewMember| match member.relation {
        Some(relation) => format!("tenant {} as {relation}", member.tenant),
        None => format!("tenant {}", member.tenant),
    };
    let (action, detail) = match &request.op {
        NamespaceOp::Create(new) => {
            let members: Vec<_> = new.members.iter().map(describe_member).collect();
            (Action::CreateNamespace, format!("{} for {}", new.default, members.join(", ")))
        }
        NamespaceOp::Delete => (Action::DeleteNamespace, String::new()),
        NamespaceOp::AddMember { member, .. } => (Action::JoinNamespace, describe_member(member)),
        NamespaceOp::Join { .. } => (Action::JoinNamespace, String::new()),
        NamespaceOp::RemoveMember { member } => (Action::LeaveNamespace, format!("tenant {member}")),
        NamespaceOp::Leave => (Action::LeaveNamespace, String::new()),
    };
    Event { detail, ..new_event(action, request.name.clone()) }
}

fn role_name(role: Role) -> &'static str {
    match role {
        Role::Member => "member",
        Role::Manager => "manager",
    }
}

fn describe_quota(quota: &Quota) -> String {
    let Quota { hard_bytes, soft_bytes, hard_objects, soft_objects } = *quota;
    let all = [
        ("hard_bytes", hard_bytes),
        ("soft_bytes", soft_bytes),
        ("hard_objects", hard_objects),
        ("soft_objects", soft_objects),
    ];
    let set = all.into_iter().filter_map(|(name, limit)| limit.map(|limit| format!("{name} {limit}")));
    let set = set.collect::<Vec<_>>().join(", ");
    if set.is_empty() { "no limits".to_owned() } else { set }
}
