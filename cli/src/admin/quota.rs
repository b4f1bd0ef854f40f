//! `hay tenant quota`.

use hay_api as api;
use hay_command::{CommandError, Context, Exit};
use serde_json::json;

use super::usage::print_usage;
use crate::flags::{Limit, QuotaArgs};

/// Prints a tenant's quota, after applying any given limits.
pub async fn tenant_quota(name: &str, limits: QuotaArgs, context: Context) -> Result<Exit, CommandError> {
    let mut tenant = context.client.tenant(name).await?;
    if let Some(quota) = with_limits(tenant.usage.quota, limits) {
        tenant = context.client.set_quota(name, &quota).await?;
    }
    match context.out.json() {
        true => context.out.value(&json!(tenant))?,
        false => print_usage("tenant", &tenant.usage, context.out)?,
    }
    Ok(Exit::Ok)
}

/// Returns the quota `current` with `limits` applied, or `None` if no limit was given.
pub(super) fn with_limits(current: api::Quota, limits: QuotaArgs) -> Option<api::SetQuotaRequest> {
    let QuotaArgs { bytes, soft_bytes, objects, soft_objects } = limits;
    let apply = |limit: Option<Limit>, current| limit.map_or(current, |Limit(limit)| limit);
    [bytes, soft_bytes, objects, soft_objects].iter().any(Option::is_some).then(|| api::SetQuotaRequest {
        hard_bytes: apply(bytes, current.hard_bytes),
        soft_bytes: apply(soft_bytes, current.soft_bytes),
        hard_objects: apply(objects, current.hard_objects),
        soft_objects: apply(soft_objects, current.soft_objects),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::testing::{MockGateway, TIME, sample_usage, uuid};

    #[tokio::test]
    async fn omitted_limits_keep_their_values() {
        let tenant = sample_usage(
            json!({ "tenant": uuid(1), "created": TIME, "quota": { "hard_bytes": 9, "soft_bytes": 7 } }),
        );
        let gateway = MockGateway::start(vec![tenant; 2]).await;
        let limits = QuotaArgs {
            bytes: None,
            soft_bytes: Some(Limit(None)),
            objects: Some(Limit(Some(3))),
            soft_objects: None,
        };
        assert_eq!(tenant_quota("a", limits, gateway.context()).await, Ok(Exit::Ok));
        assert_eq!(
            gateway.body(1),
            json!({ "hard_bytes": 9, "soft_bytes": null, "hard_objects": 3, "soft_objects": null })
        );
    }
}
