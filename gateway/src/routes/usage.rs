//! Routes for the charging policy, content references and contents exchanged through shares.

use hay_api as api;
use hay_api::tree_label;
use hay_cluster_client::filer::requests::{ChargingStatus, ContentUsage};
use hay_cluster_client::filer::{
    Change, ChunkRange, ContentReport, SharedContent, SharedQuery, Side, Whoami,
};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::ContentHash;
use hay_common::limits::REFS_PER_ROW_MAX;
use hay_common::model::{Copy, CopyState, EntryKind, Location};

use super::call::Call;
use super::table::{Operation, serve};
use super::tree;
use crate::identity::auth::token;
use crate::message::reply::HttpError;
use crate::message::request::invalid_argument;
use crate::message::request::path::TreePath;

pub(super) fn operations() -> Vec<Operation> {
    vec![
        serve!(GET_CHARGING, charging(call)),
        serve!(SET_CHARGING, set_charging(call, identity, body)),
        serve!(LIST_CONTENTS_OF_FILE, file_contents(call)),
        serve!(GET_CONTENT, content(call)),
        serve!(LIST_SHARED_CONTENTS, shared_contents(call)),
    ]
}

async fn charging(Call { app, caller, .. }: Call<'_>) -> Result<api::ChargingStatus, HttpError> {
    let state = app.deps.filer.call(token(&caller), ChargingStatus {}).await?;
    Ok(api::ChargingStatus {
        charging: state.mode,
        in_force: state.effective_mode,
        calculated_at: state.since_ms.map(api::Timestamp::from_unix_ms),
        calculating: state.is_computing,
    })
}

async fn set_charging(
    call: Call<'_>,
    identity: Whoami,
    body: api::SetChargingRequest,
) -> Result<api::ChargingStatus, HttpError> {
    let Call { app, caller, .. } = call;
    let api::SetChargingRequest { charging: mode } = body;
    tracing::info!(by = %identity.principal.id, %mode, "charging policy change requested");
    app.deps.filer.administer(token(&caller), Change::SetCharging { mode }, None).await?;
    charging(call).await
}

async fn file_contents(call: Call<'_>) -> Result<api::ContentHashPage, HttpError> {
    let Call { app, caller, .. } = call;
    app.administrator(&caller).await?;
    let path = call.query.text(api::PATH);
    let offset = call.query.non_empty(api::AFTER).map_or(Ok(0), str::parse::<u64>);
    let offset = offset.map_err(|_| invalid_argument("`after` must be the `next` of the previous page"))?;
    let (path, caller) = tree::open(app, caller, TreePath::parse_unencoded(path)?).await?;
    let range = ChunkRange { offset, count: REFS_PER_ROW_MAX as u32, ..ChunkRange::default() };
    let found = app.deps.filer.resolve(token(&caller), path.as_str().to_owned(), range).await?;
    // The path has a trailing slash or is the root of a tree.
    if found.entry.kind == EntryKind::Directory {
        return Err(HttpError::new(ErrorCode::IsDirectory, "the path is a directory; specify a file"));
    }
    let end = found.chunks.last().map(|last| last.offset + u64::from(last.chunk.size));
    Ok(api::ContentHashPage {
        contents: found.chunks.iter().map(|chunk| chunk.chunk.hash.to_string()).collect(),
        next: end.filter(|end| *end < found.entry.size).map(|end| end.to_string()),
    })
}

fn content_json(hash: &ContentHash, report: &ContentReport) -> api::Content {
    let labelled: Vec<_> = report
        .tenants
        .iter()
        .map(|tenant| (tree_label(tenant.name.as_deref(), tenant.tenant), tenant))
        .collect();
    let copy = |copy: &Copy| api::ContentCopy {
        id: copy.id,
        volume: match copy.location {
            Location::Volume { volume, .. } => Some(volume),
            Location::Staged { .. } | Location::Offsite(_) => None,
        },
        stored_bytes: copy.stored_bytes,
        state: match copy.state {
            CopyState::Live => "live",
            // The released JSON name of this state.
            CopyState::PendingDeletion => "condemned",
            CopyState::Damaged | CopyState::Unreadable | CopyState::Abandoned => "damaged",
        }
        .to_owned(),
        tenants: labelled
            .iter()
            .filter(|(_, tenant)| tenant.copy == copy.id)
            .map(|(name, _)| name.clone())
            .collect(),
    };
    api::Content {
        content_hash: hash.to_string(),
        ref_count: report.tenants.iter().map(|tenant| tenant.references).sum(),
        tenant_refs: labelled.iter().map(|(name, tenant)| (name.clone(), tenant.references)).collect(),
        size: report.size,
        charging: report.charging,
        charged_bytes: labelled.iter().map(|(name, tenant)| (name.clone(), tenant.charged_bytes)).collect(),
        copies: report.copies.iter().map(copy).collect(),
    }
}

