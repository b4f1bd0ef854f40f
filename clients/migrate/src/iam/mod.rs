//! Turns MinIO's IAM export into a document for `hay apply`, without I/O.
//!
//! Each key gets one policy that makes MinIO's decisions. Its user gets the weakest grants on whole buckets
//! that cover this policy. Where the two stores cannot agree, the key gets less access, and a note reports
//! that.
//!
//! A policy cannot be translated if it has the wildcard `?`, a variable other than `${aws:username}` and
//! `${aws:userid}`, a condition that means something else here, or more than 20 KiB afterwards. The same holds if a
//! service account's pattern overlaps its user's only in part. No migrated key can store an ACL, because that would
//! publish what MinIO kept private.

mod actions;
mod conditions;
mod document;
mod export;
mod keys;
mod patterns;
mod policy;
#[cfg(test)]
mod tests;
pub(crate) mod zip;

use std::collections::BTreeSet;

use hay_common::date::rfc3339;
use hay_common::limits::KEYS_PER_TENANT_MAX;
use hay_metadata::s3::Effect;
use serde_json::{Value, json};

use self::document::{Document, stored_name};
pub use self::export::EXPORT_BYTES_MAX;
use self::export::Export;
use self::keys::Key;
pub use self::policy::translate_statement;
use self::policy::{Policy, Resources};

/// Leaves some keys for the tenant itself and for the migration.
const KEYS_MAX: usize = KEYS_PER_TENANT_MAX - 10;

/// The differences that no policy can remove.
const COMMON_NOTES: [&str; 7] = [
    "an upload or copy with tags also needs s3:PutObjectTagging, and a write with If-Match needs s3:GetObject",
    "without s3:ListBucket, reading a missing object gets 403 instead of 404, and HeadBucket is refused",
    "ListBuckets can omit buckets that the key may not list in full",
    "a request that sets an ACL, which MinIO ignores, can be refused",
    "shortening a retention needs both s3:PutObjectRetention and s3:BypassGovernanceRetention",
    "they sign only S3 requests; MinIO's own calls, its console sign-in and its temporary credentials end",
    "an access management plugin is not in the export; if MinIO has one, check each policy by hand",
];

/// Checks that an access key id and its secret can be imported.
pub type CheckKey<'a> = &'a dyn Fn(&str, &str) -> Result<(), String>;

pub struct Context<'a> {
    pub tenant: &'a str,
    /// The buckets that are migrated.
    pub buckets: &'a [String],
    /// The key with which the source is read.
    pub source_key_id: &'a str,
    pub now_ms: u64,
    pub check_key: CheckKey<'a>,
}

/// A document, and the relative path and text of each file that it names.
#[derive(Default)]
pub struct Translation {
    pub document: String,
    pub secrets: Vec<(String, String)>,
    pub policies: Vec<(String, String)>,
    /// What will behave differently.
    pub notes: Vec<Note>,
    /// The keys and external accounts that are not migrated.
    pub left_out: Vec<Note>,
}

/// Something that is left out, or will behave differently. It never contains a secret.
pub struct Note {
    pub subject: String,
    pub text: String,
}

/// Translates the archive of `mc admin cluster iam export`.
///
/// # Errors
/// Fails if the archive is damaged or incomplete. A key that cannot be translated is only left out.
pub fn translate(zip: &[u8], context: &Context<'_>) -> Result<Translation, String> {
    let export = Export::from_zip(zip).map_err(|cause| {
        format!("cannot read the IAM export: {cause}; repeat `mc admin cluster iam export`")
    })?;
    Ok(translate_export(&export, context))
}

fn translate_export(export: &Export, context: &Context<'_>) -> Translation {
    let mut translator =
        Translator { context, document: Document::default(), result: Translation::default() };
    let users = export.users.iter().map(|(id, user)| (id, export.user_key(id, user)));
    let accounts = export
        .service_accounts
        .iter()
        .map(|(id, account)| (id, export.service_key(account, context.source_key_id)));
    for (id, key) in users.chain(accounts) {
        let added = key.and_then(|key| translator.add_key(id, &key));
        let subject = format!("key {id}");
        match added {
            Ok(notes) => notes.into_iter().for_each(|text| translator.note(&subject, text)),
            Err(cause) => translator.leave_out(subject, cause),
        }
    }
    translator.add_groups(export);
    translator.note_the_rest(export);
    Translation { document: translator.document.to_yaml(context.tenant), ..translator.result }
}

struct Translator<'a> {
    context: &'a Context<'a>,
    document: Document,
    result: Translation,
}

