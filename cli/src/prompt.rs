//! Confirmation prompts for irreversible actions.

use std::io::{self, BufRead, IsTerminal, Write};

use hay_command::CommandError;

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
