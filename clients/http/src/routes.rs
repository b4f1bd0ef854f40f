//! Builds the URL paths of the HTTP API (docs/http-api.md).

use hay_blocks::CUTTER_NAME;
use hay_common::ids::{ContentHash, VolumeId};
use hay_common::limits::LIST_PAGE_MAX;

use crate::remote::{RemotePath, encode_query};

/// A file, or a directory if the path ends in a slash.
pub fn file(path: &RemotePath) -> String {
    format!("/api/nfs/files/{}", path.encoded())
}

/// A file or directory as JSON.
pub fn entry(path: &RemotePath) -> String {
    format!("/api/nfs/entries/{}", path.encoded())
}

/// Adds the id that the directory of a lookup or listing must have.
pub(crate) fn anchored(route: String, anchor: Option<&str>) -> String {
    let Some(anchor) = anchor else { return route };
    let separator = if route.contains('?') { '&' } else { '?' };
    format!("{route}{separator}anchor={}", encode_query(anchor))
}

/// Reads many small files.
pub const BATCH_READ: &str = "/api/nfs/batch/read";
/// Writes many small files.
pub const BATCH_WRITE: &str = "/api/nfs/batch/write";
/// Copies many files.
pub const BATCH_COPY: &str = "/api/nfs/batch/copy";
/// `POST`: the labels of many files.
pub const BATCH_LABELS: &str = "/api/nfs/batch/labels";
/// Stores a file from a base and its changed chunks.
pub const DELTA: &str = "/api/nfs/delta";

/// Deletes a file or directory.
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

/// The blocks of a range of a file.
pub fn blocks(path: &RemotePath, etag: Option<ContentHash>, offset: u64, length: u64) -> String {
    let etag = etag.map(|etag| format!("&etag={etag}")).unwrap_or_default();
    format!("/api/nfs/blocks/{}?cutter={CUTTER_NAME}&offset={offset}&length={length}{etag}", path.encoded())
}

/// Reads many ranges of a file.
pub const RANGES: &str = "/api/nfs/ranges";

/// Downloads a directory as an archive.
pub const ARCHIVE: &str = "/api/nfs/archive";
/// The change feed after a cursor, waiting up to `wait_s` seconds for a change.
pub fn changes(prefix: &RemotePath, after: Option<&str>, wait_s: u64) -> String {
    let after = after.map(|after| format!("&after={}", encode_query(after))).unwrap_or_default();
    format!("/api/nfs/changes?prefix={}&wait={wait_s}{after}", encode_query(prefix.as_str()))
}

/// The audit log.
pub const AUDIT: &str = "/api/nfs/audit";
/// The S3 settings for all tenants.
pub const S3_SETTINGS: &str = "/api/nfs/s3/settings";

/// The cluster's status.
pub const CLUSTER: &str = "/api/nfs/cluster";
/// All volumes, paginated by `after`.
pub const VOLUMES: &str = "/api/nfs/volumes";
/// Starts or cancels a volume's repair. `give_up` and `without` are the released parameter names for `cancel`
/// and `lost_server`.
pub fn repair(volume: VolumeId, dry_run: bool, cancel: bool, lost_server: Option<&str>) -> String {
    let lost_server =
        lost_server.map(|server| format!("&without={}", encode_query(server))).unwrap_or_default();
    format!("{VOLUMES}/{volume}/repair?dry_run={dry_run}&give_up={cancel}{lost_server}")
}

/// Creates volumes of a size class.
pub fn create_volumes(class: &str, count: u32) -> String {
    format!("{VOLUMES}?class={class}&count={count}")
}

/// Seals a volume.
pub fn seal(volume: VolumeId, dry_run: bool) -> String {
    format!("{VOLUMES}/{volume}/seal?dry_run={dry_run}")
}

/// Abandons a volume's lost data.
pub fn abandon(volume: VolumeId, dry_run: bool) -> String {
    format!("{VOLUMES}/{volume}/abandon?dry_run={dry_run}")
}

/// The known losses of one volume, or of all.
pub fn losses(volume: Option<VolumeId>) -> String {
    format!("/api/nfs/losses{}", volume.map(|volume| format!("?volume={volume}")).unwrap_or_default())
}

