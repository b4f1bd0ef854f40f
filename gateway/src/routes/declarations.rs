//! Routes for what the documents of `hay apply` list in a tenant.

use hay_api as api;
use hay_cluster_client::filer::Change;
use hay_cluster_client::filer::declarations::{Declaration, Declare, DeclareOp, Item};
use hay_cluster_client::filer::requests::Declarations;
use hay_common::error::ErrorCode;
use http::StatusCode;

use super::table::{AFTER, AccessLevel, Call, Operation, TENANT, handler};
use super::tenants::managed_tenant;
use crate::identity::auth::token;
use crate::message::json;
use crate::message::reply::{self, HttpError, Reply};
use crate::message::request::query::Query;

const ROUTE: &str = "/api/nfs/declarations";

pub(super) fn operations() -> Vec<Operation> {
    vec![
        Operation::get(ROUTE, "listDeclarations", AccessLevel::Tenant)
            .handler(handler!(call => list(call)))
            .json_response::<api::DeclarationPage>(200)
            .summary("Lists which documents of `hay apply` have a tenant's users, keys and bucket policies.")
            .query([TENANT, AFTER])
            .errors([ErrorCode::NotFound]),
        Operation::put(ROUTE, "declare", AccessLevel::TenantWriter)
            .handler(handler!(call => declare(call)))
            .json_body::<api::DeclareRequest>()
            .empty_response(204)
            .summary("Records what a document of `hay apply` lists, and disables or enables it.")
            .query([TENANT])
            .errors([ErrorCode::NotFound, ErrorCode::PreconditionFailed, ErrorCode::TooLarge]),
    ]
}

async fn list(Call { app, caller, request, .. }: Call<'_>) -> Result<Reply, HttpError> {
    let identity = app.whoami(&caller).await?;
    let query = Query::parse(request.head.uri.query())?;
    let tenant = managed_tenant(app, &caller, &identity, query.text("tenant")).await?;
    let after = query.text("after").unwrap_or_default().to_owned();
    let query = Declarations { tenant, after };
    let page = app.deps.filer.call(token(&caller), query).await?;
    let mut declarations = Vec::new();
    for (item, Declaration { documents, is_pruned }) in page.declarations {
        declarations.push(api::Declaration { item, documents, pruned: is_pruned });
    }
    let next = declarations.last().filter(|_| page.has_more).map(|last| last.item.clone());
    Ok(reply::json(StatusCode::OK, &api::DeclarationPage { declarations, next }))
}

async fn declare(Call { app, caller, request, .. }: Call<'_>) -> Result<Reply, HttpError> {
    let identity = app.whoami(&caller).await?;
    let query = Query::parse(request.head.uri.query())?;
    let tenant = managed_tenant(app, &caller, &identity, query.text("tenant")).await?;
    let api::DeclareRequest { document, action, items } = json::read(request.body).await?;
    let items = items.iter().map(|text| text.parse::<Item>()).collect::<Result<Vec<_>, _>>()?;
    let op = match action {
        api::DeclareAction::List => DeclareOp::List,
        api::DeclareAction::Unlist => DeclareOp::Unlist,
        api::DeclareAction::Enable => DeclareOp::Enable,
        api::DeclareAction::Disable => DeclareOp::Disable,
    };
    let change = Change::Declare(Box::new(Declare { tenant, document, op, items }));
    app.deps.filer.administer(token(&caller), change, None).await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}
