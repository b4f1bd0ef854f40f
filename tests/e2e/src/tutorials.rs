//! Runs the shell examples of the documentation line by line, one page after another on the same server.

use std::fmt::Write;
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::harness::{Server, StartOptions, hay_binary, root};

/// Marks the end of each line's output.
const END_MARKER: &str = "-- line";

/// An executed line, with its exit code and output.
struct ExecutedLine {
    line: String,
    code: i32,
    output: String,
}

impl ExecutedLine {
    /// A line with a `# refused` comment must fail, and all others must succeed.
    fn is_as_documented(&self) -> bool {
        match self.line.contains("# refused") {
            true => (1..100).contains(&self.code),
            false => self.code == 0,
        }
    }
}

/// Returns the shell blocks under these headings of a page, in order.
fn blocks(page: &str, headings: &[&str]) -> Vec<String> {
    let text = std::fs::read_to_string(root().join("docs").join(page)).unwrap();
    let (mut in_section, mut block, mut found) = (false, None, Vec::new());
    for line in text.lines() {
        match (&mut block, line) {
            (None, "```sh") if in_section => block = Some(String::new()),
            (Some(_), "```") => found.extend(block.take()),
            (Some(lines), line) => writeln!(lines, "{line}").unwrap(),
            (None, line) => {
                if let Some(heading) = line.strip_prefix("## ") {
                    in_section = headings.contains(&heading);
                }
            }
        }
    }
    assert!(found.len() >= headings.len(), "{page} has no blocks under {headings:?}");
    found
}

/// Returns the shell blocks of a page that follow the line `<!-- tested -->`, in order.
fn marked_blocks(page: &str) -> Vec<String> {
    let text = std::fs::read_to_string(root().join("docs").join(page)).unwrap();
    let blocks = text.split("<!-- tested -->\n```sh\n").skip(1);
    let found: Vec<String> = blocks.map(|rest| rest.split_once("```").unwrap().0.to_owned()).collect();
    assert!(!found.is_empty(), "{page} has no marked blocks");
    assert_eq!(found.len(), text.matches("<!-- tested -->").count(), "{page} has a marker without a block");
    found
}

/// Returns the indented blocks under these headings of the README, in order.
fn readme_blocks(headings: &[&str]) -> Vec<String> {
    let text = std::fs::read_to_string(root().join("README.md")).unwrap();
    let (mut in_section, mut found, mut in_block) = (false, Vec::<String>::new(), false);
    for line in text.lines() {
        if let Some(heading) = line.strip_prefix("## ") {
            in_section = headings.contains(&heading);
        }
        let code_line = line.strip_prefix("    ").filter(|_| in_section);
        match (code_line, found.last_mut()) {
            (Some(code_line), Some(block)) if in_block => writeln!(block, "{code_line}").unwrap(),
            (Some(code_line), _) => found.push(format!("{code_line}\n")),
            (None, _) => (),
        }
        in_block = code_line.is_some();
    }
    assert!(found.len() >= headings.len(), "README.md has no blocks under {headings:?}");
    found
}

/// Simulates a reader with a shell in the directory where `make run` was started.
struct Reader {
    home: tempfile::TempDir,
    server: Server,
    /// The aliases and exports of earlier blocks, which must stay in effect.
    definitions: String,
}

impl Reader {
    fn new() -> Self {
        let home = tempfile::tempdir().unwrap();
        let target = home.path().join("target");
        std::fs::create_dir_all(&target).unwrap();
        std::os::unix::fs::symlink(hay_binary(), target.join("hay")).unwrap();
        let server = Server::start_with(StartOptions {
            dir: Some(home.path().join("data")),
            ..StartOptions::default()
        });
        Self { home, server, definitions: String::new() }
    }

