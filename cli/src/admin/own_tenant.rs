//! The default tenant of `hay user`, `hay group` and `hay key`.

use hay_command::{CommandError, Context};

/// The parsed value of an omitted tenant. No argument can contain this character.
pub const OMITTED: &str = "\0";

/// Replaces an omitted `tenant` with the caller's. `name` is the next argument, if the command requires one.
pub(super) async fn fill_in(
    tenant: &mut String,
    name: Option<&str>,
    context: &Context,
) -> Result<(), CommandError> {
    if tenant != OMITTED {
        return Ok(());
    }
    let caller = context.client.whoami().await?;
    // `hay key create acme` may lack the key's name instead, and must not create a key named acme.
    let cause = match name {
        Some(_) if caller.administrator => {
            "an administrator must give the tenant and then the name".to_owned()
        }
        Some(_) if caller.provisioner => "a provisioner must give the tenant and then the name".to_owned(),
        Some(name) if name == caller.tenant_name => format!("{name} is your tenant; add the name after it"),
        _ => {
            *tenant = caller.tenant_name;
            return Ok(());
        }
    };
    Err(CommandError::usage(format!("an argument is missing: {cause}")))
}

/// If `first` cannot be a tenant that the caller manages, replaces it with the caller's tenant and returns it.
/// This is for commands whose number of arguments does not show whether the tenant was omitted.
pub(super) async fn displace(first: &mut String, context: &Context) -> Result<Option<String>, CommandError> {
    if first == OMITTED {
        return Ok(None);
    }
    let caller = context.client.whoami().await?;
    let is_tenant = caller.administrator
        || caller.provisioner
        || first.is_empty()
        || *first == caller.tenant_name
        || first.eq_ignore_ascii_case(&caller.tenant.to_string());
    Ok((!is_tenant).then(|| std::mem::replace(first, caller.tenant_name)))
}
