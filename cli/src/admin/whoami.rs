//! `hay whoami`.

use hay_api as api;
use hay_command::{CommandError, Context, Exit};
use serde::Serialize;

use crate::support::display::{optional, print, text, variant_name};

#[derive(Serialize)]
struct Report<'a> {
    server: &'a str,
    role: &'static str,
    #[serde(flatten)]
    identity: api::Whoami,
}

/// Shows the server in use, and the identity and rights of the token.
pub async fn whoami(context: Context) -> Result<Exit, CommandError> {
    let identity = context.client.whoami().await?;
    let role = match identity {
        api::Whoami { administrator: true, .. } => "administrator",
        api::Whoami { provisioner: true, .. } => "provisioner",
        api::Whoami { user: None, .. } => "tenant",
        api::Whoami { manager: true, .. } => "manager",
        api::Whoami { .. } => "member",
    };
    print(context.out, &Report { server: context.client.server(), role, identity }, |report| {
        let fields = [
            ("server", text(report.server)),
            ("tenant", text(&report.identity.tenant_name)),
            ("user", optional(report.identity.user.as_ref())),
            ("role", text(role)),
            ("access", variant_name(report.identity.access)),
            ("principal", text(report.identity.principal)),
        ];
        fields.map(|(name, value)| format!("{name:<10} {value}")).join("\n")
    })
}
