//! Checks that the configuration files and commands in `deploy/` parse unmodified.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::{CommandFactory, FromArgMatches};
use hay_server::roles::with_settings;

use crate::syntax::{Cli, with_tidy_help};

fn deploy() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy")
}

fn parse(words: &[String]) -> Result<Cli, String> {
    let words: Vec<OsString> = words.iter().map(Into::into).collect();
    let command = with_tidy_help(with_settings(Cli::command(), &words).map_err(|error| error.to_string())?);
    let matches = command.try_get_matches_from(words).map_err(|error| error.to_string())?;
    Cli::from_arg_matches(&matches).map_err(|error| error.to_string())
}

#[test]
fn deployed_settings_parse() {
    for role in ["server", "master", "volume-server", "filer", "gateway"] {
        let file = deploy().join(role).with_extension("toml").display().to_string();
        let parsed = parse(&["hay", role, "--config", &file].map(str::to_owned));
        assert!(parsed.is_ok(), "{file}: {}", parsed.unwrap_err());
    }
}

#[test]
fn kubernetes_commands_parse() {
    let text = std::fs::read_to_string(deploy().join("kubernetes.yaml")).unwrap();
    let mut roles = 0;
    for list in text.lines().filter_map(|line| line.trim().strip_prefix("command: ")) {
        let words: Vec<String> = serde_json::from_str(list).unwrap_or_else(|error| panic!("{error}: {list}"));
        if words[0] == "hay" {
            let parsed = parse(&words);
            assert!(parsed.is_ok(), "{list}: {}", parsed.unwrap_err());
            roles += 1;
        }
    }
    assert_eq!(roles, 4);
}
