//! Confirmation prompts for irreversible actions.

use std::io::{self, BufRead, IsTerminal, Write};

use clap::{Arg, Args};
use hay_command::CommandError;

/// The flags of a command that asks before it acts.
#[derive(Debug, Clone, Copy, Args)]
#[group(skip)]
pub struct Confirmation {
    /// Only show what would be done
    #[arg(long)]
    pub dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long, short)]
    pub yes: bool,
}

/// Gives `--dry-run` a command's own help text. For `mut_args`, because `mut_arg` would reorder the flags.
pub fn dry_run_help(help: &'static str) -> impl Fn(Arg) -> Arg {
    move |flag| if flag.get_id() == "dry_run" { flag.help(help) } else { flag }
}

/// Asks `question`, unless `yes` is already set.
///
/// # Errors
/// Any answer but yes fails with the message `declined`. See also [`is_confirmed`].
pub fn confirm(yes: bool, question: &str, no_terminal: &str, declined: &str) -> Result<(), CommandError> {
    if yes || is_confirmed(question, no_terminal)? {
        return Ok(());
    }
    Err(CommandError { code: "declined".into(), ..CommandError::local(declined) })
}

/// Asks `question` and returns whether the answer is yes.
///
/// # Errors
/// Fails with the message `no_terminal` if stdin is not a terminal.
pub fn is_confirmed(question: &str, no_terminal: &str) -> Result<bool, CommandError> {
    if !io::stdin().is_terminal() {
        return Err(CommandError::usage(no_terminal));
    }
    // Prompt on stderr, because stdout may be redirected.
    let mut stderr = io::stderr().lock();
    write!(stderr, "{question} [y/N] ")?;
    stderr.flush()?;
    let mut answer = String::new();
    io::stdin().lock().read_line(&mut answer)?;
    Ok(matches!(answer.trim().to_ascii_lowercase().as_str(), "y" | "yes"))
}
