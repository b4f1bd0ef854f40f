//! Where things are in the HTTP API (docs/http-api.md).

use hay_common::limits::LIST_PAGE_MAX;

use crate::AuditFilter;
use crate::remote::{RemotePath, encode_query};

/// A whole file, or with a slash at the end a directory.
pub fn file(path: &RemotePath) -> String {
    format!("/api/nfs/files/{}", path.encoded())
}

/// The removal of a file or directory.
pub fn removal(path: &RemotePath, recursive: bool) -> String {
    let flag = if recursive { "?recursive=true" } else { "" };
    format!("{}{flag}", file(path))
}

/// One page of a listing.
pub fn list(
    directory: &RemotePath,
    prefix: &str,
    recursive: bool,
    limit: usize,
    after: Option<&str>,
) -> String {
    let inner = directory.encoded();
    let inner = inner.trim_end_matches('/');
    let after = after.map(|after| format!("&after={}", encode_query(after))).unwrap_or_default();
    let prefix = if prefix.is_empty() { String::new() } else { format!("&prefix={}", encode_query(prefix)) };
    format!("/api/nfs/list/{inner}?recursive={recursive}&limit={limit}{prefix}{after}")
}

/// One page of a file's chunks.
pub fn chunks(path: &RemotePath, after: Option<u64>) -> String {
    let after = after.map(|after| format!("&after={after}")).unwrap_or_default();
    format!("/api/nfs/chunks/{}?limit={LIST_PAGE_MAX}{after}", path.encoded())
}

/// A folder as one file.
pub const ARCHIVE: &str = "/api/nfs/archive";
/// What changed in a tree after a cursor; whoever has seen all waits `wait_s` for the next change.
pub fn changes(prefix: &RemotePath, after: Option<&str>, wait_s: u64) -> String {
    let after = after.map(|after| format!("&after={}", encode_query(after))).unwrap_or_default();
    format!("/api/nfs/changes?prefix={}&wait={wait_s}{after}", encode_query(prefix.as_str()))
}

/// A page of the audit log after a place.
pub fn audit(wanted: &AuditFilter, proof: bool, after: Option<&str>) -> String {
    let AuditFilter { tenant, principal, since, until, path } = wanted;
    let (since, until) = (since.map(|ms| ms.to_string()), until.map(|ms| ms.to_string()));
    let parameters = [
        ("tenant", tenant.as_deref()),
        ("principal", principal.as_deref()),
        ("since_ms", since.as_deref()),
        ("until_ms", until.as_deref()),
        ("path", path.as_deref()),
        ("after", after),
    ];
    let given = parameters.into_iter().filter_map(|(name, value)| Some((name, value?)));
    let given: String = given.map(|(name, value)| format!("&{name}={}", encode_query(value))).collect();
    format!("/api/nfs/audit?proof={proof}{given}")
}

/// What the masters know of the cluster.
pub const CLUSTER: &str = "/api/nfs/cluster";
/// All volumes, paged by `after`.
pub const VOLUMES: &str = "/api/nfs/volumes";
/// The repair of a volume.
pub fn repair(volume: u64, dry_run: bool, give_up: bool, lost: Option<&str>) -> String {
    let without = lost.map(|lost| format!("&without={}", encode_query(lost))).unwrap_or_default();
    format!("{VOLUMES}/{volume}/repair?dry_run={dry_run}&give_up={give_up}{without}")
}

/// Further volumes of a class.
pub fn create_volumes(class: &str, count: u32) -> String {
    format!("{VOLUMES}?class={class}&count={count}")
}

/// The seal of a volume.
pub fn seal(volume: u32, dry_run: bool) -> String {
    format!("{VOLUMES}/{volume}/seal?dry_run={dry_run}")
}

/// Background work on a volume: `verify` or `compact`.
pub fn chore(volume: u64, chore: &str) -> String {
    format!("{VOLUMES}/{volume}/{chore}")
}

/// A change of the masters or filers (`kind`: `master`, `filer`): `add` or `remove`.
pub fn members(kind: &str, change: &str, name: &str, dry_run: bool) -> String {
    format!("/api/nfs/{kind}s/{change}?{kind}={}&dry_run={dry_run}", encode_query(name))
}

/// A volume compared with the records, from a place on.
pub fn records(volume: u64, from: Option<&str>) -> String {
    let from = from.map(|from| format!("?from={}", encode_query(from))).unwrap_or_default();
    format!("{VOLUMES}/{volume}/records{from}")
}

/// Contents by their hashes.
pub const CONTENTS: &str = "/api/nfs/contents";
/// Whether the contents after one can be read.
pub fn contents(after: Option<&str>) -> String {
    let after = after.map(|after| format!("?after={}", encode_query(after))).unwrap_or_default();
    format!("{CONTENTS}{after}")
}

/// Backups of the metadata.
pub const BACKUPS: &str = "/api/nfs/backups";

