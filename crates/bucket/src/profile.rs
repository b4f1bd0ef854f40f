//! Parses an AWS credentials file.

/// It lacks `Debug`, so that no log can show the secret.
pub(crate) struct ProfileKeys {
    pub key_id: String,
    pub secret_key: String,
    pub token: Option<String>,
}

/// Returns the keys of `profile` in the text of an AWS credentials file, if it has both.
pub(crate) fn parse_profile(text: &str, profile: &str) -> Option<ProfileKeys> {
    let mut section = None;
    let mut settings = Vec::new();
    for line in text.lines().map(str::trim) {
        if let Some(header) = line.strip_prefix('[') {
            section = header.split_once(']').map(|(name, _)| name.trim());
        } else if section == Some(profile) {
            settings.extend(line.split_once('='));
        }
    }
    let value = |name: &str| {
        let (_, value) = settings.iter().rfind(|(key, _)| key.trim().eq_ignore_ascii_case(name))?;
        // A comment may follow the value.
        value.split_whitespace().next().map(str::to_owned)
    };
    let keys = ProfileKeys {
        key_id: value("aws_access_key_id")?,
        secret_key: value("aws_secret_access_key")?,
        token: value("aws_session_token"),
    };
    let are_valid = fits_header(&keys.key_id) && keys.token.as_deref().is_none_or(fits_header);
    (are_valid && !keys.secret_key.contains(char::is_control)).then_some(keys)
}

/// The key id and the token go into headers, which object_store makes only of printable ASCII.
pub(crate) fn fits_header(value: &str) -> bool {
    value.is_ascii() && !value.contains(char::is_control)
}
