//! The audit log route. Administrators see all records; other callers see those of their own tenant.

use std::str::FromStr;
use std::sync::Arc;

use bytes::Bytes;
use hay_client::filer::Audit;
use hay_common::audit::{Action, CLUSTER, Chain, Outcome, Part, Record, Sealed, Stream};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{EntryId, PrincipalId, TenantId};
use hay_common::limits::{AUDIT_PAGE_DEFAULT, LIST_PAGE_MAX};
use hay_proto::rpc::RequestId;
use http::StatusCode;
use schemars::JsonSchema;
use serde::Serialize;

use super::namespaces;
use super::table::{AFTER, LIMIT, Operation, Parameter, Who, run};
use super::tree::find_tenant;
use crate::app::{App, token};
use crate::auth::Authenticated;
use crate::reply::moment::Moment;
use crate::reply::{self, Refusal, Reply};
use crate::request::query::Query;

pub(super) fn calls() -> Vec<Operation> {
    let ms = |name, about| Parameter::number(name, (0, usize::MAX), about);
    vec![
        Operation::get("/api/nfs/audit", "listAudit", Who::Tenant)
            .to(run!(call => list(call.app, &call.caller, call.query())))
            .answers::<AuditPageJson>(200)
            .about(
                "Lists audit records. Administrators see all records; other callers see those of their \
                 own tenant.",
            )
            .query([
                Parameter::text(
                    "tenant",
                    "A tenant's name or ID (even a deleted tenant's), or `cluster` for cluster records.",
                ),
                Parameter::text("principal", "Selects records by the actor's ID."),
                ms("since_ms", "Start of the time range, in Unix milliseconds."),
                ms("until_ms", "End of the time range, in Unix milliseconds."),
                Parameter::text("path", "Selects records by a prefix of the object's path or name."),
                LIMIT,
                AFTER,
                Parameter::flag("proof", "Includes the fields needed to verify each record."),
            ])
            .fails([ErrorCode::NotFound]),
    ]
}

/// Lists records in chain order. `proof=true` adds the fields needed to verify them.
pub(super) async fn list(
    app: &Arc<App>,
    caller: &Authenticated,
    query: Option<&str>,
) -> Result<Reply, Refusal> {
    let query = Query::parse(query)?;
    let limit = query.count("limit", AUDIT_PAGE_DEFAULT, LIST_PAGE_MAX)?;
    let after = hex::decode(query.text("after").unwrap_or_default())
        .map_err(|_| Failure::new(ErrorCode::InvalidArgument, "`after` takes `next` of an earlier answer"))?;
    let with_proof = query.flag("proof")?;
    let wanted = Audit {
        tenant: tenant(app, caller, query.text("tenant").unwrap_or_default()).await?,
        after: Bytes::from(after),
        limit: u32::try_from(limit).unwrap_or(u32::MAX),
        principal: parsed::<PrincipalId>(&query, "principal", "the id of a principal")?,
        since_ms: parsed(&query, "since_ms", "milliseconds since 1970")?.unwrap_or_default(),
        until_ms: parsed(&query, "until_ms", "milliseconds since 1970")?,
        prefix: query.text("path").unwrap_or_default().to_owned(),
    };
    let page = app.deps.filer.audit(token(caller), wanted).await?;
    let records = page.parts.iter().flat_map(|part| {
        part.records.iter().map(move |sealed| RecordJson::of(part.chain, sealed, with_proof))
    });
    let page = AuditPageJson {
        records: records.collect(),
        chains: page.parts.iter().map(ChainJson::from).collect(),
        next: (!page.next.is_empty()).then(|| hex::encode(&page.next)),
    };
    Ok(reply::json(StatusCode::OK, &page))
}

/// Resolves a tenant name or ID. An ID may belong to a deleted tenant. The filer checks access to the log.
async fn tenant(app: &App, caller: &Authenticated, name: &str) -> Result<Option<TenantId>, Failure> {
    match name {
        "" => Ok(None),
        "cluster" => Ok(Some(CLUSTER)),
        name => match name.parse() {
            Ok(id) => Ok(Some(id)),
            Err(_) => {
                if let Some(namespace) = namespaces::at_path(app, caller, name).await? {
                    return Ok(Some(namespace));
                }
                let who = app.whoami(caller).await?;
                if who.tenant_name == name {
                    return Ok(Some(who.principal.tenant));
                }
                if !who.principal.administrator {
                    // Return the same error as the filer does for an ID.
                    let closed = "no audit log of that tenant is open to this token";
                    return Err(Failure::new(ErrorCode::NotFound, closed));
                }
                find_tenant(app, caller, name).await.map(|tenant| Some(tenant.usage.tenant))
            }
        },
    }
}

