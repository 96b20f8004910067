//! Progress bars on a terminal.

use indicatif::{ProgressBar, ProgressStyle};

/// Creates a progress bar with a number of steps and a label. Nothing is shown if standard error is not a terminal.
pub fn bar(steps: usize, what: &'static str) -> ProgressBar {
    let style = ProgressStyle::with_template("{prefix} {wide_bar} {pos}/{len} {eta} {msg}");
    let bar = ProgressBar::new(steps as u64).with_prefix(what);
    match style {
        Ok(style) => bar.with_style(style),
        Err(_) => bar,
    }
}
