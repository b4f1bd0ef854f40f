//! Applies the denials of bucket policies to native requests.
//!
//! A native request counts as the S3 requests that would have the same effect. Policies and ACLs allow nothing
//! here, so these checks come after the native ones.

use std::borrow::Cow;

use hay_common::error::ErrorCode;
use hay_metadata::s3::{ANONYMOUS, ConditionKey, NativeDenials, S3Action};
use hay_metadata::undo::{Address, OriginalPath, Source};
use hay_permissions::s3::{Case, Known};

use super::scope::{Bucket, Route};
use super::{settings_at, settings_in_force};
use crate::access::permissions::Requester;
use crate::command::description::PolicyCheck;
use crate::command::{Connection, Delete};
use crate::limits::{DELETE_BATCH_MAX, DENIAL_STEPS_MAX, DENIALS_CHECKED_MAX};
use crate::rows::origin::Origin;
use crate::rows::saved::{SavedView, has_lost_policy};
use crate::rows::{OpResult, Rows, RowsError, entry_at, has_marker, last_entries, read, refuse};
use crate::schema::keys;
use crate::schema::path::escape::unescape;
use crate::schema::values::{Content, EntryRow, TenantRow, TokenRow};

/// First state-machine version in which a denied file does not prevent the use of its directory's URL.
pub const OMISSIONS_SINCE: u8 = 21;

/// The denials for one caller in one tree.
pub(crate) struct Denials<'r> {
    rows: &'r dyn Rows,
    requester: Requester,
    /// The last top-level directory that was looked at, with its bucket if that has denials.
    last: Option<(String, Option<Bucket>)>,
    /// The last saved directory that was looked at, with its present address if it has moved.
    last_saved: Option<(String, Option<String>)>,
    /// Steps of pattern matching so far.
    pub steps: usize,
    /// Set if there is no request whose conditions could be tested.
    assumption: Option<(Case, Known)>,
}

impl<'r> Denials<'r> {
    /// `rows` must have the tree's overlay.
    pub fn new(rows: &'r dyn Rows, requester: &Requester) -> Self {
        Self { rows, requester: *requester, last: None, last_saved: None, steps: 0, assumption: None }
    }

    /// See [`hay_permissions::s3::Policy::assuming`].
    pub fn assuming(self, case: Case, known: Known) -> Self {
        Self { assumption: Some((case, known)), ..self }
    }

    /// Whether reading the file at `path`, or any file below that directory, may be denied.
    pub fn may_deny_read(&mut self, path: &str) -> Result<bool, RowsError> {
        let bucket = self.locate(Address::parse(path).original)?;
        Ok(bucket.is_some_and(|(bucket, key)| bucket.may_deny_below(S3Action::GetObject, &key)))
    }