fn parsed<T: FromStr>(query: &Query, name: &str, what: &str) -> Result<Option<T>, Failure> {
    let bad = |_| Failure::new(ErrorCode::InvalidArgument, format!("`{name}` takes {what}"));
    query.text(name).filter(|text| !text.is_empty()).map(|text| text.parse().map_err(bad)).transpose()
}

/// Maps the cluster's pseudo-tenant to `null`.
fn tenant_json(tenant: TenantId) -> Option<TenantId> {
    Some(tenant).filter(|tenant| *tenant != CLUSTER)
}

/// The part of a hash chain that this response covers.
#[derive(Serialize, JsonSchema)]
struct ChainJson {
    tenant: Option<TenantId>,
    stream: Stream,
    /// Number and hash of the last record that is no longer retained.
    dropped: String,
    /// Number and hash of the newest record.
    head: String,
    /// Number of the chain's records in this response.
    records: usize,
    /// Whether this response reaches the end of the chain.
    end: bool,
}

impl From<&Part> for ChainJson {
    fn from(part: &Part) -> Self {
        Self {
            tenant: tenant_json(part.chain.tenant),
            stream: part.chain.stream,
            dropped: part.dropped.to_string(),
            head: part.head.to_string(),
            records: part.records.len(),
            end: part.is_end,
        }
    }
}

/// An audited event.
#[derive(Serialize, JsonSchema)]
struct EventJson {
    number: u64,
    time: Moment,
    principal: Option<PrincipalId>,
    action: Action,
    /// The path or name of the affected object.
    object: String,
    entry: Option<EntryId>,
    detail: String,
    outcome: Outcome,
    /// Number of occurrences aggregated in this record.
    count: u64,
    request: Option<String>,
    /// The actor's tenant if different, or the other party to an import.
    other_tenant: Option<TenantId>,
}

/// The fields needed to verify a record, in hexadecimal.
#[derive(Serialize, JsonSchema)]
struct ProofJson {
    before: String,
    hash: String,
    record: String,
}

/// An audit record. An unreadable record has `problem` instead of the event fields.
#[derive(Serialize, JsonSchema)]
struct RecordJson {
    /// The tenant, or null for cluster records.
    tenant: Option<TenantId>,
    stream: Stream,
    #[serde(flatten)]
    event: Option<EventJson>,
    #[serde(skip_serializing_if = "Option::is_none")]
    problem: Option<String>,
    #[serde(flatten)]
    proof: Option<ProofJson>,
}

impl RecordJson {
    fn of(chain: Chain, sealed: &Sealed, with_proof: bool) -> Self {
        let read = Record::decode(&sealed.record);
        let problem = read.as_ref().err().map(ToString::to_string);
        let event = read.ok().map(|Record { number, ms, event, .. }| EventJson {
            number,
            time: Moment::of(ms),
            principal: event.principal,
            action: event.action,
            object: event.object,
            entry: event.entry,
            detail: event.detail,
            outcome: event.outcome,
            count: event.count,
            request: event.request.map(|id| RequestId(id).to_string()),
            other_tenant: event.other,
        });
        let proof = with_proof.then(|| ProofJson {
            before: hex::encode(sealed.before),
            hash: hex::encode(sealed.hash),
            record: hex::encode(&sealed.record),
        });
        Self { tenant: tenant_json(chain.tenant), stream: chain.stream, event, problem, proof }
    }
}

#[derive(Serialize, JsonSchema)]
struct AuditPageJson {
    records: Vec<RecordJson>,
    chains: Vec<ChainJson>,
    next: Option<String>,
}

#[cfg(test)]
mod tests {
    use hay_common::audit::{Event, Head};
    use serde_json::json;

    use super::*;

    #[test]
    fn a_record_says_what_happened_and_how_it_is_verified() {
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
        let mut head = Head::of_none(chain);
        let sealed = head.seal(chain, 1_769_847_330_123, event);
        let expected = json!({
            "tenant": null, "stream": "denials", "number": 1, "time": "2026-01-31T08:15:30.123Z", "principal": null,
            "action": "read", "object": "a/b", "entry": null, "detail": "", "outcome": "unauthenticated", "count": 300,
            "request": "00000000000000fe", "other_tenant": null,
        });
        let shown = |sealed: &Sealed, with_proof| {
            serde_json::to_value(RecordJson::of(chain, sealed, with_proof)).unwrap()
        };
        assert_eq!(shown(&sealed, false), expected);
        let proven = shown(&sealed, true);
        assert_eq!(proven["hash"], hex::encode(head.hash));
        assert_eq!(proven["record"], hex::encode(&sealed.record));
        let damaged = shown(&Sealed { record: vec![1], ..sealed }, false);
        assert_eq!(damaged["problem"], "the audit record is damaged");
    }
}
