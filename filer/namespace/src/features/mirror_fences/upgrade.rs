//! Converts the bucket-policy statements with which earlier releases fenced a directory.
//!
//! Their `Sid` is `hay-failover:ROLE:ID:USER`, and their first resource is `arn:aws:s3:::BUCKET/PREFIX?*`. The command
//! that activates [`super::SINCE`] replaces all of them, so a directory always has its statement or its fence.

use hay_common::ids::{EntryId, TenantId};
use hay_metadata::mirror_fences::{FenceRole, FenceSettings};
use serde_json::{Map, Value};

use crate::command::Context;
use crate::rows::{Order, RenameOverlay, Rows, RowsError, TreeView, Walk, entry_at};
use crate::schema::keys::{self, Family};
use crate::schema::path::EntryPath;
use crate::schema::s3::buckets::{BucketSettings, Document, PolicyRow, PolicyTextRow, bucket, bucket_in};
use crate::schema::values::{Attribute, Row};
use crate::tree::mirror_fences::{load, store};

const SID_PREFIX: &str = "hay-failover:";
const PROMOTION_MARK: &str = "hay-mirror-promoted";
const ROLES: [FenceRole; 6] = [
    FenceRole::Protected,
    FenceRole::Promoting,
    FenceRole::Promoted,
    FenceRole::Returning,
    FenceRole::Demoted,
    FenceRole::Restoring,
];

struct Bucket {
    tenant: TenantId,
    id: EntryId,
    settings: BucketSettings,
}

/// A fence, and the path of its directory.
struct Converted {
    path: String,
    settings: FenceSettings,
}

pub(crate) fn convert_statements(context: &mut Context<'_, '_>) -> Result<(), RowsError> {
    let mut buckets = Vec::new();
    context.batch.walk(&keys::all(Family::Bucket), Order::Forward, &mut |key, value| {
        let (tenant, id) = bucket_in(key).ok_or_else(|| RowsError::truncated_key(Family::Bucket))?;
        let settings = BucketSettings::decode(value)?;
        if settings.has_policy {
            buckets.push(Bucket { tenant, id, settings });
        }
        Ok(Walk::Continue)
    })?;
    context
        .batch
        .prefetch(buckets.iter().map(|found| PolicyTextRow::key(found.tenant, found.id)).collect())?;
    buckets.into_iter().try_for_each(|found| convert_policy(context, found))
}

fn convert_policy(context: &mut Context<'_, '_>, target: Bucket) -> Result<(), RowsError> {
    let text_key = PolicyTextRow::key(target.tenant, target.id);
    let policy_key = PolicyRow::key(target.tenant, target.id);
    let text = context.read::<PolicyTextRow>(&text_key)?.filter(|row| row.text.contains(SID_PREFIX));
    let Some(mut document) = text.and_then(|row| parse_document(&row.text)) else { return Ok(()) };
    let Some(PolicyRow { mut policy }) = context.read(&policy_key)? else { return Ok(()) };
    let written = match document.remove("Statement") {
        Some(Value::Array(statements)) => statements,
        single => Vec::from_iter(single),
    };
    let mut fences = load(context.batch, target.tenant)?;
    let revision_before = fences.last_revision;
    let mut kept = Vec::new();
    // The parsed policy has one statement for each written one, in the same order.
    for (json, parsed) in written.into_iter().zip(std::mem::take(&mut policy.statements)) {
        match parse_statement(&json, &target.settings.name) {
            Some(Converted { path, settings }) => {
                let settings = with_mark(context.batch, target.tenant, &path, settings)?;
                fences.insert(&path, target.tenant, settings);
            }
            None => {
                kept.push(json);
                policy.statements.push(parsed);
            }
        }
    }
    if fences.last_revision == revision_before {
        return Ok(());
    }
    store(context, target.tenant, &fences)?;
    if kept.is_empty() {
        context.batch.remove(text_key);
        context.batch.remove(policy_key);
        return record_no_policy(context, target);
    }
    document.insert("Statement".to_owned(), Value::Array(kept));
    // Those releases wrote the whole policy in this form, so the rest of its text stays as it is.
    context.batch.put(text_key, &PolicyTextRow { text: Value::Object(document).to_string() });
    context.batch.put(policy_key, &PolicyRow { policy });
    Ok(())
}

/// A promotion's mark kept the mirror out even if an older policy was stored again. Such a directory stays read-only.
fn with_mark(
    rows: &dyn Rows,
    tenant: TenantId,
    path: &str,
    settings: FenceSettings,
) -> Result<FenceSettings, RowsError> {
    let directory = entry_at(&TreeView::new(rows, tenant)?, tenant, path)?;
    let metadata = directory.map(|row| row.into_info(String::new()).user_metadata).unwrap_or_default();
    Ok(match metadata.into_iter().find(|(name, _)| name == PROMOTION_MARK) {
        Some((_, id)) if settings.role == FenceRole::Protected => {
            FenceSettings { role: FenceRole::Returning, id, ..settings }
        }
        _ => settings,
    })
}

fn parse_document(text: &str) -> Option<Map<String, Value>> {
    serde_json::from_str(text.trim_start_matches('\u{feff}')).ok()
}

fn parse_statement(statement: &Value, bucket_name: &str) -> Option<Converted> {
    let sid = statement.get("Sid")?.as_str()?.strip_prefix(SID_PREFIX)?;
    let (role, rest) = sid.split_once(':')?;
    let (id, user) = rest.split_once(':')?;
    let (_, pattern) = statement.pointer("/Resource/0")?.as_str()?.split_once('/')?;
    let path = format!("{bucket_name}/{}", pattern.strip_suffix("?*")?);
    // No request could release a fence on an invalid path, so such a statement stays in the policy.
    EntryPath::directory(&path).ok()?;
    let settings = FenceSettings {
        role: ROLES.into_iter().find(|known| known.name() == role)?,
        id: id.to_owned(),
        user: Some(user.to_owned()),
        source: None,
        include: Vec::new(),
        exclude: Vec::new(),
    };
    let is_denial = statement.get("Effect")?.as_str()? == "Deny";
    is_denial.then_some(Converted { path, settings })
}

/// A bucket has its row of settings only while one differs from its default.
fn record_no_policy(context: &mut Context<'_, '_>, target: Bucket) -> Result<(), RowsError> {
    let Bucket { tenant, id, settings } = target;
    let settings = BucketSettings { has_policy: false, ..settings };
    if settings != (BucketSettings { name: settings.name.clone(), ..BucketSettings::default() }) {
        context.batch.put(bucket(tenant, id), &settings);
        return Ok(());
    }
    context.batch.remove(bucket(tenant, id));
    let overlay = RenameOverlay::load(context.batch, tenant)?;
    context.batch.set_overlay(overlay);
    let path = format!("{}/", settings.name);
    if let Some(mut directory) = entry_at(context.batch, tenant, &path)? {
        directory.attributes.retain(|attribute| *attribute != Attribute::HasSettings);
        context.batch.put(keys::entry(tenant, path.as_bytes()), &directory);
    }
    context.batch.set_overlay(None);
    Ok(())
}
