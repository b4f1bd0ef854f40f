//! The flags with which `hay server` and `hay gateway` create keys and buckets.

use std::collections::HashSet;
use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use hay_cluster_client::filer::s3::is_bucket_name;
use hay_gateway::{AccessKey, Ambiguous, InitialBucket, InitialSetup};

use crate::directory::FIRST_TENANT;
use crate::secret_file::check_private;

/// Keys and buckets for the first tenant.
#[derive(Clone, clap::Args)]
pub struct InitialFlags {
    /// S3 keys to create once, with access to all files of the tenant `default`. While there are any, a start
    /// disables those that were removed. Prefer the variable or --initial-keys-file, because other users can see command lines
    // Parsed later, because the errors of a value parser quote the value.
    #[arg(id = "initial_keys", long = "initial-keys", value_name = "ID:SECRET,…", value_delimiter = ',')]
    #[arg(env = "HAY_INITIAL_KEYS", hide_env_values = true, hide_default_value = true)]
    keys: Vec<String>,
    /// File with more such keys, in a form that `hay key import` reads
    #[arg(id = "initial_keys_file", long = "initial-keys-file", value_name = "FILE")]
    #[arg(env = "HAY_INITIAL_KEYS_FILE")]
    keys_file: Option<PathBuf>,
    /// Buckets to create once in the tenant `default`. A restart does not bring back a deleted bucket or a
    /// revoked key
    #[arg(id = "initial_buckets", long = "initial-buckets", value_name = "NAME,…", value_delimiter = ',')]
    #[arg(env = "HAY_INITIAL_BUCKETS")]
    buckets: Vec<String>,
    #[arg(skip)]
    pub(super) drop_in_buckets: Vec<InitialBucket>,
}

impl std::fmt::Debug for InitialFlags {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("InitialFlags").field("buckets", &self.buckets).finish_non_exhaustive()
    }
}

impl InitialFlags {
    /// Reads and checks all keys and names.
    pub(super) fn setup(&self) -> anyhow::Result<InitialSetup> {
        let keys: Option<Vec<_>> = items(&self.keys).map(parse_pair).collect();
        let mut keys = keys.context(
            "--initial-keys needs the form ID:SECRET; for a secret with a comma, use --initial-keys-file",
        )?;
        if let Some(path) = &self.keys_file {
            keys.extend(read_keys(path).with_context(|| format!("--initial-keys-file {}", path.display()))?);
        }
        let mut ids = HashSet::new();
        for (number, key) in (1..).zip(&keys) {
            key.check().map_err(|failure| anyhow::anyhow!("initial key {number}: {}", failure.message))?;
            ensure!(ids.insert(&key.id), "initial key {number} has the id of an earlier one; remove one");
        }
        for name in items(&self.buckets) {
            ensure!(
                is_bucket_name(name),
                "--initial-buckets: {name:?} is not a valid bucket name; use 3 to 63 lower-case letters, \
                 digits, dots and hyphens"
            );
        }
        // Of two buckets with one name the first is created, and only those of the drop-in mode can have a policy.
        let mut buckets = self.drop_in_buckets.clone();
        buckets.extend(items(&self.buckets).map(InitialBucket::private));
        Ok(InitialSetup { tenant_name: FIRST_TENANT, keys, buckets })
    }
}

/// Compose passes an unset variable as an empty one.
fn items(list: &[String]) -> impl Iterator<Item = &str> {
    list.iter().map(|item| item.trim()).filter(|item| !item.is_empty())
}

fn parse_pair(text: &str) -> Option<AccessKey> {
    let (id, secret) = text.split_once(':')?;
    Some(AccessKey { id: id.to_owned(), secret: secret.to_owned() })
}

fn read_keys(path: &Path) -> anyhow::Result<Vec<AccessKey>> {
    let file = File::open(path)?;
    check_private(path, &file.metadata()?, "contains secret keys")?;
    // Only the store knows whether such a key is new, so `InitialSetup` refuses it.
    Ok(AccessKey::read(file, Ambiguous::Keep)?)
}
