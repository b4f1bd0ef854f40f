//! Display of text that users supplied.

/// Escapes control characters in a stored or local name, so that printing it cannot inject terminal escape
/// sequences.
pub fn shown(name: &str) -> String {
    if name.chars().any(char::is_control) {
        return name.chars().flat_map(spell).collect();
    }
    name.to_owned()
}

fn spell(c: char) -> Vec<char> {
    if c.is_control() { c.escape_default().collect() } else { vec![c] }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_name_steers_the_terminal() {
        assert_eq!(shown("a\u{1b}[2Jb\n"), "a\\u{1b}[2Jb\\n");
        assert_eq!(shown("größe"), "größe");
    }
}
