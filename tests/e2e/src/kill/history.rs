//! Tracks acknowledged writes, and unanswered ones that may or may not have taken effect.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use futures::{StreamExt, stream};

use crate::harness::{Api, Pattern, etag_of};

/// A path's content, or `None` if it is absent.
pub type State = Option<Pattern>;

/// The expected state of one path. It has a single writer, so its states are sequential.
#[derive(Debug, Clone, Default)]
pub struct PathState {
    /// The state after the last acknowledged write.
    pub confirmed: State,
    /// The state requested by an unanswered write, which may or may not have taken effect.
    pub pending: Option<State>,
}

/// The expected state of all paths.
pub struct History {
    pub paths: BTreeMap<String, PathState>,
    pub next_content_seed: u64,
}

/// Statistics of a verification.
pub struct VerifyStats {
    files: usize,
    bytes: u64,
    absent: usize,
    pending_applied: usize,
    pending_not_applied: usize,
}

impl fmt::Display for VerifyStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { files, bytes, absent, pending_applied, pending_not_applied } = self;
        write!(f, "{files} files with {bytes} bytes intact, {absent} paths absent; ")?;
        write!(f, "unanswered writes: {pending_applied} applied, {pending_not_applied} not applied")
    }
}

impl History {
    pub fn new(seed: u64) -> Self {
        Self { paths: BTreeMap::new(), next_content_seed: seed }
    }

    /// Checks every path byte for byte against its possible states, and the listing against the paths. This
    /// resolves all unanswered writes.
    pub async fn verify(&mut self, api: &Api, context: &str) -> VerifyStats {
        let mut stats =
            VerifyStats { files: 0, bytes: 0, absent: 0, pending_applied: 0, pending_not_applied: 0 };
        let mut readable_paths = BTreeSet::new();
        let paths = std::mem::take(&mut self.paths);
        let mut checked = stream::iter(paths)
            .map(|(path, path_state)| async move {
                let found = read_and_check(api, &path, &path_state, context).await;
                (path, path_state, found)
            })
            .buffer_unordered(8);
        while let Some((path, path_state, found)) = checked.next().await {
            if let Some(pending) = path_state.pending {
                if found == pending { stats.pending_applied += 1 } else { stats.pending_not_applied += 1 }
            }
            match found {
                Some(pattern) => {
                    stats.files += 1;
                    stats.bytes += pattern.len;
                    readable_paths.insert(path.clone());
                }
                None => stats.absent += 1,
            }
            self.paths.insert(path, PathState { confirmed: found, pending: None });
        }
        let listed_paths: BTreeSet<String> = match readable_paths.is_empty() {
            true => BTreeSet::new(),
            false => list_files(api).await,
        };
        assert_eq!(listed_paths, readable_paths, "{context}: the listing must match the readable files");
        stats
    }
}

async fn list_files(api: &Api) -> BTreeSet<String> {
    api.list_all("kill", true, 500)
        .await
        .into_iter()
        .filter(|(_, kind)| kind == "file")
        .map(|(p, _)| p)
        .collect()
}

/// Reads the current state of `path`, and fails unless it is one of the possible states.
async fn read_and_check(api: &Api, path: &str, path_state: &PathState, context: &str) -> State {
    let possible = [Some(path_state.confirmed), path_state.pending];
    let response = api.get(path).await;
    match response.status {
        404 => {
            assert!(
                possible.contains(&Some(None)),
                "{context}: {path} is missing; expected one of {possible:?}"
            );
            None
        }
        200 => {
            let is_match = |s: &State| s.is_some_and(|pattern| pattern.matches(&response.body));
            let found = possible.into_iter().flatten().find(is_match).unwrap_or_else(|| {
                panic!("{context}: {path} has {} bytes that match none of {possible:?}", response.body.len())
            });
            assert_eq!(response.etag(), etag_of(&response.body), "{context}: the ETag of {path}");
            found
        }
        other => {
            panic!(
                "{context}: {path} returned {other} ({}); expected one of {possible:?}",
                response.error_code()
            )
        }
    }
}