impl Translator<'_> {
    /// Returns how the key will behave differently, or why it is left out.
    fn add_key(&mut self, id: &str, key: &Key<'_>) -> Result<Vec<String>, String> {
        if key.expires_ms.is_some_and(|end_ms| end_ms <= self.context.now_ms) {
            return Err("it has expired".to_owned());
        }
        if key.policy.with_effect(Effect::Allow).next().is_none() {
            return Err("its policies allow no S3 request that this store has".to_owned());
        }
        if self.document.keys.len() >= KEYS_MAX {
            return Err(format!("at most {KEYS_MAX} keys can move to one tenant"));
        }
        (self.context.check_key)(id, key.secret)?;
        let name = stored_name(id)?;
        let user = stored_name(key.user)?;
        let policy = key.policy.to_text()?;
        // The number separates ids that differ only in letter case, which some file systems ignore.
        let file_name = format!("{}-{name}", self.document.keys.len() + 1);
        let secret_file = format!("secrets/{file_name}");
        let policy_file = format!("policies/{file_name}.json");
        let mut fields = vec![
            ("id", json!(id)),
            ("user", json!(user)),
            ("secret_file", json!(secret_file)),
            ("policy_file", json!(policy_file)),
        ];
        fields.extend(key.expires_ms.map(|end_ms| ("expires", json!(rfc3339(end_ms)))));
        self.document.keys.insert(name, Value::from_iter(fields));
        self.result.secrets.push((secret_file, key.secret.to_owned()));
        self.result.policies.push((policy_file, policy));
        let mut notes = policy_notes(&key.policy);
        notes.extend(self.add_grants(&user, &key.policy));
        self.document.users.insert(user);
        Ok(notes)
    }

    /// Returns what the grants do not cover. A grant on the root would cover it, but would leave every
    /// bucket to the policies of later keys, so only a wildcard in the bucket's name gets one.
    fn add_grants(&mut self, user: &str, policy: &Policy) -> BTreeSet<String> {
        let mut notes = BTreeSet::new();
        for statement in policy.with_effect(Effect::Allow) {
            let Some(permission) = actions::permission(&statement.actions) else { continue };
            let Resources::Only(patterns) = &statement.resources else {
                self.document.grant(user, None, permission);
                continue;
            };
            for bucket in patterns.iter().filter_map(|pattern| pattern.split('/').next()) {
                if bucket.contains('*') {
                    self.document.grant(user, None, permission);
                } else if self.context.buckets.iter().any(|name| name == bucket) {
                    self.document.grant(user, Some(bucket), permission);
                    if statement.actions.contains("DeleteBucket") {
                        notes.insert(format!(
                            "s3:DeleteBucket on {bucket:?} also needs `editor` on the tenant's root"
                        ));
                    }
                } else {
                    notes.insert(format!(
                        "bucket {bucket:?} is not migrated; create it, and grant user {user:?} access"
                    ));
                }
            }
        }
        notes
    }

    /// The groups get no grants, because their policies are part of their members' keys.
    fn add_groups(&mut self, export: &Export) {
        for (name, group) in &export.groups {
            let users = group.members.iter().flatten().filter_map(|member| stored_name(member).ok());
            let migrated = users.filter(|user| self.document.users.contains(user));
            let members: Vec<_> = migrated.map(|user| format!("user:{user}")).collect();
            match stored_name(name) {
                Ok(_) if members.is_empty() => {
                    self.note(format!("group {name}"), "it is not created, because no member is migrated")
                }
                Ok(stored) => _ = self.document.groups.insert(stored, json!({ "members": members })),
                Err(cause) => self.note(
                    format!("group {name}"),
                    format!("it is not created, but its members keep their access: {cause}"),
                ),
            }
        }
    }

    fn note_the_rest(&mut self, export: &Export) {
        let external = "it comes from LDAP or OpenID Connect; see docs/guides/users.md#openid-connect";
        for name in export.external_mappings.keys().filter(|name| !export.users.contains_key(*name)) {
            self.leave_out(format!("user {name}"), external);
        }
        for name in export.group_mappings.keys().filter(|name| !export.groups.contains_key(*name)) {
            self.leave_out(format!("group {name}"), external);
        }
        self.note("root key", "it is not in the export; if applications use it, run `hay key import`");
        if !self.document.keys.is_empty() {
            for text in COMMON_NOTES {
                self.note("all keys", text);
            }
        }
    }

    fn leave_out(&mut self, subject: String, cause: impl Into<String>) {
        self.result.left_out.push(Note { subject, text: cause.into() });
    }

    fn note(&mut self, subject: impl Into<String>, text: impl Into<String>) {
        self.result.notes.push(Note { subject: subject.into(), text: text.into() });
    }
}

fn policy_notes(policy: &Policy) -> Vec<String> {
    let narrowed =
        |action| format!("s3:{action} can be refused where MinIO allowed it; check the key's policy");
    let mut notes: Vec<_> = policy.narrowed.iter().map(narrowed).collect();
    if policy.administers {
        notes.push("it loses its admin: actions; administer the tenant with a manager's key".to_owned());
    }
    let mut tests = policy.statements.iter().flat_map(|statement| statement.conditions.values());
    if tests.any(|keys| keys.contains_key("aws:SourceIp") || keys.contains_key("aws:SecureTransport")) {
        notes.push("its policy tests the connection; behind a proxy, set --trusted-proxies first".to_owned());
    }
    notes
}
