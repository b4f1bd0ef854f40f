//! Predicts the rows that a lookup will read. A wrong prediction costs a round trip and never changes a result.

use std::collections::HashMap;

use hay_common::ids::{SessionId, TenantId};
use hay_fair::Owner;
use hay_metadata::lookup::ResolveItem;
use hay_metadata::s3::{ANONYMOUS, S3Read};
use hay_namespace::command::{Caller, NewContent, TokenHash};
use hay_namespace::rows::add_path_keys;
use hay_namespace::s3::prefetch::BucketLocation;
use hay_namespace::schema::keys::{self, Family, ID_BYTES, Key};
use hay_namespace::schema::values::{Row, TokenRow};
use parking_lot::Mutex;

use crate::fair_queue::owner_of;
use crate::limits::HOT_ROWS_MAX;
use crate::postgres::access::rows::ReadCache;

/// Ancestors that are added with an unpredicted entry, from the innermost outwards.
const ANCESTORS_MAX: usize = 8;

/// Tokens as they were when first read. They are used only to choose a lock and to predict keys. Permissions
/// are always read from the database.
#[derive(Default)]
pub(crate) struct KnownTokens(Mutex<HashMap<TokenHash, TokenRow>>);

impl KnownTokens {
    pub fn get(&self, token: &TokenHash) -> Option<TokenRow> {
        self.0.lock().get(token).copied()
    }

    /// Remembers those of `tokens` that exist in `rows`.
    pub fn learn(&self, tokens: &[TokenHash], rows: &ReadCache) {
        for token in tokens {
            let row = rows.get(&keys::token(token)).and_then(Option::as_deref);
            // The query reports a row that cannot be decoded.
            if let Some(Ok(row)) = row.map(TokenRow::decode) {
                self.insert(*token, row);
            }
        }
    }

    pub fn insert(&self, token: TokenHash, row: TokenRow) {
        let mut known = self.0.lock();
        if known.len() >= HOT_ROWS_MAX {
            known.clear();
        }
        known.insert(token, row);
    }
}

/// The keys that a lookup is expected to read.
pub(crate) struct Prediction<'t> {
    known_tokens: &'t KnownTokens,
    pub(crate) keys: Vec<Key>,
    /// Tokens whose tenant is not known yet, so that their other keys are missing.
    pub(crate) new_tokens: Vec<TokenHash>,
    /// True if the lookup will probably evaluate grants, which takes range scans.
    pub(crate) expects_scan: bool,
    /// The party that is charged for the lookup. Tokens that are not known yet together count as one tenant.
    pub(crate) owner: Owner,
}

impl<'t> Prediction<'t> {
    pub(crate) fn new(known_tokens: &'t KnownTokens) -> Self {
        Self {
            known_tokens,
            keys: vec![keys::log_time()],
            new_tokens: Vec::new(),
            expects_scan: false,
            owner: Owner::UNKNOWN,
        }
    }

    /// Adds the keys that resolving `item` reads.
    pub fn resolve(&mut self, item: &ResolveItem) {
        let tree = self.caller(item.caller);
        match (&item.tenant, tree) {
            (Some(_), _) => self.expects_scan = true,
            (None, Some(tree)) => self.keys.push(keys::entry(tree, item.path.as_bytes())),
            (None, None) => {}
        }
    }

    /// Adds the keys that identifying a token reads. The lookup does not queue behind the token's other lookups.
    pub fn whoami(&mut self, token: TokenHash) {
        let known = self.token(token);
        self.keys.extend(known.map(|row| keys::tenant(row.tenant)));
        self.owner.key = !self.owner.key;
    }

    /// Adds the keys that checking a put reads.
    pub fn check_put(
        &mut self,
        caller: Caller,
        path: &str,
        content: Option<NewContent>,
        command_id: Option<(SessionId, u64)>,
    ) {
        if let Some((session, sequence)) = command_id {
            self.keys.extend([keys::session(session), keys::answer(session, sequence)]);
        }
        let Some(tree) = self.caller(caller) else { return };
        self.keys.push(keys::usage(tree));
        add_path_keys(path, tree, &mut self.keys);
        if let Some(NewContent::Chunk(content)) = content {
            self.keys.push(keys::content_ref(tree, &content.chunk.hash));
        }
    }

    /// Adds the keys that opening a bucket read when it was last found.
    pub(crate) fn bucket(&mut self, token: TokenHash, bucket: Option<&BucketLocation>) {
        self.token(token);
        if let Some(bucket) = bucket {
            if token == ANONYMOUS {
                self.owner = owner_of(Some(bucket.tenant), token);
            }
            self.keys.extend_from_slice(&bucket.keys);
            self.expects_scan |= bucket.needs_scan;
        }
    }

    /// Adds the keys that opening a bucket reads if it is in the caller's own tree.
    pub(crate) fn own_bucket(&mut self, token: TokenHash, name: &str) {
        if let Some(tree) = self.caller(Caller::from(&token)) {
            add_path_keys(name, tree, &mut self.keys);
        }
    }

    /// Adds the keys that an S3 query reads.
    pub fn s3_query(&mut self, token: TokenHash, bucket: Option<&BucketLocation>, op: &S3Read) {
        self.bucket(token, bucket);
        if let Some(bucket) = bucket {
            bucket.add_query_keys(op, &mut self.keys);
        }
    }

    /// Adds the keys that checking a staged S3 put reads.
    pub fn s3_put(&mut self, token: TokenHash, bucket: Option<&BucketLocation>) {
        self.bucket(token, bucket);
        self.keys.extend(bucket.map(|bucket| keys::usage(bucket.tenant)));
    }

    /// Adds the token's key, and returns the token's row as it was last read.
    pub(crate) fn token(&mut self, token: TokenHash) -> Option<TokenRow> {
        self.keys.push(keys::token(&token));
        let known = self.known_tokens.get(&token);
        self.owner = owner_of(known.map(|row| row.tenant), token);
        if known.is_none() {
            self.new_tokens.push(token);
        }
        known
    }

    /// Adds the keys that identify a caller, and returns the tree that it addresses, if known.
    fn caller(&mut self, caller: Caller) -> Option<TenantId> {
        let known = self.token(caller.token)?;
        let tree = caller.tree.unwrap_or(known.tenant);
        self.expects_scan |= known.is_ordinary_user() || (tree != known.tenant && !known.administrator);
        self.keys.push(keys::tenant(tree));
        Some(tree)
    }
}

/// Adds a key that was not predicted. An unpredicted entry is usually the start of a search along its path, for
/// a link or a missing parent, so its ancestors are added too.
pub(crate) fn add_missed_key(key: Key, out: &mut Vec<Key>) {
    let is_entry = key.first() == Some(&(Family::Entry as u8));
    if let Some(tenant) = key.get(1..=ID_BYTES).and_then(TenantId::from_slice).filter(|_| is_entry) {
        let path = keys::entry_path(&key);
        let slashes = path.iter().enumerate().filter(|(_, byte)| **byte == b'/').rev().take(ANCESTORS_MAX);
        let ancestors = slashes.flat_map(|(slash, _)| [path.get(..slash), path.get(..=slash)]).flatten();
        out.extend(ancestors.map(|ancestor| keys::entry(tenant, ancestor)));
    }
    out.push(key);
}
