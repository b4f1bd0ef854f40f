//! Buckets and their settings, which govern both APIs.
//!
//! A *bucket* is a top-level directory, a top-level link, or the mount of a shared namespace.

mod acl;
mod authorize;
mod denials;
mod names;
mod prospect;
pub(crate) mod scope;
mod session;
mod snapshot;

use hay_common::ids::TenantId;
use hay_metadata::s3::{NativeDenials, StoreSettings};
use hay_metadata::undo::{Address, OriginalPath};

use crate::command::Context;
use crate::rows::log_state::active_version;
use crate::rows::{Order, Rows, RowsError, Walk, entry_at, read};
use crate::schema::keys;
use crate::schema::s3::buckets::{
    BucketSettings, PublicNameRow, bucket, buckets, public_name, store_settings,
};
use crate::schema::s3::{self, AGREEMENT_SINCE};
use crate::schema::values::{EntryRow, Row, TenantRow};

pub(crate) use self::denials::Denials;
pub use self::denials::OMISSIONS_SINCE;
pub(crate) use self::prospect::{Prospect, native_prospect, s3_prospect};
pub(crate) use self::scope::{Bucket, Route};

/// First state-machine version in which denials bind the native API, whatever the stored settings are.
pub(crate) const DENIALS_BIND_SINCE: u8 = 29;

const UPGRADED: StoreSettings =
    StoreSettings { native_denials: NativeDenials::Undecided, retention_days_max: None };

/// Returns the settings of the bucket that contains `path`, or whose directory it is. `rows` must have the tree's
/// overlay. For a tenant that has never had settings, only its own row is read.
pub(crate) fn settings_at(
    rows: &dyn Rows,
    tenant: TenantId,
    path: OriginalPath<'_>,
) -> Result<Option<BucketSettings>, RowsError> {
    let path = path.as_str();
    let Some(directory) = path.find('/').and_then(|end| path.get(..=end)) else { return Ok(None) };
    if !read::<TenantRow>(rows, &keys::tenant(tenant))?.is_some_and(|row| row.has_bucket_settings) {
        return Ok(None);
    }
    entry_at(rows, tenant, directory)?.map_or(Ok(None), |entry| settings_of(rows, tenant, &entry))
}

pub(crate) fn settings_of(
    rows: &dyn Rows,
    tenant: TenantId,
    directory: &EntryRow,
) -> Result<Option<BucketSettings>, RowsError> {
    if directory.has_settings() { read(rows, &bucket(tenant, directory.id)) } else { Ok(None) }
}

/// Returns the existing tenant whose bucket has this public name.
pub(crate) fn claimant(rows: &dyn Rows, name: &str) -> Result<Option<TenantId>, RowsError> {
    let Some(PublicNameRow { tenant }) = read(rows, &public_name(name))? else { return Ok(None) };
    Ok(rows.get(&keys::tenant(tenant))?.map(|_| tenant))
}

/// Whether the bucket of `path` has SSE-S3 as its default. Without a path, whether any bucket has.
pub(crate) fn is_encrypted_by_default(
    rows: &dyn Rows,
    tenant: TenantId,
    path: Option<&str>,
) -> Result<bool, RowsError> {
    if let Some(path) = path {
        return Ok(settings_at(rows, tenant, Address::parse(path).original)?
            .is_some_and(|settings| settings.is_encrypted));
    }
    let mut is_encrypted = false;
    if read::<TenantRow>(rows, &keys::tenant(tenant))?.is_some_and(|row| row.has_bucket_settings) {
        rows.walk(&buckets(tenant), Order::Forward, &mut |_, value| {
            is_encrypted = BucketSettings::decode(value)?.is_encrypted;
            Ok(if is_encrypted { Walk::Stop } else { Walk::Continue })
        })?;
    }
    Ok(is_encrypted)
}

/// Returns the settings in force.
pub(crate) fn settings_in_force(rows: &dyn Rows) -> Result<StoreSettings, RowsError> {
    let version = active_version(rows, u8::MAX)?;
    if version < AGREEMENT_SINCE {
        return Ok(UPGRADED);
    }
    let mut settings: StoreSettings = read(rows, &store_settings())?.unwrap_or_default();
    if version >= DENIALS_BIND_SINCE {
        settings.native_denials = NativeDenials::On;
    }
    Ok(settings)
}

/// Keeps the native API as it was in a store that may have policies, while `version` is being activated.
pub(crate) fn on_activation(context: &mut Context<'_, '_>, version: u8) {
    if (s3::SINCE..AGREEMENT_SINCE).contains(&context.version) && version >= AGREEMENT_SINCE {
        context.batch.put(store_settings(), &UPGRADED);
    }
}
