//! Display of text that users supplied.

/// Escapes the [control characters](is_control) in a stored or local name, so that printing it can neither inject
/// terminal escape sequences nor reorder the line.
pub fn escape_controls(name: &str) -> String {
    if name.chars().any(is_control) {
        return name.chars().flat_map(escape_char).collect();
    }
    name.to_owned()
}

/// Whether a character changes how the text around it is shown. A direction override could show `exe.txt` for a
/// program's name. Joiners are not included, because Persian and emoji need them.
pub fn is_control(c: char) -> bool {
    let sets_direction =
        matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    let ends_line = matches!(c, '\u{2028}' | '\u{2029}');
    c.is_control() || sets_direction || ends_line
}

fn escape_char(c: char) -> Vec<char> {
    if is_control(c) { c.escape_default().collect() } else { vec![c] }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped() {
        assert_eq!(escape_controls("a\u{1b}[2Jb\n"), "a\\u{1b}[2Jb\\n");
        assert_eq!(escape_controls("invoice\u{202e}fdp.exe"), "invoice\\u{202e}fdp.exe");
        assert_eq!(escape_controls("größe שלום"), "größe שלום");
    }
}
