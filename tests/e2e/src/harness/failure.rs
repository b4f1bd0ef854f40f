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
    static WHY: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Installs a panic hook that records the panic message.
pub fn remember_why() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let before = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            // Keep the first panic; it may cause further ones in destructors.
            WHY.with_borrow_mut(|why| _ = why.get_or_insert_with(|| panic.to_string()));
            before(panic);
        }));
    });
}

/// If this thread is panicking, prints the end of each process's log and then the panic message. `processes`
/// yields names and log paths.
pub fn show<'a>(processes: impl IntoIterator<Item = (&'a str, &'a Path)>) {
    if !std::thread::panicking() {
        return;
    }
    for (name, log) in processes {
        println!("---- {name} ({}), its last lines:\n{}", log.display(), tail(log));
    }
    if let Some(why) = WHY.with_borrow(Clone::clone) {
        println!("---- the test failed: {why}");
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
