//! Links: entries in one tenant's tree that point into another's.
//!
//! A link grants nothing. The caller is checked at the target, in the same snapshot, as if it had named the
//! target directly. A revocation therefore closes the link in the same commit, and a link reveals nothing
//! that the caller could not otherwise see. Links are followed only once, so there are no cycles
//! (docs/design/sharing.md).

use hay_common::audit::Action as Deed;
use hay_common::error::ErrorCode;
use hay_common::ids::{EntryId, TenantId};
use hay_permissions::Relation;
use serde::{Deserialize, Serialize};

use super::apply::{Applied, Context, Refusal, authenticate, refuse};
use super::command::{Action, Caller, Condition, NewContent, PutFile, TokenHash};
use super::directory::free_name;
use super::moves::Lens;
use super::path::EntryPath;
use super::permissions::{Grantee, Need, Permit, PermitChange, is_open_to, named, permit, visit};
use super::spaces::is_space;
use super::{audit, put, quota};
use crate::limits::AUDIT_SHARES_KEPT_MAX;
use crate::schema::links::LeadsTo;
use crate::schema::shares::SharingAnswer;
use crate::schema::values::{Attribute, Content, TokenRow};

mod follow;

pub(crate) use follow::destination_of;
pub use follow::place_of;
pub(super) use follow::{follow, in_the_way, link_on, none_above, target_of};

/// First state-machine version with links.
pub const SINCE: u8 = 3;
/// First version in which links created by ordinary users cannot be written through (docs/design/sharing.md).
const FOR_READING_SINCE: u8 = 4;

/// Creates a link.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateLink {
    /// The tree that the link points into.
    pub source_tree: TenantId,
    /// The path that the link points to. A directory may be named without its slash.
    pub source: String,
    /// The path of the link itself. A trailing slash is ignored.
    pub target: String,
    /// The minimum access to the source for all keys of the receiving tenant.
    pub relation: Relation,
    /// The id of the link's entry.
    pub entry_id: EntryId,
    /// As in [`PutFile::directory_seed`].
    pub directory_seed: u128,
}

/// Creates a link in the tree of `who`. The receiving tenant consents either by using its own token or by
/// having granted the caller write access: see [`super::permissions::Visitor::may_act`].
pub(super) fn create(
    context: &mut Context<'_, '_>,
    (token, who): (TokenHash, &TokenRow),
    wanted: &CreateLink,
) -> Applied<SharingAnswer> {
    let (tenant, source_tree) = (who.tenant, wanted.source_tree);
    if source_tree == tenant {
        let text = "both lie in the tree of one tenant: a link leads from there into another's";
        return refuse(ErrorCode::InvalidArgument, text);
    }
    if is_space(context.batch, tenant)? {
        let text = "in a shared namespace there are no links: most who found one there could not follow it";
        return refuse(ErrorCode::InvalidArgument, text);
    }
    let (here, there) = (Lens::of(context.batch, tenant)?, Lens::of(context.batch, source_tree)?);
    context.batch.look_through(there);
    let leads_to = open_source(context, (token, tenant), wanted)?;
    context.batch.look_through(here);

    let path = free_name(context.batch, tenant, &wanted.target)?.to_owned();
    let file = PutFile {
        path,
        condition: Condition::default(),
        content_type: None,
        user_metadata: Vec::new(),
        entry_id: wanted.entry_id,
        directory_seed: wanted.directory_seed,
        content: NewContent::Empty,
        idempotency: None,
    };
    let before = quota::usage(context.batch, tenant)?;
    let place = put::place(context.batch, tenant, &file)?;
    let detail = format!("leads to {:?} of tenant {source_tree}", leads_to.path);
    let mut attributes = vec![Attribute::LeadsTo(leads_to)];
    if context.version >= FOR_READING_SINCE && authenticate(context.batch, &token)?.is_members() {
        attributes.push(Attribute::ForReading);
    }
    put::stand(context, tenant, (&file, place), (Content::Link, attributes), &before)?;
    let about = (file.path.clone(), Some(wanted.entry_id), detail);
    let told = audit::of_share(context, who, (tenant, Some(source_tree)), (Deed::CreateLink, about));
    audit::record_some(context, told, AUDIT_SHARES_KEPT_MAX)?;
    Ok(SharingAnswer::Linked)
}

/// Resolves the link's source, and grants the receiving tenant the requested access if it lacks it. A caller
/// who may not grant must have that access itself. The link then works only for callers who already have
/// access.
fn open_source(
    context: &mut Context<'_, '_>,
    (token, home): (TokenHash, TenantId),
    wanted: &CreateLink,
) -> Applied<LeadsTo> {
    let (tree, source, relation) = (wanted.source_tree, wanted.source.as_str(), wanted.relation);
    let now_ms = context.wall_ms.max(context.log_ms);
    let visitor = visit(context.batch, Caller { token, tree: Some(tree) })?;
    visitor.may(context.batch, Need::Read(source), now_ms)?;
    if let Some((link, _)) = link_on(context.batch, tree, EntryPath::parse(source)?)? {
        return refuse(
            ErrorCode::IsLink,
            format!("{link:?} is a link itself, and none leads to another: name the place that it leads to"),
        );
    }
    let (path, entry) = named(context.batch, tree, source)?;
    if entry.came_by().is_some() {
        let text = format!("{path:?} came from yet another tenant, which alone lets others read it");
        return refuse(ErrorCode::Forbidden, text);
    }
    if !is_open_to(context.batch, (tree, &path), home, relation)? {
        let permission = Permit {
            path: path.clone(),
            to: Grantee::Tenant { name: home.to_string() },
            change: PermitChange::Grant { relation, expires_ms: None },
            idempotency: None,
        };
        match visitor.may_act(context.batch, &Action::Permit(permission.clone()), now_ms) {
            Ok(()) => drop(permit(context, &visitor.who, &permission)?),
            Err(Refusal::Failure(_)) => {
                let need = match relation {
                    Relation::VIEWER => Need::Read(source),
                    Relation::EDITOR => Need::Write(source),
                    _ => Need::Share(source),
                };
                visitor.may(context.batch, need, now_ms)?;
            }
            Err(error) => return Err(error),
        }
    }
    Ok(LeadsTo { tenant: tree, path, entry: entry.id })
}
