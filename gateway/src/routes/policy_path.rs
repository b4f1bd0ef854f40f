//! Determines the tree of a path whose directory policy is queried or set.

use hay_cluster_client::filer::{ChunkRange, Intent, Member};
use hay_common::error::{ErrorCode, Failure};
use hay_common::shell;

use super::namespaces;
use super::tree::open_for;
use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::message::request::path::{MOUNT_DIRECTORY, TreePath};

/// Like `open_for`, for directory policies, which can be queried for any path. Rejects a path in a shared
/// namespace that is not mounted in this tree, since the result would describe the wrong tree.
///
/// # Errors
/// See [`open_for`]. Returns `not_found` for such a path if the caller may see the namespace.
pub(super) async fn open_for_policy(
    app: &App,
    caller: Authenticated,
    path: TreePath,
) -> Result<(TreePath, Authenticated), Failure> {
    let (path, caller) = open_for(app, caller, path, Intent::Administer).await?;
    let Some(name) = path.unmounted_namespace() else { return Ok((path, caller)) };
    let namespace = match namespaces::find(app, &caller, name).await {
        Err(unknown) if unknown.code == ErrorCode::NotFound => return Ok((path, caller)),
        found => found?,
    };
    let range = ChunkRange::default();
    match app.deps.filer.resolve(token(&caller), format!("{MOUNT_DIRECTORY}{name}"), range).await {
        Ok(_) => Ok((path, caller)),
        Err(failure) => match failure.code {
            // The tree has an ordinary directory with that name.
            ErrorCode::IsDirectory => Ok((path, caller)),
            // There is no entry, or only the mount of a former membership.
            ErrorCode::NotFound | ErrorCode::LinkRevoked | ErrorCode::LinkDangling => {
                let is_invited = caller.tree().is_none() && namespace.own.is_some_and(|own| !own.has_joined);
                Err(if is_invited {
                    not_joined(name)
                } else {
                    not_mounted(path.as_str(), &namespace.members)
                })
            }
            _ => Err(failure),
        },
    }
}

fn not_joined(name: &str) -> Failure {
    let message = format!(
        "your tenant has not joined shared namespace {name:?}; run `hay namespace join {}`",
        shell::last_argument(name)
    );
    Failure::new(ErrorCode::NotFound, message)
}

/// Builds the error for a namespace that is not mounted, suggesting a member's tree through which it is
/// reachable.
fn not_mounted(path: &str, members: &[Member]) -> Failure {
    let advice = members.iter().find(|member| member.has_joined).map(|member| {
        format!("; an administrator can reach it through a member, as /tenant:{}/{path}", member.tenant)
    });
    let text = "the tenant is not a member of this shared namespace";
    Failure::new(ErrorCode::NotFound, format!("{text}{}", advice.unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unmounted_namespace_error_suggests_a_member() {
        let member = |tenant: &str, has_joined| Member {
            tenant: tenant.to_owned(),
            permission: "viewer".to_owned(),
            has_joined,
            since_ms: 0,
        };
        let error_for = |members: &[Member]| not_mounted("shared/lab/in", members);
        let failure = error_for(&[member("invited", false), member("acme", true), member("globex", true)]);
        assert_eq!(failure.code, ErrorCode::NotFound);
        assert!(failure.message.ends_with(" /tenant:acme/shared/lab/in"), "{}", failure.message);
        assert!(!error_for(&[member("invited", false)]).message.contains("tenant:"), "no member has joined");
    }
}