/// One page of the lost files at a path, or of all tenants.
pub fn lost_files(filter: &crate::LostFilter<'_>, after: &str) -> String {
    let crate::LostFilter { path, volume, doubtful } = filter;
    let scope = path.map_or_else(|| "losses/files".to_owned(), |path| format!("lost/{}", path.encoded()));
    let volume = volume.map(|volume| format!("&volume={volume}")).unwrap_or_default();
    format!("/api/nfs/{scope}?after={}&doubtful={doubtful}{volume}", encode_query(after))
}

/// A background job on a volume: `verify` or `compact`.
pub fn maintenance(volume: VolumeId, job: &str) -> String {
    format!("{VOLUMES}/{volume}/{job}")
}

/// The progress of repair, drains and balancing.
pub const CLUSTER_MAINTENANCE: &str = "/api/nfs/cluster/maintenance";
/// Opens the maintenance window or, without `seconds`, ends it.
pub fn maintenance_window(seconds: Option<u64>, dry_run: bool) -> String {
    let seconds = seconds.map(|seconds| format!("&seconds={seconds}")).unwrap_or_default();
    format!("{CLUSTER_MAINTENANCE}?dry_run={dry_run}{seconds}")
}

/// Starts or cancels the drain of a volume server.
pub fn drain(server: &str, cancel: bool, dry_run: bool) -> String {
    format!("/api/nfs/servers/drain?server={}&cancel={cancel}&dry_run={dry_run}", encode_query(server))
}

/// Starts or cancels balancing.
pub fn balance(cancel: bool, dry_run: bool) -> String {
    format!("{VOLUMES}/balance?cancel={cancel}&dry_run={dry_run}")
}

/// Changes the replica count of `volumes`, or of all.
pub fn set_replicas(volumes: Option<&[VolumeId]>, replicas: u8, dry_run: bool) -> String {
    let join = |ids: &[VolumeId]| ids.iter().map(VolumeId::to_string).collect::<Vec<_>>().join(",");
    let volumes = volumes.map_or_else(|| "all".to_owned(), join);
    format!("{VOLUMES}/replicas?replicas={replicas}&volumes={volumes}&dry_run={dry_run}")
}

/// The space that deduplication and compression save.
pub const SAVINGS: &str = "/api/nfs/cluster/savings";

/// The status of the storage tiers.
pub const TIERS: &str = "/api/nfs/tiers";
/// The volume moves that would start now.
pub const TIER_PLAN: &str = "/api/nfs/tiers/plan";
/// The tiers that hold a file.
pub fn file_tier(path: &RemotePath) -> String {
    format!("{TIERS}/file?path=%2F{}", encode_query(path.as_str()))
}

/// Moves a volume to a tier or a volume server.
pub fn move_volume(volume: u32, to: &str, dry_run: bool) -> String {
    format!("{VOLUMES}/{volume}/move?to={}&dry_run={dry_run}", encode_query(to))
}

/// The volume moves in progress.
pub const JOBS: &str = "/api/nfs/jobs";
/// The servers' background jobs.
pub const BACKGROUND_JOBS: &str = "/api/nfs/jobs/background";
/// An action on a move: `pause`, `resume` or `cancel`.
pub fn job_action(job: u64, action: &str, dry_run: bool) -> String {
    format!("{JOBS}/{job}/{action}?dry_run={dry_run}")
}

/// A membership change. `kind` is `master` or `filer`, and `change` is `add`, `remove` or `move-leader`.
pub fn members(kind: &str, change: &str, name: &str, dry_run: bool) -> String {
    format!("/api/nfs/{kind}s/{change}?{kind}={}&dry_run={dry_run}", encode_query(name))
}

/// Compares a volume's needles with the metadata, starting at a cursor.
pub fn check_volume(volume: VolumeId, from: Option<&str>) -> String {
    let from = from.map(|from| format!("?from={}", encode_query(from))).unwrap_or_default();
    format!("{VOLUMES}/{volume}/records{from}")
}

/// Contents, addressed by hash.
pub const CONTENTS: &str = "/api/nfs/contents";
/// Checks that the contents after a cursor are readable.
pub fn check_contents(after: Option<&str>) -> String {
    let after = after.map(|after| format!("?after={}", encode_query(after))).unwrap_or_default();
    format!("{CONTENTS}{after}")
}

