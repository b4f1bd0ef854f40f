//! Fits a subject into the name of a rule's user. Does no I/O.
//!
//! The filer names that user `ROLE:SUBJECT`, with three bytes for each `/` and `%`, and refuses a name that is too
//! long. All replicas must apply a sign-in alike, whatever their release, so the gateway shortens the subject.
//! The result is stored, and must never change.

use hay_common::identity::Identity;
use hay_common::limits::SEGMENT_BYTES_MAX;
use sha2::{Digest, Sha256};

/// The limit of OpenID Connect Core, section 2.
const SUBJECT_CHARS_MAX: usize = 255;

/// Precedes the issuer of a shortened subject. No configured issuer starts with it, so a token whose subject
/// imitates a shortened one has another identity.
const SHORTENED_ISSUER_PREFIX: &str = "sha256:";

fn bytes_in_name(character: char) -> usize {
    if matches!(character, '/' | '%') { 3 } else { character.len_utf8() }
}

/// Returns the identity under which the rule for `role` admits `identity`. That is `identity` itself, unless its
/// subject yields no valid name. It then has the start of the subject, `~`, and the SHA-256 of the whole.
pub(crate) fn identity_for_role(identity: &Identity, role: &str) -> Identity {
    let subject = &identity.subject;
    let bytes_max = SEGMENT_BYTES_MAX.saturating_sub(role.len() + ":".len());
    let fits =
        subject.chars().map(bytes_in_name).sum::<usize>() <= bytes_max && subject.trim_end() == subject;
    // The filer refuses an invalid subject.
    let is_valid = subject.chars().count() <= SUBJECT_CHARS_MAX && !subject.contains(char::is_control);
    if fits || !is_valid {
        return identity.clone();
    }
    let digest: String = Sha256::digest(subject).iter().map(|byte| format!("{byte:02x}")).collect();
    let mut used_bytes = "~".len() + digest.len();
    let start = subject.chars().take_while(|character| {
        used_bytes += bytes_in_name(*character);
        used_bytes <= bytes_max
    });
    Identity {
        issuer: format!("{SHORTENED_ISSUER_PREFIX}{}", identity.issuer),
        subject: format!("{}~{digest}", start.collect::<String>()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity(subject: &str) -> Identity {
        Identity { issuer: "https://id.example".to_owned(), subject: subject.to_owned() }
    }

    #[test]
    fn only_a_valid_subject_that_does_not_fit_is_shortened() {
        for subject in ["x".repeat(251), "/".repeat(83), "x".repeat(256), "\n".repeat(255)] {
            assert_eq!(identity_for_role(&identity(&subject), "app"), identity(&subject));
        }
        for subject in ["x".repeat(252), "/".repeat(84), "é".repeat(255), "ann ".to_owned()] {
            let short = identity_for_role(&identity(&subject), "app");
            assert!(short.is_usable() && short.subject.replace('/', "%2F").len() <= 251, "{subject}");
            assert_ne!(identity_for_role(&identity(&short.subject), "app"), short);
        }
    }
}
