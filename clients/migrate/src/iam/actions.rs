//! Which of MinIO's actions decide each of ours.
//!
//! MinIO has no ACLs, public access blocks or ownership controls, so no translated policy can change them.

use std::collections::BTreeSet;

use hay_metadata::s3::Effect;

use super::patterns::{Patterns, covers};

/// What an action's resource names.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    Bucket,
    Object,
}

/// Whom a policy is attached to.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Holder {
    User,
    ServiceAccount,
}

/// The grant that an action needs here, weakest first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Permission {
    Viewer,
    Editor,
    Owner,
}

impl Permission {
    pub fn name(self) -> &'static str {
        match self {
            Self::Viewer => "viewer",
            Self::Editor => "editor",
            Self::Owner => "owner",
        }
    }
}

pub(super) type Actions = BTreeSet<&'static str>;

const ACTIONS: [(Scope, Option<Permission>, &str); 7] = [
    (Scope::Bucket, None, "ListAllMyBuckets"),
    (
        Scope::Bucket,
        Some(Permission::Viewer),
        "GetBucketLocation GetBucketVersioning ListBucket ListBucketMultipartUploads ListBucketVersions",
    ),
    (Scope::Bucket, Some(Permission::Editor), "CreateBucket DeleteBucket"),
    (
        Scope::Bucket,
        Some(Permission::Owner),
        "DeleteBucketPolicy GetBucketAcl GetBucketCors GetBucketNotification GetBucketObjectLockConfiguration \
         GetBucketPolicy GetBucketPolicyStatus GetBucketTagging GetEncryptionConfiguration \
         GetLifecycleConfiguration PutBucketCors PutBucketNotification PutBucketObjectLockConfiguration \
         PutBucketPolicy PutBucketTagging PutBucketVersioning PutEncryptionConfiguration \
         PutLifecycleConfiguration",
    ),
    (
        Scope::Object,
        Some(Permission::Viewer),
        "GetObject GetObjectAttributes GetObjectLegalHold GetObjectRetention GetObjectTagging GetObjectVersion \
         GetObjectVersionAttributes GetObjectVersionTagging ListMultipartUploadParts",
    ),
    (
        Scope::Object,
        Some(Permission::Editor),
        "AbortMultipartUpload DeleteObject DeleteObjectTagging DeleteObjectVersion DeleteObjectVersionTagging \
         PutObject PutObjectTagging PutObjectVersionTagging",
    ),
    (
        Scope::Object,
        Some(Permission::Owner),
        "BypassGovernanceRetention PutObjectLegalHold PutObjectRetention",
    ),
];

/// The weakest grant that covers these actions.
pub(super) fn permission(actions: &Actions) -> Option<Permission> {
    let used = ACTIONS.iter().filter(|(.., names)| names.split(' ').any(|name| actions.contains(name)));
    used.filter_map(|(_, permission, _)| *permission).max()
}

/// Adds the listing of versions to that of objects. This must follow the intersection of two policies,
/// because MinIO requires that both allow the same one of the two actions.
pub(super) fn with_implied(actions: &Actions) -> Actions {
    let implied = actions.contains("ListBucket").then_some("ListBucketVersions");
    actions.iter().copied().chain(implied).collect()
}

/// The `Action` or `NotAction` of one of MinIO's statements.
pub(super) struct Selection {
    pub patterns: Patterns,
    pub is_negated: bool,
}

impl Selection {
    /// Whether MinIO applies the statement to one of its own actions.
    pub fn has(&self, name: &str) -> bool {
        let action = format!("s3:{name}");
        let is_implied = name == "GetObject" && self.patterns.contains("s3:GetObjectVersion");
        (is_implied || self.patterns.iter().any(|pattern| covers(pattern, &action))) != self.is_negated
    }

    /// Returns our actions for the statement. Where MinIO's decision also depends on other statements or on
    /// its release, this takes the stricter choice, and adds the action to `narrowed`.
    pub fn translate(&self, scope: Scope, effect: Effect, holder: Holder, narrowed: &mut Actions) -> Actions {
        let names = ACTIONS.iter().filter(|group| group.0 == scope).flat_map(|group| group.2.split(' '));
        let mut actions = Actions::new();
        for name in names {
            let (main, second) = checks(name, holder);
            let has_main = self.has(main);
            let (applies, is_exact) = match (second, effect) {
                (Second::None, _) | (Second::NotDenied(_) | Second::Instead(_), Effect::Allow) => {
                    (has_main, true)
                }
                (Second::Also(other), Effect::Allow) => {
                    (has_main && self.has(other), !has_main || self.has(other))
                }
                (Second::Instead(other), Effect::Deny) => {
                    (has_main || self.has(other), has_main == self.has(other))
                }
                (Second::Also(other) | Second::NotDenied(other), Effect::Deny) => {
                    (has_main || self.has(other), true)
                }
            };
            actions.extend(applies.then_some(name));
            narrowed.extend((!is_exact).then_some(name));
        }
        actions
    }
}

/// A second action that MinIO checks for a request.
enum Second {
    None,
    /// It must be allowed too.
    Also(&'static str),
    /// It is enough by itself. See [`with_implied`].
    Instead(&'static str),
    NotDenied(&'static str),
}

/// What MinIO checks for the requests that need the action `name` here.
fn checks(name: &'static str, holder: Holder) -> (&'static str, Second) {
    match name {
        "GetBucketAcl" => ("GetBucketPolicy", Second::None),
        "GetObjectVersion" => ("GetObject", Second::None),
        "GetObjectVersionTagging" => ("GetObjectTagging", Second::None),
        "PutObjectVersionTagging" => ("PutObjectTagging", Second::None),
        "DeleteObjectVersionTagging" => ("DeleteObjectTagging", Second::None),
        "GetObjectVersionAttributes" => (name, Second::Also("GetObjectVersion")),
        "PutBucketCors" => (name, Second::Also("DeleteBucketCors")),
        "ListBucketVersions" => (name, Second::Instead("ListBucket")),
        // Only MinIO's last releases require both.
        "DeleteObjectVersion" if holder == Holder::ServiceAccount => ("DeleteObject", Second::Also(name)),
        "DeleteObjectVersion" => ("DeleteObject", Second::NotDenied(name)),
        _ => (name, Second::None),
    }
}
