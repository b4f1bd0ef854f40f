//! Parses access keys in the forms in which other stores and their clients keep them. Errors never quote the
//! text.
//!
//! Names can have any letter case. A comment after a secret is refused, as are quotes in `ID:SECRET`, because they
//! could be part of the secret. Such a key must be written as JSON.

mod csv;
mod json;
mod lines;
#[cfg(test)]
mod tests;

use hay_common::text_file;

use crate::limits::KEY_FILE_BYTES_MAX;

const COMMENT_MARKERS: [char; 2] = ['#', ';'];

const TEMPORARY: &str = "it has a session token, so the key is temporary; import a permanent key";

/// An access key id and its secret, neither of which has been validated.
pub struct KeyPair {
    pub id: String,
    pub secret: String,
}

impl KeyPair {
    fn new(id: &str, secret: &str) -> Self {
        Self { id: id.to_owned(), secret: secret.to_owned() }
    }
}

/// What to do with a line `ID:SECRET` whose secret differs from its [`bare_secret`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ambiguous {
    Refuse,
    /// The rest of the line is the secret. Earlier releases imported such keys from a server's configuration.
    Keep,
}

/// Returns the keys in a file, of which there is at least one.
///
/// # Errors
/// Returns the cause and the next step. The caller adds the file's name.
pub fn parse(bytes: &[u8], ambiguous: Ambiguous) -> Result<Vec<KeyPair>, String> {
    let text = text_file::read(bytes, KEY_FILE_BYTES_MAX).map_err(|error| error.to_string())?;
    let keys = if text.trim_start().starts_with('{') {
        vec![json::parse(&text)?]
    } else if let Some(columns) = csv::Columns::of(&text) {
        columns.parse(&text)?
    } else {
        lines::parse(&text, ambiguous)?
    };
    if keys.is_empty() { Err(format!("it contains no key; {}", lines::FORMS)) } else { Ok(keys) }
}

/// Returns a secret without what looks like a trailing comment or surrounding quotes. A comment's marker needs a
/// space beside it, because generated secrets contain the same characters.
pub fn bare_secret(text: &str) -> &str {
    let starts_comment = |index: &usize| {
        let (before, rest) = text.split_at(*index);
        let after = ["#", ";", "//"].into_iter().find_map(|marker| rest.strip_prefix(marker));
        after.is_some_and(|after| {
            before.ends_with(char::is_whitespace) || after.starts_with(char::is_whitespace)
        })
    };
    let comment = text.char_indices().map(|(index, _)| index).find(starts_comment);
    let secret = comment.map_or(text, |index| text.split_at(index).0.trim_end());
    within('"', secret).or_else(|| within('\'', secret)).unwrap_or(secret)
}

fn within(quote: char, text: &str) -> Option<&str> {
    text.strip_prefix(quote)?.strip_suffix(quote)
}

/// The lines that are neither empty nor comments, with their numbers.
fn numbered_lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let lines = (1..).zip(text.lines().map(str::trim));
    lines.filter(|(_, line)| !line.is_empty() && !line.starts_with(COMMENT_MARKERS))
}

fn ambiguous_line(number: usize) -> String {
    format!(
        "line {number} has a comment or quotes that would become part of the secret; remove them or, if they \
         belong to the secret, write the key as JSON with accessKey and secretKey"
    )
}
