//! A minimal Rust lexer, for the rules that must not be misled by comments, strings or line breaks.

/// Splits `code` into words, `::`, `->` and single punctuation marks. Drops comments, string and character
/// literals, and the items that only tests use.
pub(super) fn tokens(code: &str) -> Vec<&str> {
    let mut all = Vec::new();
    let mut rest = code.trim_start();
    while !rest.is_empty() {
        let ignored = comment_or_literal_bytes(rest);
        let (token, after) = rest.split_at(ignored.unwrap_or_else(|| token_bytes(rest)));
        if ignored.is_none() {
            all.push(token);
        }
        rest = after.trim_start();
    }
    without_test_items(&all)
}

fn token_bytes(text: &str) -> usize {
    match text.find(|c: char| !c.is_alphanumeric() && c != '_') {
        Some(0) if text.starts_with("::") || text.starts_with("->") => 2,
        Some(0) => text.chars().next().unwrap().len_utf8(),
        word => word.unwrap_or(text.len()),
    }
}

/// The length of the comment or literal at the start of `text`, if there is one.
fn comment_or_literal_bytes(text: &str) -> Option<usize> {
    let through =
        |from: usize, end: &str| text[from..].find(end).map_or(text.len(), |at| from + at + end.len());
    if let Some(raw) = text.strip_prefix('r').or(text.strip_prefix("br")) {
        let body = raw.trim_start_matches('#').strip_prefix('"')?;
        let hashes = &raw[..raw.len() - body.len() - 1];
        return Some(through(text.len() - body.len(), &format!("\"{hashes}")));
    }
    let mut chars = text.char_indices();
    match (chars.next()?.1, chars.clone().next()?.1) {
        ('/', '/') => Some(through(2, "\n")),
        ('/', '*') => Some(through(2, "*/")),
        ('\'', '\\') => Some(through(3, "'")),
        // Without a closing quote, it is a lifetime.
        ('\'', _) => chars.nth(1).filter(|(_, c)| *c == '\'').map(|(at, _)| at + 1),
        ('"', _) => loop {
            match chars.next()? {
                (at, '"') => break Some(at + 1),
                (_, '\\') => _ = chars.next(),
                _ => {}
            }
        },
        _ => None,
    }
}

fn without_test_items<'a>(mut rest: &[&'a str]) -> Vec<&'a str> {
    let mut kept = Vec::new();
    while let [token, after @ ..] = rest {
        rest = match rest {
            ["#", "[", "cfg", "(", "test", ..] | ["#", "[", "cfg", "(", "any", "(", "test", ..] => {
                after_item(rest)
            }
            _ => {
                kept.push(*token);
                after
            }
        };
    }
    kept
}

/// Skips one item. A field or a match arm is skipped up to the end of its list.
fn after_item<'t, 'a>(mut rest: &'t [&'a str]) -> &'t [&'a str] {
    loop {
        rest = match rest {
            [] | [")" | "]" | "}", ..] => return rest,
            [";", after @ ..] => return after,
            ["{", ..] => return after_brackets(rest),
            ["(" | "[", ..] => after_brackets(rest),
            [_, after @ ..] => after,
        };
    }
}

/// Skips the opening bracket at the start of `tokens`, and everything through its closing bracket.
pub(super) fn after_brackets<'t, 'a>(tokens: &'t [&'a str]) -> &'t [&'a str] {
    let mut depth = 0;
    let closing = tokens.iter().position(|token| {
        depth += i32::from(["(", "[", "{"].contains(token)) - i32::from([")", "]", "}"].contains(token));
        depth == 0
    });
    &tokens[closing.expect("brackets are balanced") + 1..]
}

#[test]
fn rules_lexer_drops_comments_literals_and_test_items() {
    let code = r##"a::b /* c */ "d\"e" r#"f"g"# '"' '\'' &'h // i
        #[cfg(test)] use j::{k}; #[cfg(test)] fn l() -> [u8; 1] { m; } ref"##;
    assert_eq!(tokens(code), ["a", "::", "b", "&", "'", "h", ";", "ref"]);
}
