//! Display of text that users supplied.

/// Escapes control characters in a stored or local name, so that printing it cannot inject terminal escape
/// sequences.
pub fn escape_controls(name: &str) -> String {
    if name.chars().any(char::is_control) {
        return name.chars().flat_map(escape_char).collect();
    }
    name.to_owned()
}

fn escape_char(c: char) -> Vec<char> {
    if c.is_control() { c.escape_default().collect() } else { vec![c] }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped() {
        assert_eq!(escape_controls("a\u{1b}[2Jb\n"), "a\\u{1b}[2Jb\\n");
        assert_eq!(escape_controls("größe"), "größe");
    }
}
