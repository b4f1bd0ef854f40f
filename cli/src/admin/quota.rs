//! `hay tenant quota`.

use hay_command::{Context, Exit, Stop};
use serde_json::{Value, json};

use super::usage::show;
use crate::flags::{Limit, QuotaArgs};

/// Prints a tenant's quota, after applying any given limits.
pub async fn tenant_quota(name: &str, limits: QuotaArgs, context: Context) -> Result<Exit, Stop> {
    let mut tenant = context.client.tenant(name).await?;
    if let Some(quota) = with_limits(&tenant, limits) {
        tenant = context.client.set_quota(name, &quota).await?;
    }
    if context.out.json() {
        context.out.value(&tenant)?;
    } else {
        show("tenant", &tenant, &context)?;
    }
    Ok(Exit::Ok)
}

/// Returns the quota in `of` with `limits` applied, or `None` if no limit was given.
pub(super) fn with_limits(of: &Value, limits: QuotaArgs) -> Option<Value> {
    let named = [
        ("hard_bytes", limits.bytes),
        ("soft_bytes", limits.soft_bytes),
        ("hard_objects", limits.objects),
        ("soft_objects", limits.soft_objects),
    ];
    if named.iter().all(|(_, limit)| limit.is_none()) {
        return None;
    }
    let mut quota = of.get("quota").cloned().unwrap_or_else(|| json!({}));
    if let Value::Object(fields) = &mut quota {
        for (name, Limit(limit)) in named.into_iter().filter_map(|(name, limit)| Some((name, limit?))) {
            fields.insert(name.to_owned(), json!(limit));
        }
    }
    Some(quota)
}

#[cfg(test)]
mod tests {
    use hay_command::Output;
    use hay_common::clock::SystemClock;
    use hay_http_client::scripted::{Act, answer, play};

    use super::*;

    #[tokio::test]
    async fn limits_that_are_not_named_stay() {
        let tenant =
            br#"{"name":"a","quota":{"hard_bytes":9,"soft_bytes":7,"hard_objects":null,"soft_objects":null}}"#;
        let answers = [answer("200 OK", "", tenant), answer("200 OK", "", tenant)];
        let (client, log) = play(answers.into_iter().map(Act::Answer).collect()).await;
        let context = Context { client, out: Output::new(true), clock: SystemClock::shared() };
        let limits = QuotaArgs {
            bytes: None,
            soft_bytes: Some(Limit(None)),
            objects: Some(Limit(Some(3))),
            soft_objects: None,
        };
        assert_eq!(tenant_quota("a", limits, context).await, Ok(Exit::Ok));
        let asked: Value = serde_json::from_slice(&log.lock()[1].body).unwrap();
        assert_eq!(
            asked,
            json!({ "hard_bytes": 9, "soft_bytes": null, "hard_objects": 3, "soft_objects": null })
        );
    }
}
