//! The audit log route. Administrators see all records; other callers see those of their own tenant.

use hay_api as api;
use hay_cluster_client::filer::activity::link_holder;
use hay_cluster_client::filer::{
    AuditNames, AuditQuery, TimeOrder, chain_owner, decode_audit_cursor, encode_audit_cursor,
};
use hay_common::audit::{Action, CLUSTER, Chain, ChainPage, ChainedRecord, Event, Record};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{PrincipalId, TenantId};
use hay_rpc::RequestId;
use serde::Serialize;

use super::call::Call;
use super::namespaces;
use super::table::{Operation, serve};
use super::tree::find_tenant;
use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::message::reply::HttpError;

pub(super) fn operations() -> Vec<Operation> {
    vec![serve!(LIST_AUDIT, list(call))]
}

/// Lists records in chain order or by time. `proof=true` adds the fields needed to verify them.
async fn list(call: Call<'_>) -> Result<api::AuditPage, HttpError> {
    let Call { app, caller, .. } = call;
    let limit = call.query.number(api::LIMIT);
    let order = match call.query.non_empty(api::ORDER) {
        None => api::AuditOrder::Chain,
        Some(name) => api::AuditOrder::from_name(name).ok_or_else(|| {
            Failure::new(ErrorCode::InvalidArgument, "`order` must be `chain`, `oldest` or `newest`")
        })?,
    };
    let (after_ms, after) = parse_cursor(call.query.text(api::AFTER), order)?;
    let with_proof = call.query.flag(api::PROOF);
    let filter = AuditQuery {
        tenant: tenant(app, &caller, call.query.text(api::TENANT)).await?,
        after: decode_audit_cursor(&after)?,
        order: match order {
            api::AuditOrder::Chain => None,
            api::AuditOrder::Oldest => Some(TimeOrder::OldestFirst),
            api::AuditOrder::Newest => Some(TimeOrder::NewestFirst),
        },
        after_ms: after_ms.unwrap_or_default(),
        limit,
        principal: call.query.non_empty(api::ACTOR).map(parse_actor).transpose()?,
        since_ms: call.query.number(api::SINCE_MS) as u64,
        until_ms: call.query.optional_number(api::UNTIL_MS).map(|ms| ms as u64),
        prefix: call.query.text(api::PATH).to_owned(),
    };
    let page = app.deps.filer.call(token(&caller), filter).await?;
    let names = &page.names;
    let records = page.parts.iter().flat_map(|part| {
        part.records.iter().map(move |chained| audit_record_json(part.chain, chained, names, with_proof))
    });
    let time_prefix = page.next_ms.map(|ms| format!("{}-{ms}-", order.as_str())).unwrap_or_default();
    Ok(api::AuditPage {
        records: records.collect(),
        chains: page.parts.iter().filter(|_| order == api::AuditOrder::Chain).map(audit_chain_json).collect(),
        order,
        next: page
            .next
            .is_some()
            .then(|| format!("{time_prefix}{}", hex::encode(encode_audit_cursor(page.next)))),
    })
}

/// Splits a cursor into its time and its position in a chain. A cursor is `HEX` in chain order and
/// `ORDER-MS-HEX` in time order, so that it cannot be used with another order.
fn parse_cursor(cursor: &str, order: api::AuditOrder) -> Result<(Option<u64>, Vec<u8>), Failure> {
    let parse = || {
        if order == api::AuditOrder::Chain || cursor.is_empty() {
            return Some((None, hex::decode(cursor).ok()?));
        }
        let (ms, position) = cursor.strip_prefix(order.as_str())?.strip_prefix('-')?.split_once('-')?;
        Some((Some(ms.parse().ok()?), hex::decode(position).ok().filter(|bytes| !bytes.is_empty())?))
    };
    let text = "`after` must be the `next` of the previous page, with the same `order`";
    parse().ok_or_else(|| Failure::new(ErrorCode::InvalidArgument, text))
}

/// Resolves the parameter `tenant`. An ID may belong to a deleted tenant. The filer checks access to the log.
async fn tenant(app: &App, caller: &Authenticated, text: &str) -> Result<Option<TenantId>, Failure> {
    if text.is_empty() {
        return Ok(None);
    }
    // No name has a slash, so the prefix can select a tenant that is called `cluster`.
    let name = text.strip_prefix("/tenant:").unwrap_or(text);
    if let Ok(id) = name.parse() {
        return Ok(Some(id));
    }
    if let Some(namespace) = namespaces::at_path(app, caller, name).await? {
        return Ok(Some(namespace));
    }
    let identity = app.whoami(caller).await?;
    let is_own = identity.tenant_name == name;
    // Only administrators can read the cluster's records.
    if text == "cluster" && (identity.principal.administrator || !is_own) {
        return Ok(Some(CLUSTER));
    }
    if is_own {
        return Ok(Some(identity.principal.tenant));
    }
    if !identity.principal.administrator {
        // Return the same error as the filer does for an ID.
        return Err(Failure::new(ErrorCode::NotFound, "audit log not found, or this token may not read it"));
    }
    find_tenant(app, caller, name).await.map(|tenant| Some(tenant.usage.tenant))
}

