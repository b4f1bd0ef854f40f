//! Routes for what the documents of `hay apply` list in a tenant.

use hay_api as api;
use hay_cluster_client::filer::declarations::{Declaration, Declare, DeclareOp, Item};
use hay_cluster_client::filer::requests::Declarations;
use hay_cluster_client::filer::{Change, Whoami};

use super::call::Call;
use super::table::{Operation, serve};
use super::tenants::selected_tenant;
use crate::identity::auth::token;
use crate::message::reply::HttpError;

pub(super) fn operations() -> Vec<Operation> {
    vec![serve!(LIST_DECLARATIONS, list(call)), serve!(DECLARE, declare(call, identity, body))]
}

async fn list(call: Call<'_>) -> Result<api::DeclarationPage, HttpError> {
    let Call { app, caller, .. } = call;
    let identity = app.whoami(&caller).await?;
    let tenant = selected_tenant(call, &identity).await?;
    let after = call.query.text(api::AFTER).to_owned();
    let query = Declarations { tenant, after };
    let page = app.deps.filer.call(token(&caller), query).await?;
    let mut declarations = Vec::new();
    for (item, Declaration { documents, is_pruned }) in page.declarations {
        declarations.push(api::Declaration { item, documents, pruned: is_pruned });
    }
    let next = declarations.last().filter(|_| page.has_more).map(|last| last.item.clone());
    Ok(api::DeclarationPage { declarations, next })
}

async fn declare(call: Call<'_>, identity: Whoami, body: api::DeclareRequest) -> Result<(), HttpError> {
    let Call { app, caller, .. } = call;
    let tenant = selected_tenant(call, &identity).await?;
    let api::DeclareRequest { document, action, items } = body;
    let items = items.iter().map(|text| text.parse::<Item>()).collect::<Result<Vec<_>, _>>()?;
    let op = match action {
        api::DeclareAction::List => DeclareOp::List,
        api::DeclareAction::Unlist => DeclareOp::Unlist,
        api::DeclareAction::Enable => DeclareOp::Enable,
        api::DeclareAction::Disable => DeclareOp::Disable,
    };
    let change = Change::Declare(Box::new(Declare { tenant, document, op, items }));
    app.deps.filer.administer(token(&caller), change, None).await?;
    Ok(())
}