/// The metadata scrub of the masters.
pub const MASTERS_SCRUB: &str = "/api/nfs/masters/scrub";
/// The metadata scrub of the filers.
pub const FILERS_SCRUB: &str = "/api/nfs/filers/scrub";
/// The compaction of the filers' metadata.
pub const FILERS_COMPACT: &str = "/api/nfs/filers/compact";

/// Backups of the metadata.
pub const BACKUPS: &str = "/api/nfs/backups";

/// Unregisters a volume server.
pub fn forget_server(name: &str, dry_run: bool) -> String {
    format!("/api/nfs/servers/forget?server={}&dry_run={dry_run}", encode_query(name))
}

/// Registers volumes that exist on volume servers but are unknown to the masters.
pub fn adopt_volumes(dry_run: bool, merge: bool) -> String {
    let merge = if merge { "&merge=true" } else { "" };
    format!("{VOLUMES}/adopt?dry_run={dry_run}{merge}")
}

/// Requests a recovery point.
pub const OFFSITE_POINT: &str = "/api/nfs/offsite/point";
/// Starts an audit of the off-site copy.
pub const OFFSITE_AUDIT: &str = "/api/nfs/offsite/audit";
/// Ends the off-site copy.
pub const OFFSITE_END: &str = "/api/nfs/offsite/end";
/// The healing of lost contents from the off-site copy.
pub const OFFSITE_HEAL: &str = "/api/nfs/offsite/heal";

/// Starts a resumable upload.
pub const BEGIN_UPLOAD: &str = "/api/nfs/upload/init";
/// An unfinished upload.
pub fn upload(id: &str) -> String {
    format!("/api/nfs/upload/{}", encode_query(id))
}

/// One chunk of an upload.
pub fn upload_chunk(id: &str, number: usize) -> String {
    format!("{}/chunk/{number}", upload(id))
}

/// One chunk of an upload as a recipe, with the path and ETag of its base.
pub fn upload_recipe(id: &str, number: usize, base: Option<&(RemotePath, ContentHash)>) -> String {
    let base = base.map(|(path, etag)| format!("?base={}&base_etag={etag}", encode_query(&path.absolute())));
    format!("{}/recipe/{number}{}", upload(id), base.unwrap_or_default())
}

/// The caller's unfinished uploads to the tenant or namespace that contains `path`, or with `all` everyone's.
pub fn uploads(path: &str, all: bool, after: &str) -> String {
    format!("/api/nfs/uploads?path={}&all={all}&after={}", encode_query(path), encode_query(after))
}

/// The trash.
pub const TRASH: &str = "/api/nfs/trash";
/// Snapshots.
pub const SNAPSHOTS: &str = "/api/nfs/snapshots";
/// Restores from an address.
pub const RESTORE: &str = "/api/nfs/restore";
/// A route with the parameter `path`.
pub fn at(route: &str, path: &RemotePath) -> String {
    format!("{route}?path={}", encode_query(&path.absolute()))
}

/// One page of a listing that has the parameter `path`.
pub fn page_at(route: &str, path: &RemotePath, after: &str) -> String {
    format!("{}&after={}", at(route, path), encode_query(after))
}

/// One page of a file's versions.
pub fn versions(path: &RemotePath, after: &str) -> String {
    format!("/api/nfs/versions/{}?after={}", path.encoded(), encode_query(after))
}

/// One page of the deleted files below a directory.
pub fn deleted_files(directory: &RemotePath, after: Option<&str>) -> String {
    let query = after.map(|after| format!("?after={}", encode_query(after))).unwrap_or_default();
    format!("/api/nfs/deleted/{}{query}", directory.encoded())
}

/// A directory's quota.
pub fn directory_quota(directory: &RemotePath) -> String {
    at("/api/nfs/directory-quota", directory)
}

/// The fence of a mirror's target.
pub const FENCE: &str = "/api/nfs/fence";
/// Claims that fence for a run of the mirror.
pub const FENCE_CLAIM: &str = "/api/nfs/fence/claim";
/// Renames a file or directory.
pub const RENAME: &str = "/api/nfs/rename";
/// Concatenates files.
pub const CONCAT: &str = "/api/nfs/concat";
pub const LOCKS: &str = "/api/nfs/locks";
pub const HANDLES: &str = "/api/nfs/handles";
pub const CHECK_WRITE: &str = "/api/nfs/writes/check";
pub const SETTLE_WRITE: &str = "/api/nfs/writes/settle";
/// All tenants.
pub const TENANTS: &str = "/api/nfs/tenants";
/// One tenant, by name or id.
pub fn tenant(name: &str) -> String {
    format!("{TENANTS}/{}", encode_query(name))
}

