//! `hay tenant weight`.

use hay_command::{CommandError, Context, Exit};
use hay_common::limits::TENANT_WEIGHT_MAX;

use crate::support::display::{print, text};

/// A weight to store, or `None` to remove the stored one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NewWeight(Option<u32>);

pub(super) fn parse(text: &str) -> Result<NewWeight, String> {
    match text.parse() {
        Ok(weight) if weight <= TENANT_WEIGHT_MAX => Ok(NewWeight(Some(weight))),
        _ if text == "none" => Ok(NewWeight(None)),
        _ => Err(format!("write a whole number from 0 to {TENANT_WEIGHT_MAX}, or `none`")),
    }
}

/// Prints a tenant's weight, after storing `new` if it is given.
pub(super) async fn run(name: &str, new: Option<NewWeight>, context: Context) -> Result<Exit, CommandError> {
    let weight = match new {
        Some(NewWeight(weight)) => context.client.set_tenant_weight(name, weight).await?,
        None => context.client.tenant_weight(name).await?,
    };
    print(context.out, &weight, |weight| {
        let source = if weight.weight.is_some() { "stored" } else { "from the gateway's settings" };
        format!("tenant        {}\nweight        {} ({source})", text(name), weight.effective_weight)
    })
}
