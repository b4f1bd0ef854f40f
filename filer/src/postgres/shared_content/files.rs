//! Writes `shared_content_files`, one row per shared file, and derives the rows of `shared_content_index`
//! from it. A file's *audience* is the set of other tenants that may read or import it.
//!
//! Every update recomputes rows from the metadata of its own transaction. It can therefore be repeated, and
//! updates may run in any order.

use deadpool_postgres::ClientWrapper;
use hay_common::ids::{EntryId, ShareId, TenantId};
use hay_namespace::rows::{Rows, RowsError, TreeView, read};
use hay_namespace::schema::keys;
use hay_namespace::schema::values::EntryRow;
use hay_namespace::shares::audience::{SharedFile, entries_from, shared_files};
use sha2::{Digest, Sha256};
use tokio::runtime::Handle;
use tokio_postgres::Row;
use tokio_postgres::types::ToSql;
use uuid::Uuid;

use crate::postgres::sql::statements::engine_error;

const FIND_SHARES: &str = "SELECT owner_tenant_id, share_id FROM shared_content_shares WHERE entry_id = ANY($1) \
     UNION SELECT owner_tenant_id, share_id FROM shared_content_shares WHERE share_id = ANY($2)";
const ADD_SHARES: &str = "INSERT INTO shared_content_shares (share_id, owner_tenant_id, entry_id) \
     SELECT * FROM unnest($1::uuid[], $2::uuid[], $3::uuid[]) ON CONFLICT DO NOTHING";
/// Paths are UTF-8, which never contains the byte ff.
const NEXT_PATHS: &str = "SELECT path FROM shared_content_files \
     WHERE tenant_id = $1 AND path >= $2 AND path < $3 || '\\xff'::bytea ORDER BY path LIMIT $4";
const REMOVE_FILES: &str = "DELETE FROM shared_content_files WHERE tenant_id = $1 AND path = ANY($2) \
     RETURNING owner_tenant_id, content_hash";
/// Selects the rows to delete. As a subquery of the delete, it could be planned as a scan of all files.
const FIND_IMPORTS: &str = "SELECT tenant_id, array_agg(path) \
     FROM (SELECT tenant_id, path FROM shared_content_files WHERE share_id = ANY($1) LIMIT $2) AS page GROUP BY tenant_id";
const ADD_FILES: &str = "INSERT INTO shared_content_files \
         (tenant_id, path, owner_tenant_id, content_hash, share_type, tenants, audience, expires_ms, share_id) \
     SELECT $1, path, owner, hash, share_type, tenants::uuid[], audience, expires_ms, share_id \
     FROM unnest($2::bytea[], $3::uuid[], $4::text[], $5::text[], $6::text[], $7::bytea[], $8::bigint[], $9::uuid[]) \
         AS new (path, owner, hash, share_type, tenants, audience, expires_ms, share_id) \
     RETURNING owner_tenant_id, content_hash";

/// Recomputes the index rows of some owners and contents. The recursion reads one file per distinct audience,
/// so a content in a million files costs no more than one in a single file. `max` prefers `public`.
pub(in crate::postgres) const MERGE: &str = "WITH RECURSIVE audiences AS ( \
         SELECT DISTINCT owner, hash, ''::bytea AS audience, '{}'::uuid[] AS tenants, NULL::text AS share_type \
         FROM unnest($1::uuid[], $2::text[]) AS changed (owner, hash) \
         UNION ALL SELECT seen.owner, seen.hash, file.* FROM audiences AS seen, LATERAL ( \
             SELECT audience, tenants, share_type FROM shared_content_files \
             WHERE owner_tenant_id = seen.owner AND content_hash = seen.hash AND audience > seen.audience \
             ORDER BY audience LIMIT 1) AS file), \
     merged AS ( \
         SELECT owner, hash, max(share_type) AS share_type, \
             array_remove(array_agg(DISTINCT tenant ORDER BY tenant), NULL) AS tenants \
         FROM audiences LEFT JOIN LATERAL unnest(tenants) AS tenant ON true GROUP BY owner, hash), \
     removed AS ( \
         DELETE FROM shared_content_index USING merged \
         WHERE content_hash = merged.hash AND owner_tenant_id = merged.owner AND merged.share_type IS NULL) \
     INSERT INTO shared_content_index AS old (content_hash, owner_tenant_id, shared_with_tenants, share_type) \
     SELECT hash, owner, tenants, share_type FROM merged WHERE share_type IS NOT NULL \
     ON CONFLICT (content_hash, owner_tenant_id) DO UPDATE \
     SET shared_with_tenants = excluded.shared_with_tenants, share_type = excluded.share_type \
     WHERE (old.shared_with_tenants, old.share_type) IS DISTINCT FROM (excluded.shared_with_tenants, excluded.share_type)";

