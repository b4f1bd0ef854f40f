//! Reports which tenants reference a content, through which copies, and what each pays.

use hay_common::charging::Charging;
use hay_common::error::ErrorCode;
use hay_common::ids::{ContentHash, CopyId, TenantId};
use hay_common::model::Copy;

use super::reckon::{Holder, pay};
use super::report::name_of;
use super::state;
use crate::apply::{Applied, authenticate, refuse};
use crate::command::TokenHash;
use crate::limits::CONTENT_TENANTS_MAX;
use crate::rows::{Order, Rows, RowsError, Walk, keys_of, read};
use crate::schema::charging::OwnRow;
use crate::schema::keys::{self, Family};
use crate::schema::values::{CopyRow, Row};
use crate::tenants::may_administer;

/// An administrator's view of a content.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContentReport {
    /// Size in bytes.
    pub size: u32,
    /// The cluster's charging mode.
    pub charging: Charging,
    /// The tenants that reference the content.
    pub tenants: Vec<Referring>,
    /// All copies of the content. Some may be unreferenced.
    pub copies: Vec<Copy>,
}

/// A tenant that references a content.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Referring {
    pub tenant: TenantId,
    pub name: Option<String>,
    /// Number of the tenant's files and chunks that reference the content.
    pub references: u64,
    /// The copy that the tenant reads.
    pub copy: CopyId,
    /// Bytes charged to the tenant.
    pub pays: u64,
}

/// Reports the tenants and copies of a content.
///
/// # Errors
/// `forbidden` unless the caller is an administrator; `not_found` if no tenant has the content; `too_large`
/// if too many do.
pub fn content(rows: &dyn Rows, token: &TokenHash, hash: &ContentHash) -> Applied<ContentReport> {
    may_administer(&authenticate(rows, token)?)?;
    let mut copies = Vec::new();
    rows.walk(&keys::copies(hash), Order::Forward, &mut |_, value| {
        copies.push(CopyRow::decode(value)?.copy);
        Ok(Walk::On)
    })?;
    let owned = owners(rows, hash, &copies)?;
    let Some((_, OwnRow { size, .. })) = owned.first().copied() else {
        let text =
            format!("no tenant has a content {hash}; that of a large file has one for each of its chunks");
        return refuse(ErrorCode::NotFound, text);
    };
    let charging = state(rows)?.mode;
    let mut holders: Vec<_> =
        owned.iter().map(|(tenant, own)| Holder { since_ms: own.since_ms, tenant: *tenant }).collect();
    let paid = pay(charging, size.into(), &mut holders);
    let mut tenants = Vec::with_capacity(owned.len());
    for (tenant, bytes) in paid {
        let Some((_, own)) = owned.iter().find(|(owner, _)| *owner == tenant) else { continue };
        let times = if charging == Charging::Full { own.references } else { 1 };
        let (name, pays) = (name_of(rows, tenant)?, bytes.saturating_mul(times));
        tenants.push(Referring { tenant, name, references: own.references, copy: own.copy, pays });
    }
    Ok(ContentReport { size, charging, tenants, copies })
}

/// Returns each tenant that references one of `copies`, once.
fn owners(rows: &dyn Rows, hash: &ContentHash, copies: &[Copy]) -> Applied<Vec<(TenantId, OwnRow)>> {
    let mut tenants = Vec::new();
    for copy in copies {
        let left = (CONTENT_TENANTS_MAX + 1).saturating_sub(tenants.len());
        for key in keys_of(rows, &keys::holders(copy.id), Order::Forward, left)? {
            tenants.push(keys::holding_tenant(&key).ok_or_else(|| RowsError::cut_short(Family::Holder))?);
        }
    }
    if tenants.len() > CONTENT_TENANTS_MAX {
        let text = format!("more than {CONTENT_TENANTS_MAX} tenants have this content: that is not listed");
        return refuse(ErrorCode::TooLarge, text);
    }
    rows.look_ahead(tenants.iter().map(|tenant| keys::own(*tenant, hash)).collect())?;
    let mut owned = Vec::with_capacity(tenants.len());
    for tenant in tenants {
        owned.extend(read::<OwnRow>(rows, &keys::own(tenant, hash))?.map(|own| (tenant, own)));
    }
    Ok(owned)
}