/// The end of a volume server that is gone.
pub fn forget_server(name: &str, dry_run: bool) -> String {
    format!("/api/nfs/servers/forget?server={}&dry_run={dry_run}", encode_query(name))
}

/// Volumes that servers have and the masters know nothing of.
pub fn adopt_volumes(dry_run: bool, merge: bool) -> String {
    let merge = if merge { "&merge=true" } else { "" };
    format!("{VOLUMES}/adopt?dry_run={dry_run}{merge}")
}

/// The beginning of an upload in chunks.
pub const BEGIN_UPLOAD: &str = "/api/nfs/upload/init";
/// One that is under way.
pub fn upload(id: &str) -> String {
    format!("/api/nfs/upload/{}", encode_query(id))
}

/// A chunk of one.
pub fn upload_chunk(id: &str, number: usize) -> String {
    format!("{}/chunk/{number}", upload(id))
}

/// Those that are under way into the tree in which a path lies: the caller's, or all.
pub fn uploads(path: &str, all: bool, after: &str) -> String {
    format!("/api/nfs/uploads?path={}&all={all}&after={}", encode_query(path), encode_query(after))
}

/// Another name for a file or directory.
pub const RENAME: &str = "/api/nfs/rename";
/// One file made of several.
pub const CONCAT: &str = "/api/nfs/concat";
/// All tenants.
pub const TENANTS: &str = "/api/nfs/tenants";
/// One tenant, by its name or id.
pub fn tenant(name: &str) -> String {
    format!("{TENANTS}/{}", encode_query(name))
}

/// A change of a tenant as a whole: `suspend`, `resume` or `rename`.
pub fn tenant_change(tenant: &str, change: &str) -> String {
    format!("{}/{change}", self::tenant(tenant))
}

/// What a tenant may use.
pub fn quota(tenant: &str) -> String {
    format!("{}/quota", self::tenant(tenant))
}

/// Bearer tokens by their names.
pub const KEYS: &str = "/api/nfs/keys";
/// One key of a tenant.
pub fn key(tenant: &str, name: &str) -> String {
    format!("{KEYS}/{}?tenant={}", encode_query(name), encode_query(tenant))
}

/// Another secret for a key of a tenant.
pub fn rotation(tenant: &str, name: &str) -> String {
    format!("{KEYS}/{}/rotate?tenant={}", encode_query(name), encode_query(tenant))
}

/// Bearer tokens of a short life.
pub const TOKENS: &str = "/api/nfs/tokens";

/// The users of a tenant.
pub const USERS: &str = "/api/nfs/users";
/// One of them.
pub fn user(name: &str) -> String {
    format!("{USERS}/{}", encode_query(name))
}

/// What issuers of tokens call a user.
pub fn identities(user: &str) -> String {
    format!("{}/identities", self::user(user))
}

/// The groups of a tenant.
pub const GROUPS: &str = "/api/nfs/groups";
/// One of them.
pub fn group(name: &str) -> String {
    format!("{GROUPS}/{}", encode_query(name))
}

/// Who is in a group.
pub fn members_of(group: &str) -> String {
    format!("{}/members", self::group(group))
}

/// How contents are kept at rest.
pub const ENCRYPTION: &str = "/api/nfs/encryption";
/// How files are cut into chunks.
pub const CHUNKING: &str = "/api/nfs/chunking";

/// What others may do in a tree.
pub const PERMISSIONS: &str = "/api/nfs/permissions";

/// What other tenants may import.
pub const SHARES: &str = "/api/nfs/shares";
/// The way to import what they share.
pub const IMPORTS: &str = "/api/nfs/imports";
/// Links between the trees of tenants.
pub const SYMLINKS: &str = "/api/nfs/symlinks";

/// Shared namespaces.
pub const NAMESPACES: &str = "/api/nfs/namespaces";
/// One of them.
pub fn namespace(name: &str) -> String {
    format!("{NAMESPACES}/{}", encode_query(name))
}

/// Something of one: `members`, `join`, `leave` or `quota`.
pub fn in_namespace(name: &str, what: &str) -> String {
    format!("{}/{what}", namespace(name))
}

/// Bytes and objects of the tenant.
pub const USAGE: &str = "/api/nfs/usage";
/// Whether every role can do its work.
pub const READY: &str = "/readyz";
/// Figures for Prometheus.
pub const METRICS: &str = "/metrics";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_and_cursors_are_escaped() {
        let dir = RemotePath::parse("/a b/").unwrap();
        assert_eq!(
            list(&dir, "", true, 10, Some("x/y&z")),
            "/api/nfs/list/a%20b?recursive=true&limit=10&after=x%2Fy%26z"
        );
        assert_eq!(file(&dir), "/api/nfs/files/a%20b/");
        assert_eq!(removal(&RemotePath::parse("c").unwrap(), false), "/api/nfs/files/c");
    }
}
