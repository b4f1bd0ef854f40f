//! The files in MinIO's IAM export. The input has one on each line.

use std::collections::BTreeMap;

use hay_s3::access_key::AccessKey;
use hay_s3::documents::policy::session::parse_for_key;

use crate::NOW_MS;
use crate::apply_document::{self, Inputs};
use crate::archive::stored_archive;
use crate::iam_translation::{Context, translate};

const FILES: [&str; 7] =
    ["policies", "users", "groups", "svcaccts", "user_mappings", "group_mappings", "stsuser_mappings"];

/// The files that a translation writes beside its document.
struct WrittenFiles(BTreeMap<String, String>);

impl Inputs for WrittenFiles {
    fn file(&self, path: &str) -> Result<String, String> {
        Ok(self.0[path].clone())
    }

    fn variable(&self, name: &str) -> Result<String, String> {
        Err(format!("the document reads the variable {name}"))
    }

    fn check_key(&self, id: &str, secret: &str) -> Result<(), String> {
        check_key(id, secret)
    }
}

pub fn seeds() -> Vec<Vec<u8>> {
    vec![include_str!("../iam-export.txt").into()]
}

pub fn check(input: &[u8]) -> bool {
    let paths = FILES.map(|name| format!("iam-assets/{name}.json"));
    let files: Vec<_> = paths.into_iter().zip(input.split(|byte| *byte == b'\n')).collect();
    let context = Context {
        tenant: "t",
        buckets: &["logs".to_owned()],
        source_key_id: "root",
        now_ms: NOW_MS,
        check_key: &check_key,
    };
    let Ok(translation) = translate(&stored_archive(&files), &context) else { return false };
    if translation.secrets.is_empty() {
        return false;
    }
    for (_, policy) in &translation.policies {
        parse_for_key(policy).unwrap();
    }
    let written = WrittenFiles(translation.secrets.into_iter().chain(translation.policies).collect());
    for path in written.0.keys() {
        let (_, name) = path.split_once('/').unwrap();
        assert!(!name.contains('/') && !name.starts_with('.'), "{path} leaves its directory");
    }
    // A document that `hay apply` refuses would stop the migration of every account.
    apply_document::parse(&translation.document, &written).unwrap();
    true
}

fn check_key(id: &str, secret: &str) -> Result<(), String> {
    AccessKey { id: id.to_owned(), secret: secret.to_owned() }.check().map_err(|failure| failure.message)
}
