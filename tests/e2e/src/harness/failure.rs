//! Output of a failed test: the logs of its processes, then the reason for the failure. The reason comes last
//! so that it is visible at the end of a long output.

use std::cell::RefCell;
use std::path::Path;
use std::sync::Once;

/// Number of lines shown from each log.
const LOG_LINES_SHOWN: usize = 25;
/// Number of characters shown from each line.
const LOG_LINE_CHARS_SHOWN: usize = 400;

thread_local! {
    static PANIC_MESSAGE: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Installs a panic hook that records the panic message.
pub fn record_panics() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let previous_hook = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            // Keep the first panic; it may cause further ones in destructors.
            PANIC_MESSAGE.with_borrow_mut(|message| _ = message.get_or_insert_with(|| panic.to_string()));
            previous_hook(panic);
        }));
    });
}

/// If this thread is panicking, prints the end of each process's log and then the panic message. `processes`
/// yields names and log paths.
pub fn print_logs<'a>(processes: impl IntoIterator<Item = (&'a str, &'a Path)>) {
    if !std::thread::panicking() {
        return;
    }
    for (name, log) in processes {
        println!("---- {name} ({}), end of log:\n{}", log.display(), tail(log));
    }
    if let Some(message) = PANIC_MESSAGE.with_borrow(Clone::clone) {
        println!("---- the test failed: {message}");
    }
}

/// The last lines of a log.
pub fn tail(log: &Path) -> String {
    let text = String::from_utf8_lossy(&std::fs::read(log).unwrap_or_default()).into_owned();
    let lines: Vec<String> = text
        .lines()
        .rev()
        .take(LOG_LINES_SHOWN)
        .map(|line| line.chars().take(LOG_LINE_CHARS_SHOWN).collect())
        .collect();
    lines.into_iter().rev().collect::<Vec<_>>().join("\n")
}
