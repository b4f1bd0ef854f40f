//! The workload's operations through the S3 API.

use std::collections::BTreeMap;

use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::Value;

use super::clients::content_for;
use super::directory::{Step, Tag};
use crate::harness::s3_try_send;

/// curl's exit code for a complete response with an error status.
const CURL_HTTP_ERROR: i32 = 22;

#[derive(Clone)]
pub struct S3Client {
    url: String,
    key: Value,
    /// The ETags that this client has seen. They differ from those of the native API.
    etags: BTreeMap<Tag, String>,
}

struct Reply {
    status: u16,
    etag: Option<String>,
    body: String,
}

impl Reply {
    /// Asserts that a status other than `success` is one of `refusals`.
    fn is(&self, success: u16, refusals: &[u16]) -> bool {
        assert!(self.status == success || refusals.contains(&self.status), "{}: {}", self.status, self.body);
        self.status == success
    }
}

impl S3Client {
    #[cfg(feature = "interop")]
    pub fn new(address: &str, key: &Value) -> Self {
        Self { url: format!("http://{address}"), key: key.clone(), etags: BTreeMap::new() }
    }

    /// Performs one random operation, which may write the content `tag`. Returns `None` for an unanswered read.
    pub(super) fn perform(
        &mut self,
        random: &mut StdRng,
        directory: &str,
        name: u8,
        tag: Tag,
        last_seen: Option<Tag>,
    ) -> Option<Step> {
        let path = format!("{directory}/f{name}");
        Some(match random.random_range(0..10) {
            0..3 => {
                let is_answered = self.put(&path, &[], tag).is_some_and(|reply| reply.is(200, &[]));
                Step::Set { name, tag: Some(tag), is_answered }
            }
            3..5 => {
                let expected = last_seen.filter(|tag| self.etags.contains_key(tag));
                let condition = match expected {
                    Some(tag) => format!("if-match: {}", self.etags[&tag]),
                    None => "if-none-match: *".to_owned(),
                };
                let succeeded = self.put(&path, &[&condition], tag).map(|reply| reply.is(200, &[404, 412]));
                Step::PutIf { name, tag, expected, succeeded }
            }
            5 => {
                let is_answered =
                    self.send("DELETE", &path, &[], b"").is_some_and(|reply| reply.is(204, &[]));
                Step::Set { name, tag: None, is_answered }
            }
            6..9 => {
                let reply = self.send("GET", &path, &[], b"")?;
                let found = reply.is(200, &[404]).then(|| reply.body.parse().expect("a content is its tag"));
                self.etags.extend(found.zip(reply.etag));
                Step::Stat { name, found }
            }
            _ => Step::Names(self.list(directory)?),
        })
    }

    fn put(&mut self, path: &str, headers: &[&str], tag: Tag) -> Option<Reply> {
        let reply = self.send("PUT", path, headers, &content_for(tag))?;
        self.etags.extend(reply.etag.clone().filter(|_| reply.status == 200).map(|etag| (tag, etag)));
        Some(reply)
    }

    fn list(&self, directory: &str) -> Option<Vec<u8>> {
        let (bucket, prefix) = directory.split_once('/').expect("the directory is in a bucket");
        let route = format!("{bucket}?list-type=2&prefix={}%2F", prefix.replace('/', "%2F"));
        let reply = self.send("GET", &route, &[], b"").filter(|reply| reply.is(200, &[]))?;
        let name = |rest: &str| rest.split_once('<').unwrap().0.parse().unwrap();
        Some(reply.body.split(&format!("<Key>{prefix}/f")).skip(1).map(name).collect())
    }

    /// Returns `None` if the outcome is unknown.
    fn send(&self, method: &str, route: &str, headers: &[&str], body: &[u8]) -> Option<Reply> {
        let output = s3_try_send(&self.key, method, &format!("{}/{route}", self.url), headers, body);
        let is_complete = matches!(output.status.code(), Some(0 | CURL_HTTP_ERROR));
        let text = String::from_utf8(output.stdout).unwrap();
        let (head, body) = text.split_once("\r\n\r\n")?;
        let status = head.split(' ').nth(1).unwrap().parse().unwrap();
        let etag =
            head.to_lowercase().lines().find_map(|line| line.strip_prefix("etag: ").map(str::to_owned));
        (is_complete && status < 500).then(|| Reply { status, etag, body: body.to_owned() })
    }
}
