//! The help of `hay`, `hay -h` and `hay server -h`, which fits on a terminal of 24 lines and 80 columns.

use std::ffi::OsString;

use clap::Command;

/// Each row is an example without the leading `hay`, and what it does.
const COMMANDS: [(&str, &str); 15] = [
    ("server --dir ./data", "Run a server"),
    ("login https://HOST", "Save a server and token"),
    ("status", "Show whether the server is healthy"),
    ("ls -lh /photos", "List a directory"),
    ("put -r ./photos /photos", "Upload a file or directory"),
    ("get -r /photos ./copy", "Download a file or directory"),
    ("sync ./docs hay:/docs", "Copy what is new or changed"),
    ("cat /docs/a.txt", "Print a file"),
    ("mkdir /docs/drafts", "Create a directory"),
    ("cp /docs/a.txt /b.txt", "Copy on the server"),
    ("mv /b.txt /docs/", "Move or rename"),
    ("rm -r /docs/drafts", "Remove a file or directory"),
    ("public-link create /photos", "Share with someone who has no account"),
    ("bucket create uploads", "Create an S3 bucket"),
    ("key create default laptop", "Create a token and an S3 key"),
];

const COMMANDS_END: &str = "\
`hay --help` lists all commands, the connection flags and the exit codes.
`hay COMMAND --help` explains one command.";

const SERVER_FLAGS: [(&str, &str); 10] = [
    ("--dir <DIR>", "Data directory [default: ./data]"),
    ("--http <ADDR>", "HTTP API and console [default: 127.0.0.1:8080]"),
    ("--https <ADDR>", "Also serve the HTTP API with TLS, for the network"),
    ("--s3 <ADDR>", "Also serve the S3 API on this address"),
    ("--tls-cert <FILE>", "Serve HTTPS with this PEM certificate"),
    ("--tls-key <FILE>", "Private key for --tls-cert"),
    ("--offsite-url <URL>", "Keep an encrypted copy in s3://BUCKET/PREFIX"),
    ("--peers <HOST,…>", "Run as one of these 3 or 5 machines"),
    ("--cluster-key <FILE>", "Key that these machines share"),
    ("--config <FILE>", "YAML or TOML file with settings"),
];

const SERVER_END: &str = "\
Example:
  hay server --dir ./data --s3 127.0.0.1:8333

The first start writes an administrator's token to DIR/credentials.toml.
`hay server --help` lists all settings.";

/// Replaces the full help if `arguments` ask for the short one. clap's own short help cannot omit subcommands.
pub(super) fn with_summaries(mut program: Command, arguments: &[OsString]) -> Command {
    let has = |flag: &str| arguments.iter().any(|word| word == flag);
    if arguments.len() <= 1 {
        // clap would count a variable as an argument, and report a missing command instead of the help.
        program = program.mut_args(|flag| flag.env(None::<&str>));
    } else if !has("-h") || has("--help") {
        return program;
    }
    let is_built =
        |call: &str| call.split(' ').next().is_some_and(|name| program.find_subcommand(name).is_some());
    let calls = COMMANDS.iter().filter(|row| is_built(row.0));
    let rows =
        calls.map(|(call, purpose)| format!("  hay {call:28}{purpose}\n")).collect::<Vec<_>>().concat();
    let help = summary(&program, "hay [OPTIONS] <COMMAND>", "Everyday commands", &rows, COMMANDS_END);
    program.override_help(help).mut_subcommands(|command| match command.get_name() {
        "server" => with_server_summary(command),
        _ => command,
    })
}

fn with_server_summary(server: Command) -> Command {
    let rows = SERVER_FLAGS.map(|(flag, purpose)| format!("  {flag:22}{purpose}\n")).concat();
    let help = summary(&server, "hay server [OPTIONS]", "Common options", &rows, SERVER_END);
    server.override_help(help)
}

fn summary(command: &Command, usage: &str, heading: &str, rows: &str, end: &str) -> String {
    let about = command.get_about().cloned().unwrap_or_default();
    let style = command.get_styles().get_header();
    format!("{about}\n\n{style}Usage:{style:#} {usage}\n\n{style}{heading}:{style:#}\n{rows}\n{end}")
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::syntax::Cli;
    use crate::syntax::fallback::parse_arguments;

    #[test]
    fn every_everyday_command_parses() {
        for (call, _) in COMMANDS {
            let words: Vec<OsString> = ["hay"].into_iter().chain(call.split(' ')).map(Into::into).collect();
            parse_arguments(Cli::command(), &words).unwrap_or_else(|error| panic!("{call}: {error}"));
        }
    }

    #[test]
    fn server_flags_exist_with_their_defaults() {
        let program = Cli::command();
        let server = program.find_subcommand("server").unwrap();
        for (written, purpose) in SERVER_FLAGS {
            let long = written.trim_start_matches('-').split(' ').next();
            let flag = server.get_arguments().find(|flag| flag.get_long() == long).expect(written);
            let default = flag.get_default_values().first().map(|value| format!("{}]", value.display()));
            assert_eq!(purpose.split_once("[default: ").map(|parts| parts.1), default.as_deref());
        }
    }

    #[test]
    fn summary_omits_commands_that_are_not_built() {
        let client = Command::new("hay").subcommand(Command::new("ls"));
        let help = with_summaries(client, &["hay".into()]).render_help().to_string();
        assert!(help.contains("hay ls") && !help.contains("hay server"), "{help}");
    }
}
