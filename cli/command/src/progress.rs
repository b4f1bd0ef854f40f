//! A progress bar on stderr, shown only on a terminal.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use hay_transfer_types::ProgressListener;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

const TEMPLATE: &str = "{spinner} {msg} {bytes}/{total_bytes} {wide_bar} {binary_bytes_per_sec}, {eta} left";
/// Template for a transfer of unknown size.
const TEMPLATE_UNKNOWN_SIZE: &str = "{spinner} {msg} {bytes}, {binary_bytes_per_sec}";

/// A command's progress bar. Cheap to clone.
#[derive(Clone)]
pub struct Progress {
    bar: ProgressBar,
    counts: hay_transfer_types::Progress,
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
        let counts = hay_transfer_types::Progress::new(Arc::new(Bar(bar.clone())));
        Self { bar, counts }
    }

    /// Returns an owned handle to the counts that move the bar.
    pub fn counts(&self) -> hay_transfer_types::Progress {
        self.counts.clone()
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

impl Deref for Progress {
    type Target = hay_transfer_types::Progress;

    fn deref(&self) -> &Self::Target {
        &self.counts
    }
}

struct Bar(ProgressBar);

impl ProgressListener for Bar {
    fn expected(&self, bytes: u64) {
        self.0.inc_length(bytes);
    }

    fn advanced(&self, bytes: u64) {
        self.0.inc(bytes);
    }

    fn skipped(&self) {
        self.0.reset_eta();
    }

    fn rewound(&self, bytes: u64) {
        self.0.dec(bytes);
    }
}
