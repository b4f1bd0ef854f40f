//! Records which documents list an item, and disables or enables it for them: see [`hay_metadata::declarations`].

use hay_common::audit::{Action, Event};
use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;
use hay_common::limits::SEGMENT_BYTES_MAX;
use hay_metadata::declarations::{
    Declaration, DeclarationPage, Declare, DeclareOp, INITIAL_KEY_PREFIX, InitialKey, Item,
};
use hay_metadata::principals::PrincipalChange;

use super::change::{Administer, Change, administer};
use crate::access::accounts::{check_name, existing_tenant, find_tenant, is_disabled, is_user_key};
use crate::access::audit::new_event;
use crate::access::authentication::authenticate;
use crate::command::{Context, TokenHash};
use crate::limits::{DECLARATIONS_BATCH_MAX, DECLARATIONS_PER_TENANT_MAX, DOCUMENTS_PER_ITEM_MAX};
use crate::rows::{OpResult, Order, Rows, RowsError, Walk, collect_keys, read, refuse};
use crate::schema::declarations::{declaration, declarations};
use crate::schema::keys;
use crate::schema::principals::principal_name;
use crate::schema::tenants::{UsedNameRow, imported_access_key};
use crate::schema::values::{Answer, KeyRow, PrincipalNameRow, Row, TokenRow};

pub use crate::schema::declarations::SINCE;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Status {
    Enabled,
    Disabled,
    /// The item does not exist, or is neither a user nor a key.
    Absent,
}

/// Whether the caller acts for the whole tenant.
fn speaks_for(auth: &TokenRow, tenant: TenantId) -> bool {
    auth.administrator || (auth.tenant == tenant && !auth.is_ordinary_user())
}

/// Whether a caller who [speaks for](speaks_for) the tenant may read and change the item's declaration. In particular, a
/// tenant must not learn the names of the others in an administrator's document.
fn controls(auth: &TokenRow, item: &Item) -> bool {
    match item {
        Item::Policy(_) => true,
        Item::User(_) => auth.manages(auth.tenant),
        Item::Key(_) | Item::Tenant(_) => auth.administrator,
    }
}

pub(crate) fn may_declare(auth: &TokenRow, request: &Declare) -> bool {
    speaks_for(auth, request.tenant) && request.items.iter().all(|item| controls(auth, item))
}

pub(super) fn declare(
    context: &mut Context<'_, '_>,
    token: &TokenHash,
    auth: &TokenRow,
    request: &Declare,
) -> OpResult<Answer> {
    check(request)?;
    let Declare { tenant, document, op, items } = request;
    existing_tenant(context.batch, *tenant)?;
    for item in items {
        let key = declaration(*tenant, &item.to_string());
        let mut row = context.read::<Declaration>(&key)?.unwrap_or_default();
        row.documents.retain(|name| name != document);
        if matches!(op, DeclareOp::List | DeclareOp::Enable) {
            row.documents.push(document.clone());
        }
        if row.documents.len() > DOCUMENTS_PER_ITEM_MAX {
            row.documents.remove(0);
        }
        let current = status(context.batch, *tenant, item)?;
        let is_due = match op {
            DeclareOp::Enable => row.is_pruned,
            DeclareOp::Disable => row.documents.is_empty() && current == Status::Enabled,
            DeclareOp::List | DeclareOp::Unlist => false,
        };
        if is_due && let Some(change) = state_change(request, item) {
            // The same checks and audit record apply as for a change by hand.
            administer(context, token, auth, &Administer { change, idempotency: None })?;
            row.is_pruned = *op == DeclareOp::Disable;
        }
        if row.documents.is_empty() && current == Status::Absent {
            context.batch.remove(key);
        } else {
            context.batch.put(key, &row);
        }
    }
    if matches!(op, DeclareOp::List | DeclareOp::Enable) {
        check_count(context.batch, *tenant)?;
    }
    Ok(Answer::Done)
}

fn check(request: &Declare) -> OpResult<()> {
    let document = &request.document;
    if document.is_empty() || document.len() > SEGMENT_BYTES_MAX || document.contains(char::is_control) {
        let text = format!(
            "the document's name must have 1 to {SEGMENT_BYTES_MAX} bytes and no control characters; set its `name`"
        );
        return refuse(ErrorCode::InvalidArgument, text);
    }
    if request.items.len() > DECLARATIONS_BATCH_MAX {
        let text = format!("a request can have at most {DECLARATIONS_BATCH_MAX} items; split it");
        return refuse(ErrorCode::TooLarge, text);
    }
    request.items.iter().try_for_each(|item| check_name("item", item.name()))
}

fn check_count(rows: &dyn Rows, tenant: TenantId) -> OpResult<()> {
    let stored = collect_keys(rows, &declarations(tenant), Order::Forward, DECLARATIONS_PER_TENANT_MAX + 1)?;
    if stored.len() > DECLARATIONS_PER_TENANT_MAX {
        let text = format!(
            "documents can list at most {DECLARATIONS_PER_TENANT_MAX} items in a tenant; run `hay apply --prune`"
        );
        return refuse(ErrorCode::TooLarge, text);
    }
    Ok(())
}

