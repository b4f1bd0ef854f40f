//! Looks up the files of a directory walk in one recursive listing, holding one page at a time.
//!
//! Each page starts just before the next local path, so a few files do not cause the listing of a large directory.

use std::collections::VecDeque;

use hay_api::Entry;
use hay_http_client::Client;
use hay_http_client::remote::RemotePath;

use super::unchanged::Existing;
use crate::store::entries::relative_to;

/// A position in the listing of a stored directory.
pub struct ListingCursor {
    directory: RemotePath,
    page: VecDeque<Entry>,
    /// Where the next page starts, or `None` if there is none.
    after: Option<String>,
}

impl ListingCursor {
    pub fn new(directory: &RemotePath) -> Self {
        Self { directory: directory.as_directory(), page: VecDeque::new(), after: Some(String::new()) }
    }

    /// Returns what is stored at `relative`. Paths must be given in bytewise order; an earlier one is not
    /// found. If the listing fails, for example because the caller may not list, nothing more is found.
    pub async fn find(&mut self, client: &Client, relative: &str) -> Existing {
        loop {
            while let Some(entry) = self.page.pop_front() {
                match relative_to(&self.directory, &entry) {
                    Some(listed) if listed == relative => return Existing::Listed(Box::new(entry)),
                    Some(listed) if listed > relative => {
                        self.page.push_front(entry);
                        return Existing::Nothing;
                    }
                    _ => {}
                }
            }
            let Some(after) = self.after.take() else { return Existing::Nothing };
            // Skip ahead, so that a few files do not cause the listing of a large directory.
            let after = Some(after.as_str().max(just_before(relative))).filter(|after| !after.is_empty());
            if let Ok(page) = client.list_with_metadata(&self.directory, true, after).await {
                (self.page, self.after) = (page.entries.into(), page.next);
            }
        }
    }
}

/// Returns a path that sorts shortly before `path`.
fn just_before(path: &str) -> &str {
    path.strip_suffix(|_: char| true).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use hay_http_client::mock::{Step, response, start_mock};
    use serde_json::json;

    use super::*;

    fn page(names: &[&str]) -> Step {
        let entry = |name| json!({ "name": name, "path": format!("d/{name}"), "type": "file", "size": 0, "modified": "" });
        let page = json!({ "entries": names.iter().map(entry).collect::<Vec<_>>(), "next": names.last() });
        Step::Respond(response("200 OK", "", page.to_string().as_bytes()))
    }

    #[tokio::test]
    async fn cursor_skips_ahead_and_stops_after_refusal() {
        let refusal = Step::Respond(response("403 Forbidden", "", b""));
        let (client, log) = start_mock(vec![page(&["a", "c"]), page(&["m1"]), page(&["m2"]), refusal]).await;
        let mut cursor = ListingCursor::new(&RemotePath::parse("/d").unwrap());
        for (name, is_listed) in
            [("a", true), ("b", false), ("c", true), ("m2", true), ("x", false), ("y", false)]
        {
            assert_eq!(matches!(cursor.find(&client, name).await, Existing::Listed(_)), is_listed, "{name}");
        }
        let log = log.lock().clone();
        assert_eq!(log.len(), 4);
        assert!(log[1].head.contains("after=m&") && log[2].head.contains("after=m1&"), "{log:?}");
    }
}
