//! Reads the commands of a documented procedure, so that a test follows it as written.

use std::collections::VecDeque;

use super::root;

/// The commands in the steps of a procedure that have not been taken yet.
pub struct Runbook(VecDeque<String>);

impl Runbook {
    pub fn read(page: &str, heading: &str) -> Self {
        let text = std::fs::read_to_string(root().join(page)).unwrap().replace("\\\n", "");
        let (_, rest) = text.split_once(&format!("# {heading}\n")).expect("the page has the heading");
        let section = rest.split("\n#").next().unwrap();
        Self(section.lines().filter_map(|line| line.strip_prefix("       ")).map(str::to_owned).collect())
    }

    /// Takes the next command, which must start with `start`. Returns its arguments, in which each example value
    /// of `values` is replaced.
    #[track_caller]
    pub fn next(&mut self, start: &str, values: &[(&str, &str)]) -> Vec<String> {
        let command = self.0.pop_front().expect("the procedure has another command");
        assert!(command.starts_with(start), "the procedure has `{command}` instead of `{start}`");
        let replace =
            |word: &str| values.iter().find(|value| value.0 == word).map_or(word, |value| value.1).to_owned();
        command.split_whitespace().skip(1).map(|word| replace(word.trim_matches('\''))).collect()
    }

    #[track_caller]
    pub fn assert_finished(self) {
        assert!(self.0.is_empty(), "commands were not followed: {:?}", self.0);
    }
}