fn parse_hash(text: &str) -> Result<ContentHash, Failure> {
    text.parse().map_err(|error| invalid_argument(format!("{error}")))
}

async fn content(call: Call<'_>) -> Result<api::Content, HttpError> {
    let hash = parse_hash(call.name)?;
    let report = call.app.deps.filer.call(token(&call.caller), ContentUsage { hash }).await?;
    Ok(content_json(&hash, &report))
}

fn shared_content_json(content: SharedContent) -> api::SharedContent {
    api::SharedContent {
        content_hash: content.hash.to_string(),
        size: content.size,
        tenant: content.tenant,
        share_type: content.share_type,
        since: api::Timestamp::from_unix_ms(content.since_ms),
    }
}

async fn shared_contents(call: Call<'_>) -> Result<api::SharedContentPage, HttpError> {
    let Call { app, caller, .. } = call;
    let limit = call.query.number(api::LIMIT);
    let after = hex::decode(call.query.text(api::AFTER))
        .map_err(|_| invalid_argument("`after` must be the `next` of the previous page"))?;
    let hash = call.query.non_empty(api::HASH).map(parse_hash).transpose()?;
    let filter = SharedQuery {
        side: if call.query.flag(api::TO_OTHERS) { Side::To } else { Side::From },
        hash,
        after,
        limit,
    };
    let caller = match call.query.non_empty(api::TENANT) {
        None => caller,
        Some(name) => {
            tree::open(app, caller, TreePath::parse_unencoded(&format!("tenant:{name}/"))?).await?.1
        }
    };
    let (found, next) = app.deps.filer.call(token(&caller), filter).await?;
    let contents = found.into_iter().map(shared_content_json).collect();
    Ok(api::SharedContentPage { contents, next: next.map(hex::encode) })
}

#[cfg(test)]
mod tests {
    use hay_cluster_client::filer::ReferencingTenant;
    use hay_common::charging::Charging;
    use hay_common::ids::Cookie;
    use hay_common::ids::CopyId;
    use hay_common::ids::TenantId;
    use hay_common::ids::VolumeId;
    use hay_common::model::Codec;
    use serde_json::json;

    use super::*;

    fn id(n: u128) -> TenantId {
        TenantId::from_random(n << 64)
    }

    /// Checks the format given in the requirements: `{"tenant:A": 2, "tenant:B": 1}`.
    #[test]
    fn golden_references_to_a_content() {
        let copy = |n: u128, state| Copy {
            id: CopyId::from_random(n << 64),
            location: Location::Volume { volume: VolumeId(7), cookie: Cookie(1) },
            codec: Codec::PLAIN,
            stored_bytes: 11,
            state,
        };
        let tenant = |n: u128, name: Option<&str>, references, charged_bytes| ReferencingTenant {
            tenant: id(n),
            name: name.map(str::to_owned),
            references,
            copy: CopyId::from_random(1 << 64),
            charged_bytes,
        };
        let report = ContentReport {
            size: 11,
            charging: Charging::Split,
            tenants: vec![tenant(1, Some("A"), 2, 6), tenant(2, Some("B"), 1, 5)],
            copies: vec![copy(1, CopyState::Live), copy(2, CopyState::PendingDeletion)],
        };
        let hash = ContentHash([0xab; 32]);
        let value = serde_json::to_value(content_json(&hash, &report)).unwrap();
        let expected = json!({
            "content_hash": "ab".repeat(32),
            "ref_count": 3,
            "tenant_refs": { "tenant:A": 2, "tenant:B": 1 },
            "size": 11,
            "charging": "split",
            "charged_bytes": { "tenant:A": 6, "tenant:B": 5 },
            "copies": [
                {
                    "id": CopyId::from_random(1 << 64), "volume": 7, "stored_bytes": 11, "state": "live",
                    "tenants": ["tenant:A", "tenant:B"],
                },
                {
                    "id": CopyId::from_random(2 << 64), "volume": 7, "stored_bytes": 11, "state": "condemned",
                    "tenants": [],
                },
            ],
        });
        assert_eq!(value, expected);
        assert_eq!(tree_label(Some("shared/x"), id(3)), "/shared/x");
        assert_eq!(tree_label(None, id(3)), format!("tenant:{}", id(3)));
    }
}