fn parse_actor(text: &str) -> Result<PrincipalId, Failure> {
    text.parse().map_err(|_| Failure::new(ErrorCode::InvalidArgument, "`principal` must be a principal ID"))
}

/// Returns the JSON name of an enum variant.
fn variant_name(variant: impl Serialize) -> String {
    serde_json::json!(variant).as_str().unwrap_or_default().to_owned()
}

/// Maps the cluster's pseudo-tenant to `null`.
fn tenant_json(tenant: TenantId) -> Option<TenantId> {
    Some(tenant).filter(|tenant| *tenant != CLUSTER)
}

fn audit_chain_json(part: &ChainPage) -> api::AuditChain {
    api::AuditChain {
        tenant: tenant_json(part.chain.tenant),
        stream: part.chain.stream,
        last_expired: part.dropped.to_string(),
        head: part.head.to_string(),
        records: part.records.len(),
        end: part.is_end,
    }
}

/// A link's use is stored under its creator, but anyone may hold the link.
fn actor_name(event: &Event, names: &AuditNames) -> Option<String> {
    let id = event.principal?;
    let name = names.principals.get(&id).cloned();
    let is_link_use = matches!(event.action, Action::Read | Action::Write)
        && matches!(event.detail.split(' ').next(), Some("presigned" | "public"));
    if is_link_use { Some(link_holder(&name.unwrap_or_else(|| id.to_string()))) } else { name }
}

fn audit_record_json(
    chain: Chain,
    chained: &ChainedRecord,
    names: &AuditNames,
    with_proof: bool,
) -> api::AuditRecord {
    let name_of = |tenant: TenantId| names.tenants.get(&tenant).cloned();
    let decoded = Record::decode(&chained.record);
    let problem = decoded.as_ref().err().map(ToString::to_string);
    let event = decoded.ok().map(|Record { number, ms, event, .. }| api::AuditEvent {
        number,
        time: api::Timestamp::from_unix_ms(ms),
        principal: event.principal,
        principal_name: actor_name(&event, names),
        action: variant_name(event.action),
        object: event.object,
        entry: event.entry,
        detail: event.detail,
        outcome: variant_name(event.outcome),
        count: event.count,
        request: event.request.map(|id| RequestId(id).to_string()),
        other_tenant: event.other,
        other_tenant_name: event.other.and_then(name_of),
    });
    let proof = with_proof.then(|| api::AuditProof {
        previous_hash: hex::encode(chained.before),
        hash: hex::encode(chained.hash),
        record: hex::encode(&chained.record),
    });
    api::AuditRecord {
        tenant: tenant_json(chain_owner(chain)),
        tenant_name: name_of(chain_owner(chain)),
        stream: chain.stream,
        event,
        problem,
        proof,
    }
}

#[cfg(test)]
mod tests {
    use hay_common::audit::Action;
    use hay_common::audit::Outcome;
    use hay_common::audit::Stream;
    use hay_common::audit::{Event, Head};
    use serde_json::json;

    use super::*;

    #[test]
    fn record_json_has_event_and_proof() {
        let chain = Chain { tenant: CLUSTER, stream: Stream::Denials };
        let event = Event {
            principal: None,
            action: Action::Read,
            object: "a/b".to_owned(),
            entry: None,
            detail: String::new(),
            outcome: Outcome::Unauthenticated,
            count: 300,
            request: Some(0xfe),
            other: None,
        };
        let mut head = Head::empty_chain(chain);
        let chained = head.append(chain, 1_769_847_330_123, event);
        let expected = json!({
            "tenant": null, "stream": "denials", "number": 1, "time": "2026-01-31T08:15:30.123Z", "principal": null,
            "action": "read", "object": "a/b", "entry": null, "detail": "", "outcome": "unauthenticated", "count": 300,
            "request": "00000000000000fe", "other_tenant": null,
            "tenant_name": null, "principal_name": null, "other_tenant_name": null,
        });
        let to_json = |chained: &ChainedRecord, with_proof| {
            serde_json::to_value(audit_record_json(chain, chained, &AuditNames::default(), with_proof))
                .unwrap()
        };
        assert_eq!(to_json(&chained, false), expected);
        let with_proof_json = to_json(&chained, true);
        assert_eq!(with_proof_json["hash"], hex::encode(head.hash));
        assert_eq!(with_proof_json["record"], hex::encode(&chained.record));
        let damaged = to_json(&ChainedRecord { record: vec![1], ..chained }, false);
        assert_eq!(damaged["problem"], "the audit record is corrupt");
    }
}
