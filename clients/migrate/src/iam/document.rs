//! Writes the document for `hay apply`.

use std::collections::{BTreeMap, BTreeSet};

use hay_common::ids::TenantId;
use hay_common::limits::SEGMENT_BYTES_MAX;
use serde_json::{Value, json};

use super::actions::Permission;

/// The permission of each grantee.
type Grants = BTreeMap<String, Permission>;

#[derive(Default)]
pub(super) struct Document {
    pub users: BTreeSet<String>,
    /// The fields of each group and key.
    pub groups: BTreeMap<String, Value>,
    pub keys: BTreeMap<String, Value>,
    root: Grants,
    buckets: BTreeMap<String, Grants>,
}

/// Returns the name under which a user, group or key is stored. One that looks like an id gets a prefix.
pub(super) fn stored_name(name: &str) -> Result<String, String> {
    let has_bad_character = name.contains('/') || name.contains(char::is_control) || name.trim() != name;
    if has_bad_character || matches!(name, "" | "." | "..") || "user:".len() + name.len() > SEGMENT_BYTES_MAX
    {
        return Err(format!("the name {name:?} is too long, or has a slash or another unusable character"));
    }
    // Names that already have the prefix get it again, so that no two become equal.
    let is_id = name.trim_start_matches("minio-").parse::<TenantId>().is_ok();
    Ok(if is_id { format!("minio-{name}") } else { name.to_owned() })
}

impl Document {
    /// Gives a user at least this permission on a bucket, or else on the root.
    pub fn grant(&mut self, user: &str, bucket: Option<&str>, permission: Permission) {
        let grants = match bucket {
            Some(bucket) => self.buckets.entry(bucket.to_owned()).or_default(),
            None => &mut self.root,
        };
        let held = grants.entry(format!("user:{user}")).or_insert(permission);
        *held = permission.max(*held);
    }

    /// Names and values are written as JSON, so that none can be mistaken for YAML's syntax.
    pub fn to_yaml(&self, tenant: &str) -> String {
        let bucket = |grants| json!({ "grants": permission_names(grants) });
        let sections: [(&str, BTreeMap<String, Value>); 5] = [
            ("users", self.users.iter().map(|name| (name.clone(), json!({}))).collect()),
            ("groups", self.groups.clone()),
            ("keys", self.keys.clone()),
            ("grants", permission_names(&self.root)),
            ("buckets", self.buckets.iter().map(|(name, grants)| (name.clone(), bucket(grants))).collect()),
        ];
        let mut lines = vec![
            "# Each key's policy narrows the grants of its user. A new key needs a policy too.".to_owned(),
            "tenants:".to_owned(),
            format!("  {}:", json!(tenant)),
        ];
        for (section, entries) in sections.iter().filter(|(_, entries)| !entries.is_empty()) {
            lines.push(format!("    {section}:"));
            lines.extend(entries.iter().map(|(name, value)| format!("      {}: {value}", json!(name))));
        }
        lines.join("\n") + "\n"
    }
}

fn permission_names(grants: &Grants) -> BTreeMap<String, Value> {
    grants.iter().map(|(to, permission)| (to.clone(), json!(permission.name()))).collect()
}
