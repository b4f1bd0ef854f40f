//! Checks the recipients of an administrator's share. Other callers must not learn which tenants exist, so
//! their recipients are not checked (docs/design/tenants.md).

use hay_cluster_client::filer::TenantSelector;
use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::{LIST_PAGE_DEFAULT, SEGMENT_BYTES_MAX};

use super::tree::find_tenant;
use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::limits::SHARE_TENANTS_MAX;

/// Fails with `not_found` for the first name that belongs to no tenant. `caller` must be an administrator.
pub(super) async fn require_existing(
    app: &App,
    caller: &Authenticated,
    names: &[String],
) -> Result<(), Failure> {
    // The filer refuses these requests with a more precise error.
    if names.len() > SHARE_TENANTS_MAX
        || names.iter().any(|name| name.is_empty() || name.len() > SEGMENT_BYTES_MAX)
    {
        return Ok(());
    }
    for name in names {
        match find_tenant(app, caller, name).await {
            Ok(_) => {}
            Err(failure) if failure.code == ErrorCode::NotFound => {
                // One page is enough for a hint.
                let selector = TenantSelector::All { after: String::new(), limit: LIST_PAGE_DEFAULT };
                let (tenants, _) = app.deps.filer.call(token(caller), selector).await?;
                let mut known = tenants.iter().map(|tenant| &tenant.usage.name);
                let hint = match known.find(|known| is_typo_of(name, known)) {
                    Some(similar) => format!("did you mean {similar:?}?"),
                    None => "see `hay tenant list`".to_owned(),
                };
                let text = format!("cannot share with tenant {name:?}, which does not exist; {hint}");
                return Err(Failure::new(ErrorCode::NotFound, text));
            }
            Err(failure) => return Err(failure),
        }
    }
    Ok(())
}

/// Whether the names differ, ignoring case, by at most one added, missing or wrong character, or by one swap
/// of neighbours.
fn is_typo_of(typed: &str, name: &str) -> bool {
    let [typed, name] = [typed, name].map(|text| text.to_lowercase().chars().collect::<Vec<_>>());
    let common = typed.iter().zip(&name).take_while(|(a, b)| a == b).count();
    let [typed, name] = [&typed, &name].map(|text| text.get(common..).unwrap_or_default());
    match (typed, name) {
        ([a, b, rest @ ..], [c, d, other @ ..]) if (a, b) == (d, c) && rest == other => true,
        ([_, rest @ ..], [_, other @ ..]) => rest == other || rest == name || typed == other,
        _ => typed.len() + name.len() <= 1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_mistake_is_a_typo() {
        for typed in ["acem", "came", "ACME", "acm", "cme", "acmee", "xacme", "acne", "äcme"] {
            assert!(is_typo_of(typed, "acme"), "{typed}");
        }
        for typed in ["", "ac", "caem", "acmeee", "globex"] {
            assert!(!is_typo_of(typed, "acme"), "{typed}");
        }
    }
}