    /// Returns the bucket of a path and the key in it, if the bucket has denials that bind the native API.
    fn locate<'p>(&mut self, path: OriginalPath<'p>) -> Result<Option<(&Bucket, Cow<'p, str>)>, RowsError> {
        let Some((name, key)) = path.split_bucket() else { return Ok(None) };
        if self.last.as_ref().is_none_or(|(last, _)| last != name) {
            self.last = Some((name.to_owned(), self.open(name, path)?));
        }
        Ok(self.last.as_ref().and_then(|(_, bucket)| Some((bucket.as_ref()?, unescape(key)))))
    }

    fn open(&self, name: &str, path: OriginalPath<'_>) -> Result<Option<Bucket>, RowsError> {
        let (rows, Requester { auth, restricted_home, connection }) = (self.rows, self.requester);
        if !settings_at(rows, auth.tenant, path)?.is_some_and(|settings| settings.has_policy)
            || settings_in_force(rows)?.native_denials != NativeDenials::On
        {
            return Ok(None);
        }
        let Some(directory) = entry_at(rows, auth.tenant, &[name, "/"].concat())? else { return Ok(None) };
        // An administrator counts as one of the tenant's own keys.
        let caller = TokenRow { tenant: restricted_home.unwrap_or(auth.tenant), ..auth };
        let mut bucket = Bucket::new(rows, (ANONYMOUS, caller), name, directory.id);
        if self.requester.is_foreign() {
            (bucket.tenant, bucket.route) = (auth.tenant, Route::Link { is_writable: true });
        }
        bucket.load_settings(rows, &directory)?;
        if let Some((case, known)) = self.assumption {
            bucket.policy = bucket.policy.map(|policy| policy.assuming(case, known));
        }
        let denials = bucket.policy.take().map(|policy| policy.into_native_denials(connection.is_some()));
        bucket.policy = denials.filter(|policy| !policy.statements.is_empty());
        if let Some(Connection { peer, is_tls }) = connection {
            bucket.values = vec![
                (ConditionKey::SourceIp, peer.to_string()),
                (ConditionKey::SecureTransport, is_tls.to_string()),
            ];
        }
        Ok(bucket.policy.is_some().then_some(bucket))
    }

    fn has_lost_policy(&self, address: &Address<'_>) -> Result<bool, RowsError> {
        Ok(self.requester.restricted_home.is_some()
            && has_lost_policy(self.rows, self.requester.auth.tenant, address)?)
    }

    /// If the directory of a saved entry has been renamed, returns the address with its present path.
    fn moved_address(&mut self, text: &str) -> Result<Option<String>, RowsError> {
        let directory = text.trim_end_matches(|c| c != '/');
        let Some((source, path)) = Source::split(directory) else { return Ok(None) };
        if self.last_saved.as_ref().is_none_or(|(last, _)| last != directory) {
            let tenant = self.requester.auth.tenant;
            let has_policies = read::<TenantRow>(self.rows, &keys::tenant(tenant))?
                .is_some_and(|row| row.has_bucket_settings);
            let origin = Origin::find(self.rows, tenant, has_policies.then_some(&source))?;
            let present = origin.filter(Origin::has_moves).map(|origin| origin.locate(path)).transpose()?;
            let moved =
                present.filter(|present| present.path != path).map(|present| source.address(&present.path));
            self.last_saved = Some((directory.to_owned(), moved));
        }
        let moved = self.last_saved.as_ref().and_then(|(_, moved)| moved.as_ref());
        Ok(moved.map(|moved| text.replacen(directory, moved, 1)))
    }

    /// Whether an action on the bucket that contains `path` is denied.
    pub fn denies_setting(&mut self, action: S3Action, path: &str) -> Result<bool, RowsError> {
        let rows = self.rows;
        let Some((bucket, _)) = self.locate(Address::parse(path).original)? else { return Ok(false) };
        Ok(bucket.is_denied(rows, action, None, None)?.0)
    }

    /// # Errors
    /// `forbidden` if [`Denials::denies_setting`].
    pub fn check_setting(&mut self, action: S3Action, path: &str) -> OpResult<()> {
        if self.denies_setting(action, path)? { denied(action, path) } else { Ok(()) }
    }

    /// Whether an action on the entry at `path` is denied. A directory counts as its folder marker. A saved entry has
    /// the denials of both its original and its present path.
    pub fn denies(
        &mut self,
        action: S3Action,
        path: &str,
        entry: Option<&EntryRow>,
    ) -> Result<bool, RowsError> {
        if let Some(moved) = self.moved_address(path)?
            && self.denies_at(action, &moved, entry)?
        {
            return Ok(true);
        }
        self.denies_at(action, path, entry)
    }

    fn denies_at(
        &mut self,
        action: S3Action,
        path: &str,
        entry: Option<&EntryRow>,
    ) -> Result<bool, RowsError> {
        let rows = self.rows;
        let address = Address::parse(path);
        if self.has_lost_policy(&address)? {
            return Ok(true);
        }
        let Some((bucket, key)) = self.locate(address.original)? else { return Ok(false) };
        let (is_denied, steps) = match &*key {
            "" if action == S3Action::DeleteObject => {
                bucket.is_denied(rows, S3Action::DeleteBucket, None, None)?
            }
            "" => (false, 0),
            key => bucket.is_denied(rows, action, Some(key), entry.and_then(EntryRow::object))?,
        };
        self.steps += steps as usize;
        Ok(is_denied
            || (action == S3Action::GetObject
                && address.is_version()
                && self.denies(S3Action::GetObjectVersion, path, entry)?))
    }

    /// Whether a new file at `path` may not get these tags. As in S3, the policy's conditions see them.
    pub fn denies_tags(&mut self, path: &str, tags: &[(String, String)]) -> Result<bool, RowsError> {
        let rows = self.rows;
        if tags.is_empty() {
            return Ok(false);
        }
        let Some((bucket, key)) = self.locate(Address::parse(path).original)? else { return Ok(false) };
        let mut values = bucket.values.clone();
        values
            .extend(tags.iter().cloned().map(|(name, value)| (ConditionKey::RequestObjectTag(name), value)));
        let bucket = bucket.with_values(values);
        for action in [S3Action::PutObject, S3Action::PutObjectTagging] {
            let (is_denied, steps) = bucket.is_denied(rows, action, Some(&key), None)?;
            self.steps += steps as usize;
            if is_denied {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether the file that is at `path` now, if any, may not be read.
    pub fn denies_read(&mut self, path: &str) -> Result<bool, RowsError> {
        if self.locate(Address::parse(path).original)?.is_none() {
            return Ok(false);
        }
        let entry = entry_at(self.rows, self.requester.auth.tenant, path)?;
        self.denies(S3Action::GetObject, path, entry.as_ref())
    }

    /// # Errors
    /// `forbidden` if [`Denials::denies`].
    pub fn check(&mut self, action: S3Action, path: &str, entry: Option<&EntryRow>) -> OpResult<()> {
        if self.steps > DENIAL_STEPS_MAX {
            let text = format!(
                "checking the bucket's policy for all entries up to {path:?} takes too long; use fewer entries at \
                 once, or fewer wildcards in the policy"
            );
            return refuse(ErrorCode::Forbidden, text);
        }
        if self.denies(action, path, entry)? { denied(action, path) } else { Ok(()) }
    }

    /// Checks a listing of the paths that start with `prefix`.
    pub fn check_listing(&mut self, prefix: &str, is_recursive: bool) -> OpResult<()> {
        if self.denies_listing(prefix, is_recursive)? {
            denied(listing_action(prefix), prefix)
        } else {
            Ok(())
        }
    }

    /// Whether the directory that has the entry at `path` may not be listed.
    pub fn hides(&mut self, path: &str) -> Result<bool, RowsError> {
        let parent = path.trim_end_matches('/').rfind('/').and_then(|slash| path.get(..=slash));
        self.denies_listing(parent.unwrap_or_default(), false)
    }

    pub fn denies_listing(&mut self, prefix: &str, is_recursive: bool) -> Result<bool, RowsError> {
        if let Some(moved) = self.moved_address(prefix)?
            && self.denies_listing_at(&moved, is_recursive)?
        {
            return Ok(true);
        }
        self.denies_listing_at(prefix, is_recursive)
    }

    fn denies_listing_at(&mut self, prefix: &str, is_recursive: bool) -> Result<bool, RowsError> {
        let rows = self.rows;
        let address = Address::parse(prefix);
        if self.has_lost_policy(&address)? {
            return Ok(true);
        }
        let Some((bucket, key)) = self.locate(address.original)? else { return Ok(false) };
        let mut values = bucket.values.clone();
        values.push((ConditionKey::Prefix, key.to_string()));
        values.extend((!is_recursive).then(|| (ConditionKey::Delimiter, "/".to_owned())));
        let (is_denied, steps) =
            bucket.with_values(values).is_denied(rows, listing_action(prefix), Some(&key), None)?;
        self.steps += steps as usize;
        Ok(is_denied)
    }

    /// Checks a command before it is applied. The sources of copies and imports are checked as they are read.
    pub fn check_action(&mut self, check: PolicyCheck<'_>, state_version: u8) -> OpResult<()> {
        match check {
            PolicyCheck::None => Ok(()),
            PolicyCheck::Put(path) => self.check(S3Action::PutObject, path, None),
            PolicyCheck::Read(path) => self.check_entries(S3Action::GetObject, path, None),
            PolicyCheck::Share(path) => self.check_share(path),
            PolicyCheck::UseOfDirectoryUrl(url) if state_version >= OMISSIONS_SINCE => {
                self.check_listing(&url.path, true)
            }
            PolicyCheck::UseOfDirectoryUrl(url) => {
                self.check_action(PolicyCheck::for_url(url), state_version)
            }
            PolicyCheck::Delete(delete) => self.check_delete(delete),
            PolicyCheck::Move { from, to } => self.check_move(from, to),
        }
    }

    fn check_share(&self, path: &str) -> OpResult<()> {
        // A share's path may lack its slash.
        let file = path.trim_end_matches('/');
        let view = SavedView::at(self.rows, self.requester.auth.tenant, path)?;
        let mut denials = Denials::new(&view, &self.requester);
        denials.check_entries(S3Action::GetObject, file, None)?;
        denials.check_entries(S3Action::GetObject, &[file, "/"].concat(), None)
    }

    /// Checks the entries that one command removes.
    fn check_delete(&mut self, Delete { path, recursive, .. }: &Delete) -> OpResult<()> {
        if self.locate(Address::parse(path).original)?.is_none() {
            return Ok(());
        }
        let entries = match recursive {
            true if path.ends_with('/') => self.below(path, DELETE_BATCH_MAX)?,
            _ => self.at(path)?,
        };
        self.check(
            S3Action::DeleteObject,
            path,
            entries.iter().find(|(at, _)| at == path).map(|(_, row)| row),
        )?;
        entries.iter().try_for_each(|(path, entry)| self.check(S3Action::DeleteObject, path, Some(entry)))
    }

    fn check_move(&mut self, from: &str, to: &str) -> OpResult<()> {
        self.check_entries(S3Action::GetObject, from, None)?;
        self.check_entries(S3Action::DeleteObject, from, None)?;
        self.check_entries(S3Action::PutObject, from, Some(to))?;
        self.check_entries(S3Action::PutObjectAcl, from, Some(to))
    }

    /// Checks an action on the entry at `path` and all entries below it, or on the paths that they get at `target`.
    fn check_entries(&mut self, action: S3Action, path: &str, target: Option<&str>) -> OpResult<()> {
        let checked = target.unwrap_or(path);
        if action == S3Action::GetObject && path.ends_with('/') && !self.at(path)?.is_empty() {
            self.check_listing(path, true)?;
        }
        if !self
            .locate(Address::parse(checked).original)?
            .is_some_and(|(bucket, key)| bucket.may_deny_below(action, &key))
        {
            return Ok(());
        }
        let entries =
            if path.ends_with('/') { self.below(path, DENIALS_CHECKED_MAX + 1)? } else { self.at(path)? };
        // A directory without a marker is no object that would have to be put.
        let is_put = |entry: &EntryRow| match action {
            S3Action::PutObjectAcl => entry.object().is_some_and(|object| !object.acl.is_private()),
            _ => entry.content != Content::Directory || has_marker(entry),
        };
        for (at, entry) in entries.iter().filter(|(_, entry)| target.is_none() || is_put(entry)) {
            let at = [checked, at.get(path.len()..).unwrap_or_default()].concat();
            self.check(action, &at, target.is_none().then_some(entry))?;
        }
        if entries.len() > DENIALS_CHECKED_MAX {
            let text = format!(
                "the bucket's policy may deny s3:{} below {checked:?}, and {path:?} has more than the \
                 {DENIALS_CHECKED_MAX} entries that can be checked at once; use its subdirectories, or copy it",
                action.name()
            );
            return refuse(ErrorCode::Forbidden, text);
        }
        Ok(())
    }

    fn at(&self, path: &str) -> Result<Vec<(String, EntryRow)>, RowsError> {
        let entry = entry_at(self.rows, self.requester.auth.tenant, path)?;
        Ok(entry.map(|entry| (path.to_owned(), entry)).into_iter().collect())
    }

    /// The last entries of a directory, in the order in which a delete removes them.
    fn below(&self, directory: &str, max: usize) -> Result<Vec<(String, EntryRow)>, RowsError> {
        let range = keys::under(keys::entry(self.requester.auth.tenant, directory.as_bytes()));
        let entries = last_entries(self.rows, &range, max)?.into_iter();
        Ok(entries
            .map(|(key, row)| (String::from_utf8_lossy(keys::entry_path(&key)).into_owned(), row))
            .collect())
    }
}

fn listing_action(prefix: &str) -> S3Action {
    if Address::parse(prefix).is_version() { S3Action::ListBucketVersions } else { S3Action::ListBucket }
}

fn denied(action: S3Action, path: &str) -> OpResult<()> {
    let text = format!(
        "the bucket's policy denies s3:{} on {path:?}; an owner can see it with `hay permission list`",
        action.name()
    );
    refuse(ErrorCode::Forbidden, text)
}