fn status(rows: &dyn Rows, tenant: TenantId, item: &Item) -> Result<Status, RowsError> {
    let disabled = match item {
        Item::Key(name) => read::<KeyRow>(rows, &keys::tenant_key(tenant, name))?.map(|row| row.is_disabled),
        Item::User(name) => {
            let is_group = false;
            let row = read::<PrincipalNameRow>(rows, &principal_name(tenant, is_group, name))?;
            row.map(|row| is_disabled(rows, tenant, row.principal)).transpose()?
        }
        Item::Policy(_) | Item::Tenant(_) => None,
    };
    Ok(match disabled {
        Some(true) => Status::Disabled,
        Some(false) => Status::Enabled,
        None => Status::Absent,
    })
}

fn state_change(request: &Declare, item: &Item) -> Option<Change> {
    let tenant = request.tenant;
    let is_disabled = request.op == DeclareOp::Disable;
    match item {
        Item::Key(name) => Some(Change::SetKeyDisabled { tenant, name: name.clone(), is_disabled }),
        Item::User(name) => {
            let change = PrincipalChange::SetDisabled { user: name.clone(), is_disabled };
            Some(Change::Principals { tenant, change })
        }
        Item::Policy(_) | Item::Tenant(_) => None,
    }
}

pub(super) fn event(request: &Declare) -> Event {
    let verb = match request.op {
        DeclareOp::List | DeclareOp::Enable => "lists",
        DeclareOp::Unlist | DeclareOp::Disable => "drops",
    };
    let items = match request.items.as_slice() {
        // The tenant reads this record.
        [Item::Tenant(_)] => "another tenant".to_owned(),
        [item] => item.to_string(),
        items => format!("{} items", items.len()),
    };
    let detail = format!("document {} {verb} {items}", request.document);
    Event { detail, ..new_event(Action::ConfigureBucket, String::new()) }
}

/// Keeps documents from enabling a user or key whose state was set by hand.
pub(crate) fn on_state_set(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    item: &Item,
) -> Result<(), RowsError> {
    let key = declaration(tenant, &item.to_string());
    if let Some(row) = context.read::<Declaration>(&key)? {
        context.batch.put(key, &Declaration { is_pruned: false, ..row });
    }
    Ok(())
}

/// A later user or key with the same name belongs to no document.
pub(crate) fn on_removed(context: &mut Context<'_, '_>, tenant: TenantId, item: &Item) {
    if context.version >= SINCE {
        context.batch.remove(declaration(tenant, &item.to_string()));
    }
}

/// Returns the declarations after the item `after`, as far as the caller may change them.
///
/// # Errors
/// `forbidden` for a member, and for a caller of another tenant who is not an administrator.
pub fn list(rows: &dyn Rows, token: &TokenHash, tenant: TenantId, after: &str) -> OpResult<DeclarationPage> {
    let auth = authenticate(rows, token)?;
    if !speaks_for(&auth, tenant) {
        let text = "this operation requires a tenant manager or one of the tenant's own keys";
        return refuse(ErrorCode::Forbidden, text);
    }
    let mut range = declarations(tenant);
    let prefix_bytes = range.start.len();
    range.start = declaration(tenant, after);
    // Appending a zero byte gives the next possible key.
    range.start.push(0);
    let mut page = DeclarationPage::default();
    rows.walk(&range, Order::Forward, &mut |key, value| {
        if page.declarations.len() == DECLARATIONS_BATCH_MAX {
            page.has_more = true;
            return Ok(Walk::Stop);
        }
        let item = String::from_utf8_lossy(key.get(prefix_bytes..).unwrap_or_default()).into_owned();
        if item.parse::<Item>().is_ok_and(|item| controls(&auth, &item)) {
            page.declarations.push((item, Declaration::decode(value)?));
        }
        Ok(Walk::Continue)
    })?;
    Ok(page)
}

/// Finds the initial keys by their names, because the command that creates one is an ordinary import.
pub fn initial_keys(rows: &dyn Rows, tenant_name: &str) -> OpResult<Vec<InitialKey>> {
    let Some(tenant) = find_tenant(rows, tenant_name)? else { return Ok(Vec::new()) };
    let mut named = Vec::new();
    rows.walk(
        &keys::under(keys::tenant_key(tenant, INITIAL_KEY_PREFIX)),
        Order::Forward,
        &mut |key, value| {
            let name = String::from_utf8_lossy(keys::tenant_key_name(key)).into_owned();
            named.push((name, KeyRow::decode(value)?));
            Ok(Walk::Continue)
        },
    )?;
    let mut found = Vec::new();
    for (name, row) in named {
        let Some(id) = row.id else { continue };
        let Some(imported) = read::<UsedNameRow>(rows, &imported_access_key(id))? else { continue };
        let has_initial_name = name.strip_prefix(INITIAL_KEY_PREFIX) == Some(imported.name.as_str());
        if has_initial_name && !is_user_key(rows, tenant, &row)? {
            found.push(InitialKey {
                tenant,
                access_key_id: imported.name,
                is_disabled: row.is_disabled,
                declaration: read(rows, &declaration(tenant, &Item::Key(name).to_string()))?,
            });
        }
    }
    Ok(found)
}
