//! Determines who makes a change, and names that actor as far as a reader may know it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use hay_common::ids::{PrincipalId, TenantId};
use hay_metadata::activity::link_holder;
use hay_metadata::feed::{ActorKind, NamedActor};
use hay_metadata::s3::{ANONYMOUS, ConditionKey, RequestContext, S3Write};

use crate::access::audit::names::{KeyNames, has_grant};
use crate::access::membership::{is_owner, is_shared_namespace};
use crate::command::description::describe;
use crate::command::{Action, ClientCommand, Context};
use crate::rows::{Rows, RowsError, read};
use crate::schema::keys;
use crate::schema::values::{Actor, ObjectOperation, SAFEGUARDS_SINCE, TenantRow, TokenRow};
use crate::tree::audited;

/// Attributes the records of a command to its caller, which the command itself authenticates.
pub(crate) fn attribute(context: &mut Context<'_, '_>, command: &ClientCommand) -> Result<(), RowsError> {
    let auth: Option<TokenRow> =
        if command.token == ANONYMOUS { None } else { context.read(&keys::token(&command.token))? };
    if let Action::S3(request) = &command.action {
        context.is_link =
            context.version >= audited::SINCE && request.context.has(&RequestContext::presigned());
    }
    let actor = if context.is_link { Actor::Link } else { Actor::Foreign };
    context.actor = auth.map_or(Actor::Anonymous, |auth| actor(auth.tenant, auth.principal));
    if context.version >= SAFEGUARDS_SINCE {
        context.client_address = client_address(context, &command.action);
    }
    context.operation = match &command.action {
        Action::S3(request) => match request.op {
            S3Write::Multipart(_) => ObjectOperation::CompleteMultipartUpload,
            S3Write::CopyObject(_) => ObjectOperation::Copy,
            _ if request.context.has(&RequestContext::FORM_UPLOAD) => ObjectOperation::Post,
            // A copy that cannot share its source's chunks is committed as a put.
            _ if request.context.has(&ConditionKey::CopySource) => ObjectOperation::Copy,
            _ => ObjectOperation::Put,
        },
        action if describe(action).handling.is_copy => ObjectOperation::Copy,
        _ => ObjectOperation::Put,
    };
    Ok(())
}

fn client_address(context: &Context<'_, '_>, action: &Action) -> Option<IpAddr> {
    let Action::S3(request) = action else {
        return context.details.connection.map(|connection| connection.peer);
    };
    let (_, address) = request.context.values.iter().find(|(key, _)| *key == ConditionKey::SourceIp)?;
    address.parse().ok()
}

/// The current names of one tree's actors, for one reader. As in the audit log, users and keys are named only to
/// their own tenant and to administrators.
pub struct ActorNames<'r> {
    rows: &'r dyn Rows,
    tree: TenantId,
    /// The reader's tenant.
    home: TenantId,
    is_administrator: bool,
    /// Whether the reader may read the tree's audit log, which has the ids of all principals.
    sees_ids: bool,
    /// Whether the reader may list the tenants that have access to the tree.
    sees_grantees: bool,
    key_names: KeyNames,
    known: BTreeMap<Actor, NamedActor>,
}

impl<'r> ActorNames<'r> {
    /// For the managers of `tree`.
    pub fn for_owner(rows: &'r dyn Rows, tree: TenantId) -> Self {
        Self {
            rows,
            tree,
            home: tree,
            is_administrator: false,
            sees_ids: true,
            sees_grantees: true,
            key_names: KeyNames::default(),
            known: BTreeMap::new(),
        }
    }

    /// For a `reader` with access to `tree`. Its row has its own tenant.
    pub(crate) fn for_reader(
        rows: &'r dyn Rows,
        tree: TenantId,
        reader: &TokenRow,
    ) -> Result<Self, RowsError> {
        let (home, is_administrator, acts_for_tenant) =
            (reader.tenant, reader.administrator, !reader.is_ordinary_user());
        let sees_ids = acts_for_tenant && (home == tree || is_owner(rows, tree, home)?);
        let sees_grantees = sees_ids || (acts_for_tenant && is_shared_namespace(rows, tree)?);
        Ok(Self { home, is_administrator, sees_ids, sees_grantees, ..Self::for_owner(rows, tree) })
    }

    pub fn name(&mut self, actor: Actor) -> Result<NamedActor, RowsError> {
        if let Some(named) = self.known.get(&actor) {
            return Ok(named.clone());
        }
        let unnamed = |kind| NamedActor { kind, tenant: None, principal: None, name: None };
        let named = match actor {
            Actor::System => unnamed(ActorKind::System),
            Actor::Lifecycle => unnamed(ActorKind::Lifecycle),
            Actor::Anonymous => unnamed(ActorKind::Anonymous),
            Actor::Local(id) => self.principal(self.tree, id)?,
            Actor::Foreign(tenant, id) | Actor::Link(tenant, id) => self.principal(tenant, id)?,
        };
        self.known.insert(actor, named.clone());
        Ok(named)
    }

    /// Like [`Self::name`], but tells a link's holder from its creator. The feed and its events name the creator,
    /// because programs match that name.
    pub(crate) fn name_for_people(&mut self, actor: Actor) -> Result<NamedActor, RowsError> {
        let mut named = self.name(actor)?;
        if matches!(actor, Actor::Link(..)) {
            let creator = named.name.take().or(named.principal.map(|id| id.to_string()));
            named.name = Some(link_holder(creator.as_deref().unwrap_or("someone")));
        }
        Ok(named)
    }

    /// The number of actors that were looked up.
    pub(super) fn lookups(&self) -> usize {
        self.known.len()
    }

    fn principal(&mut self, tenant: TenantId, id: PrincipalId) -> Result<NamedActor, RowsError> {
        let sees_name = self.is_administrator || tenant == self.home;
        let sees_tenant = sees_name
            || tenant == self.tree
            || (self.sees_grantees && has_grant(self.rows, tenant, &BTreeSet::from([self.tree]))?);
        let row: Option<TenantRow> = if sees_tenant { read(self.rows, &keys::tenant(tenant))? } else { None };
        Ok(NamedActor {
            kind: ActorKind::Principal,
            tenant: row.map(|row| row.name),
            principal: (sees_name || self.sees_ids).then_some(id),
            name: if sees_name { self.key_names.principal(self.rows, tenant, id)? } else { None },
        })
    }
}