/// Updates the index inside an open transaction. Its methods block the thread.
pub(in crate::postgres) struct Updater<'u> {
    pub connection: &'u ClientWrapper,
    pub runtime: &'u Handle,
    /// The metadata, including the transaction's own changes.
    pub rows: &'u dyn Rows,
    /// The current time, for deciding whether grants and shares have expired.
    pub now_ms: u64,
    /// Maximum number of files per page.
    pub page_files: usize,
}

impl Updater<'_> {
    pub(super) fn sql(&self, sql: &str, values: &[&(dyn ToSql + Sync)]) -> Result<Vec<Row>, RowsError> {
        let query =
            async { self.connection.query(&self.connection.prepare_cached(sql).await?, values).await };
        self.runtime.block_on(query).map_err(engine_error)
    }

    /// Records shares, so that they can be found by entry or by id without knowing their owner.
    pub(super) fn add_shares(&self, shares: &[(ShareId, TenantId, EntryId)]) -> Result<(), RowsError> {
        let (ids, (owners, entries)): (Vec<Uuid>, (Vec<Uuid>, Vec<Uuid>)) =
            shares.iter().map(|(id, owner, entry)| (id.0, (owner.0, entry.0))).unzip();
        self.sql(ADD_SHARES, &[&ids, &owners, &entries]).map(drop)
    }

    /// Updates the rows of single files, whether or not they still exist.
    pub(super) fn update_files(&self, tenant: TenantId, paths: &[&str]) -> Result<(), RowsError> {
        let (tree, mut entries) = (TreeView::new(self.rows, tenant)?, Vec::new());
        for path in paths {
            let entry = read::<EntryRow>(&tree, &keys::entry(tenant, path.as_bytes()))?;
            entries.extend(entry.map(|entry| ((*path).to_owned(), entry)));
        }
        self.replace(tenant, &paths.iter().map(|path| path.as_bytes()).collect::<Vec<_>>(), &entries)
    }

    /// Updates one page of the files below `prefix`, starting at the path `from`. Returns the number of
    /// entries read, and the start of the next page if there may be one.
    pub(super) fn update_page(
        &self,
        tenant: TenantId,
        prefix: &[u8],
        from: &[u8],
    ) -> Result<(usize, Option<Vec<u8>>), RowsError> {
        let mut entries = entries_from(self.rows, tenant, prefix, from, self.page_files)?;
        let indexed = self.sql(NEXT_PATHS, &[&tenant.0, &from.max(prefix), &prefix, &self.limit()])?;
        let mut indexed: Vec<&[u8]> =
            indexed.iter().map(|row| row.try_get(0)).collect::<Result<_, _>>().map_err(engine_error)?;
        // If `entries` or `indexed` reached the page limit, the page ends at the smaller last path.
        let ends = [
            entries.last().filter(|_| entries.len() == self.page_files).map(|(path, _)| path.as_bytes()),
            indexed.last().filter(|_| indexed.len() == self.page_files).copied(),
        ];
        let next = ends.into_iter().flatten().min().map(|last| [last, &[0]].concat());
        if let Some(next) = &next {
            entries.retain(|(path, _)| path.as_bytes() < next.as_slice());
            indexed.retain(|path| *path < next.as_slice());
        }
        self.replace(tenant, &indexed, &entries)?;
        Ok((entries.len(), next))
    }

    /// Removes one page of the files that were imported through `shares`. Returns whether there may be more.
    pub(super) fn remove_imports(&self, shares: &[Uuid]) -> Result<bool, RowsError> {
        let mut removed = Vec::new();
        for row in self.sql(FIND_IMPORTS, &[&shares, &self.limit()])? {
            let tenant: Uuid = row.try_get(0).map_err(engine_error)?;
            let paths: Vec<&[u8]> = row.try_get(1).map_err(engine_error)?;
            removed.extend(self.sql(REMOVE_FILES, &[&tenant, &paths])?);
        }
        self.merge(&removed)?;
        Ok(removed.len() == self.page_files)
    }

    fn limit(&self) -> i64 {
        i64::try_from(self.page_files).unwrap_or(i64::MAX)
    }

    /// Replaces the rows at `old` paths by those of `entries`.
    fn replace(
        &self,
        tenant: TenantId,
        old: &[&[u8]],
        entries: &[(String, EntryRow)],
    ) -> Result<(), RowsError> {
        let find = |entries: &[EntryId], shares: &[ShareId]| {
            let entries: Vec<Uuid> = entries.iter().map(|id| id.0).collect();
            let shares: Vec<Uuid> = shares.iter().map(|id| id.0).collect();
            let share = |row: &Row| Ok((TenantId(row.try_get(0)?), ShareId(row.try_get(1)?)));
            self.sql(FIND_SHARES, &[&entries, &shares])?
                .iter()
                .map(share)
                .collect::<Result<_, _>>()
                .map_err(engine_error)
        };
        let files = shared_files(self.rows, tenant, entries, &find, self.now_ms)?;
        let mut changed = self.sql(REMOVE_FILES, &[&tenant.0, &old])?;
        if !files.is_empty() {
            changed.extend(self.insert(tenant, &files)?);
        }
        self.merge(&changed)
    }

    fn insert(&self, tenant: TenantId, files: &[SharedFile]) -> Result<Vec<Row>, RowsError> {
        fn column<'f, T>(files: &'f [SharedFile], field: impl Fn(&'f SharedFile) -> T) -> Vec<T> {
            files.iter().map(field).collect()
        }
        // An array parameter cannot hold arrays of different lengths, so each list travels as text.
        let tenants = column(files, |file| {
            let ids: Vec<String> = file.audience.tenants.iter().map(ToString::to_string).collect();
            format!("{{{}}}", ids.join(","))
        });
        let types = column(files, |file| file.share_type.name());
        let digest = |(name, ids): (&&str, &String)| Sha256::digest(format!("{name}{ids}")).to_vec();
        let audiences: Vec<Vec<u8>> = types.iter().zip(&tenants).map(digest).collect();
        self.sql(
            ADD_FILES,
            &[
                &tenant.0,
                &column(files, |file| file.path.as_bytes()),
                &column(files, |file| file.owner.0),
                &column(files, |file| file.hash.to_string()),
                &types,
                &tenants,
                &audiences,
                &column(files, |file| file.audience.expires_ms.and_then(|ms| i64::try_from(ms).ok())),
                &column(files, |file| file.imported_through.map(|share| share.0)),
            ],
        )
    }

    /// Recomputes the index rows for the owners and content hashes in `changed`.
    fn merge(&self, changed: &[Row]) -> Result<(), RowsError> {
        if changed.is_empty() {
            return Ok(());
        }
        let pair = |row: &Row| Ok((row.try_get::<_, Uuid>(0)?, row.try_get::<_, String>(1)?));
        let (owners, hashes): (Vec<Uuid>, Vec<String>) =
            changed.iter().map(pair).collect::<Result<_, _>>().map_err(engine_error)?;
        self.sql(MERGE, &[&owners, &hashes]).map(drop)
    }
}
