//! Words of the commands that messages suggest. Other tenants choose some of these words, and users paste the commands.

use std::fmt::Display;

use crate::text::escape_controls;

/// Quotes a value as one word of a POSIX shell or fish.
///
/// A terminal acts on pasted control characters even within quotes, so they are escaped as in listings. The word then
/// differs from such a name.
#[expect(clippy::expect_used, reason = "quoting fails only for NUL, which has been escaped")]
pub fn word(value: impl Display) -> String {
    let printable = escape_controls(&value.to_string());
    shlex::try_quote(&printable).expect("NUL has been escaped").into_owned()
}

/// Quotes a name as a command's last argument. `--` precedes one that the command would read as a flag.
pub fn last_argument(name: &str) -> String {
    let end_of_flags = if name.starts_with('-') { "-- " } else { "" };
    format!("{end_of_flags}{}", word(name))
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn shell_reads_each_name_as_one_word() {
        for name in ["team;touch x", "$(id) `id`", "it's \"so\"", "a\\'b", "~", "*", "año #1", "!!^", ""] {
            let script = format!("set -- {}; printf '%s:%s' \"$#\" \"$1\"", word(name));
            let output = Command::new("sh").args(["-c", &script]).output().unwrap();
            assert_eq!(String::from_utf8(output.stdout).unwrap(), format!("1:{name}"));
        }
    }

    #[test]
    fn plain_paths_stay_bare_and_controls_are_escaped() {
        assert_eq!(word("/tenant:acme/a-1/a_b.txt"), "/tenant:acme/a-1/a_b.txt");
        assert!(!word("a\0\n\u{3}\u{202e}").contains(['\0', '\n', '\u{3}', '\u{202e}']));
    }
}