/// A tenant operation: `suspend`, `resume` or `rename`.
pub fn tenant_action(tenant: &str, action: &str) -> String {
    format!("{}/{action}", self::tenant(tenant))
}

/// A tenant's quota.
pub fn quota(tenant: &str) -> String {
    format!("{}/quota", self::tenant(tenant))
}

/// A tenant's rate limits.
pub fn rate_limits(tenant: &str) -> String {
    format!("{}/limits", self::tenant(tenant))
}

/// Keys from other stores.
pub const IMPORTED_KEYS: &str = "/api/nfs/imported-keys";
pub const IMPORT_CHECK: &str = "/api/nfs/imported-keys/check";
pub const SECRET_REPLACEMENT: &str = "/api/nfs/imported-keys/replace";
/// Keys (named bearer tokens).
pub const KEYS: &str = "/api/nfs/keys";
/// One key of a tenant.
pub fn key(tenant: &str, name: &str) -> String {
    format!("{KEYS}/{}?tenant={}", encode_query(name), encode_query(tenant))
}

/// Rotates a key's secret.
pub fn rotation(tenant: &str, name: &str) -> String {
    format!("{KEYS}/{}/rotate?tenant={}", encode_query(name), encode_query(tenant))
}

/// Issues temporary tokens.
pub const TOKENS: &str = "/api/nfs/tokens";

/// The users of a tenant.
pub const USERS: &str = "/api/nfs/users";
/// One user.
pub fn user(name: &str) -> String {
    format!("{USERS}/{}", encode_query(name))
}

/// A user's OpenID Connect identities.
pub fn identities(user: &str) -> String {
    format!("{}/identities", self::user(user))
}

/// The groups of a tenant.
pub const GROUPS: &str = "/api/nfs/groups";
/// One group.
pub fn group(name: &str) -> String {
    format!("{GROUPS}/{}", encode_query(name))
}

/// A group's members.
pub fn group_members(group: &str) -> String {
    format!("{}/members", self::group(group))
}

/// Encryption policies.
pub const ENCRYPTION: &str = "/api/nfs/encryption";
/// Buckets and their settings.
pub const BUCKETS: &str = "/api/nfs/buckets";
/// Webhook targets.
pub const WEBHOOK_TARGETS: &str = "/api/nfs/webhooks/targets";
/// Event rules.
pub const WEBHOOK_RULES: &str = "/api/nfs/webhooks/rules";
/// Chunking policies.
pub const CHUNKING: &str = "/api/nfs/chunking";

/// Permission grants.
pub const PERMISSIONS: &str = "/api/nfs/permissions";

/// Shares that other tenants can import.
pub const SHARES: &str = "/api/nfs/shares";
/// Everything that is shared with the caller.
pub const SHARED_WITH_ME: &str = "/api/nfs/shared-with-me";
/// Imports a share.
pub const IMPORTS: &str = "/api/nfs/imports";
/// Links between tenants' trees.
pub const SYMLINKS: &str = "/api/nfs/symlinks";

/// Shared namespaces.
pub const NAMESPACES: &str = "/api/nfs/namespaces";
/// One shared namespace.
pub fn namespace(name: &str) -> String {
    format!("{NAMESPACES}/{}", encode_query(name))
}

/// A sub-resource of a namespace: `members`, `join`, `leave` or `quota`.
pub fn in_namespace(name: &str, resource: &str) -> String {
    format!("{}/{resource}", namespace(name))
}

/// The caller's identity.
pub const WHOAMI: &str = "/api/nfs/whoami";
/// The tenant's usage.
pub const USAGE: &str = "/api/nfs/usage";
/// Creates presigned URLs.
pub const PRESIGN: &str = "/api/nfs/presign";
/// Public links.
pub const PUBLIC_LINKS: &str = "/api/nfs/public-links";
/// The readiness check.
pub const READY: &str = "/readyz";
/// Prometheus metrics.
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
