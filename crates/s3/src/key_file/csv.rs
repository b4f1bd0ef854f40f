//! The CSV files of AWS's console: a header, and one key on each line.

use super::{COMMENT_MARKERS, KeyPair, ambiguous_line, bare_secret, numbered_lines, within};

/// AWS writes commas. A spreadsheet may save the file again with one of the others.
const SEPARATORS: [char; 3] = [',', ';', '\t'];

/// The positions of a key's two columns, and the number of all columns.
pub(super) struct Columns {
    header_line: usize,
    separator: char,
    id: usize,
    secret: usize,
    count: usize,
}

impl Columns {
    /// Returns `None` unless the text starts with a header.
    pub(super) fn of(text: &str) -> Option<Self> {
        let (number, _) = numbered_lines(text).next()?;
        // Lines are not trimmed, because a tab at either end separates an empty field.
        let header = text.lines().nth(number - 1)?;
        SEPARATORS.into_iter().find_map(|separator| Self::of_header(number, header, separator))
    }

    fn of_header(header_line: usize, header: &str, separator: char) -> Option<Self> {
        let names = fields(header, separator)?;
        let position = |wanted| names.iter().position(|name| name.eq_ignore_ascii_case(wanted));
        Some(Self {
            header_line,
            separator,
            id: position("Access key ID")?,
            secret: position("Secret access key")?,
            count: names.len(),
        })
    }

    pub(super) fn parse(&self, text: &str) -> Result<Vec<KeyPair>, String> {
        let lines = (1..).zip(text.lines()).skip(self.header_line);
        let rows = lines.filter(|(_, line)| self.is_row(line.trim()));
        rows.map(|(number, line)| self.key(number, line)).collect()
    }

    /// A line that starts with the separator is a row whose first field is empty, even if that is a semicolon.
    fn is_row(&self, line: &str) -> bool {
        let is_empty = line.chars().all(|c| c == self.separator);
        let is_comment = line.starts_with(COMMENT_MARKERS) && !line.starts_with(self.separator);
        !is_empty && !is_comment
    }

    fn key(&self, number: usize, line: &str) -> Result<KeyPair, String> {
        let row = fields(line, self.separator).filter(|row| row.len() == self.count).unwrap_or_default();
        match (row.get(self.id), row.get(self.secret)) {
            (Some(id), Some(secret)) if bare_secret(secret) == secret => Ok(KeyPair::new(id, secret)),
            (Some(_), Some(_)) => Err(ambiguous_line(number)),
            _ => Err(format!(
                "line {number} does not have the {} fields of the CSV header; check its separators and quotes, and \
                 remove any comment",
                self.count
            )),
        }
    }
}

/// Returns `None` if a field is only partly quoted.
fn fields(line: &str, separator: char) -> Option<Vec<String>> {
    let mut is_quoted = false;
    let is_separator = |c| {
        is_quoted ^= c == '"';
        c == separator && !is_quoted
    };
    line.split(is_separator).map(str::trim).map(unquote).collect()
}

fn unquote(field: &str) -> Option<String> {
    let text = within('"', field).unwrap_or(field);
    let has_stray_quote = text.split("\"\"").any(|part| part.contains('"'));
    (!has_stray_quote).then(|| text.replace("\"\"", "\""))
}
