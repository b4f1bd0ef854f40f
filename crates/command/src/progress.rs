//! A progress bar on stderr, shown only on a terminal.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

const TEMPLATE: &str = "{spinner} {msg} {bytes}/{total_bytes} {wide_bar} {binary_bytes_per_sec}, {eta} left";
/// Template for a transfer of unknown size.
const TEMPLATE_UNKNOWN_SIZE: &str = "{spinner} {msg} {bytes}, {binary_bytes_per_sec}";

/// A command's progress bar. Cheap to clone.
#[derive(Clone)]
pub struct Progress {
    bar: ProgressBar,
    transferred: Arc<AtomicU64>,
    /// The part of `transferred` that was skipped.
    skipped: Arc<AtomicU64>,
    /// Shared by all handles of a bar.
    reused: Arc<AtomicU64>,
}

impl Progress {
    /// Creates a bar labelled `label`, with a total of zero.
    pub fn new(label: &'static str) -> Self {
        Self::with_template(label, TEMPLATE)
    }

    /// Creates a bar for a transfer of unknown size.
    pub fn unknown_size(label: &'static str) -> Self {
        Self::with_template(label, TEMPLATE_UNKNOWN_SIZE)
    }

    fn with_template(label: &'static str, template: &str) -> Self {
        // The draw target is hidden automatically if stderr is not a terminal.
        let bar = ProgressBar::with_draw_target(Some(0), ProgressDrawTarget::stderr());
        if let Ok(style) = ProgressStyle::with_template(template) {
            bar.set_style(style);
        }
        bar.set_message(label);
        bar.enable_steady_tick(Duration::from_millis(200));
        Self::of(bar)
    }

    /// Creates a bar that is never drawn.
    pub fn hidden() -> Self {
        Self::of(ProgressBar::hidden())
    }

    fn of(bar: ProgressBar) -> Self {
        Self { bar, transferred: Arc::default(), skipped: Arc::default(), reused: Arc::default() }
    }

    /// Adds `bytes` to the total.
    pub fn expect(&self, bytes: u64) {
        self.bar.inc_length(bytes);
    }

    /// Records transferred bytes.
    pub fn advance(&self, bytes: u64) {
        self.transferred.fetch_add(bytes, Ordering::Relaxed);
        self.bar.inc(bytes);
    }

    /// Records bytes that were already at the destination, without distorting the rate estimate.
    pub fn skip(&self, bytes: u64) {
        if bytes > 0 {
            self.advance(bytes);
            self.skipped.fetch_add(bytes, Ordering::Relaxed);
            self.bar.reset_eta();
        }
    }

    /// Returns a handle to the same bar with its own byte count, for one attempt at one file.
    pub fn child(&self) -> Self {
        Self { reused: Arc::clone(&self.reused), ..Self::of(self.bar.clone()) }
    }

    /// Subtracts this handle's bytes from the bar, because they must be transferred again.
    pub fn rewind(&self) {
        self.skipped.store(0, Ordering::Relaxed);
        self.bar.dec(self.transferred.swap(0, Ordering::Relaxed));
    }

    /// Ends a successful attempt, whose skipped bytes now count as reused.
    pub fn confirm(&self) {
        self.reused.fetch_add(self.skipped.swap(0, Ordering::Relaxed), Ordering::Relaxed);
    }

    /// The bytes that all successful attempts found at their destinations.
    pub fn reused(&self) -> u64 {
        self.reused.load(Ordering::Relaxed)
    }

    /// Hides the bar while `line` prints.
    pub fn suspend(&self, line: impl FnOnce()) {
        self.bar.suspend(line);
    }

    /// Removes the bar from the terminal.
    pub fn finish(&self) {
        self.bar.finish_and_clear();
    }
}