    fn shell(&self, script: &str) -> String {
        let path = format!("{}/target:{}", self.home.path().display(), std::env::var("PATH").unwrap());
        let mut shell = Command::new("bash");
        shell.args(["-c", script]).current_dir(self.home.path()).env("PATH", path);
        shell.env_remove("HAY_SERVER").env_remove("HAY_TOKEN").env_remove("HAY_CREDENTIALS");
        shell.env_remove("HAY_PROFILE").env("XDG_CONFIG_HOME", self.home.path().join("config"));
        // Stop curl from using a proxy configured in the environment.
        shell.env("no_proxy", "127.0.0.1");
        let output = shell.stdin(Stdio::null()).output().unwrap();
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Runs a command and returns the field `name` of the first element of `list` in its JSON output.
    fn json(&self, command: &str, list: &str, name: &str) -> String {
        let text = self.shell(command);
        let json: Value = serde_json::from_str(&text).unwrap_or_else(|e| panic!("{command}: {e}: {text}"));
        json[list][0][name].as_str().unwrap_or_else(|| panic!("{command}: {json}")).to_owned()
    }

    /// Runs a block line by line, and checks each exit code.
    fn run_block(&mut self, block: &str) -> Vec<ExecutedLine> {
        let block = block.replace("http://127.0.0.1:8080", &self.server.url());
        // Replay only the aliases and exports of earlier blocks, not their other commands.
        let is_definition = |line: &&&str| line.starts_with("alias ") || line.starts_with("export ");
        let mut script = String::from("shopt -s expand_aliases\nexec 2>&1\n");
        script += &self.definitions;
        let lines: Vec<&str> = block.lines().filter(|line| !line.trim().is_empty()).collect();
        for line in &lines {
            // Keep each command on its own line, because an alias takes effect only from the next line.
            writeln!(script, "{line}\nprintf '\\n{END_MARKER} %d\\n' $?").unwrap();
        }
        let definitions = lines.iter().filter(is_definition).map(|line| format!("{line}\n"));
        self.definitions.extend(definitions);
        let text = self.shell(&script);
        let mut executed = Vec::new();
        let mut output = String::new();
        for output_line in text.lines() {
            match output_line.strip_prefix(END_MARKER) {
                None => writeln!(output, "{output_line}").unwrap(),
                Some(code) => {
                    let line = lines[executed.len()].to_owned();
                    let code = code.trim().parse().unwrap();
                    executed.push(ExecutedLine { line, code, output: std::mem::take(&mut output) });
                }
            }
        }
        assert_eq!(executed.len(), lines.len(), "the shell ended early: {text}");
        let failures: Vec<String> = executed
            .iter()
            .filter(|executed| !executed.is_as_documented())
            .map(|executed| {
                format!("{}\n    exited with {}: {}", executed.line, executed.code, executed.output)
            })
            .collect();
        assert!(failures.is_empty(), "these lines do not work as documented:\n  {}", failures.join("\n  "));
        executed
    }
}

#[test]
fn tutorials_work_one_after_another() {
    let mut reader = Reader::new();
    follow_readme(&mut reader);
    follow_users_guide(&mut reader);
    follow_sharing_guide(&mut reader);
    follow_cli_guide(&mut reader);
    for block in marked_blocks("guides/undo.md") {
        reader.run_block(&block);
    }
    assert_eq!(std::fs::read(reader.home.path().join("run-7/labels.csv")).unwrap(), b"cat\n");
}

fn follow_cli_guide(reader: &mut Reader) {
    // The examples stand for the reader's own files.
    for file in ["a.txt", "b.txt", "photos/2026/a.jpg", "project/main.c"] {
        let path = reader.home.path().join(file);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, file).unwrap();
    }
    for block in marked_blocks("guides/files.md") {
        reader.run_block(&block);
    }
    assert_eq!(std::fs::read(reader.home.path().join("copy/2026/a.jpg")).unwrap(), b"photos/2026/a.jpg");
}

fn follow_readme(reader: &mut Reader) {
    let home = reader.home.path().to_owned();
    let page = std::fs::read(root().join("README.md")).unwrap();
    for directory in ["docs", "elsewhere"] {
        std::fs::create_dir(home.join(directory)).unwrap();
    }
    for copy in ["README.md", "docs/copy.txt"] {
        std::fs::write(home.join(copy), &page).unwrap();
    }
    for block in readme_blocks(&["Storing files", "Tenants and sharing"]) {
        reader.run_block(&block.replace("/tmp/", "elsewhere/"));
    }
    assert_eq!(std::fs::read(home.join("elsewhere/docs/readme.md")).unwrap(), page);
    assert!(home.join("elsewhere/docs.zip").is_file());
}

fn follow_sharing_guide(reader: &mut Reader) {
    let mut refused = 0;
    for block in blocks("guides/sharing.md", &["Share a folder"]) {
        let block = match block.contains("revoke ID") {
            true => block.replace(
                "revoke ID",
                &format!(
                    "revoke {}",
                    reader.json("hay --credentials initech.toml share list --json", "shares", "id")
                ),
            ),
            false => block,
        };
        for executed in reader.run_block(&block) {
            let is_shown = executed.output.contains("It was a good year.");
            let is_refused = executed.line.contains("# refused");
            refused += u32::from(is_refused);
            assert_eq!(is_shown, executed.line.contains(" cat ") && !is_refused, "{}", executed.line);
        }
    }
    assert_eq!(refused, 4, "number of lines marked as refused");
}

fn follow_users_guide(reader: &mut Reader) {
    let headings = ["Add users", "Groups", "End access", "Keys and their secrets"];
    let mut refused = 0;
    for block in blocks("guides/users.md", &headings) {
        let block = match block.contains("--key ID") {
            true => {
                let id = reader.json("hay group list hooli --json", "groups", "id");
                block.replace("--key ID", &format!("--key {id}"))
            }
            false => block,
        };
        refused +=
            reader.run_block(&block).iter().filter(|executed| executed.line.contains("# refused")).count();
    }
    assert_eq!(refused, 3, "number of lines marked as refused");
}
