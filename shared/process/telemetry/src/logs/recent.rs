//! Keeps the last warnings and errors of the process for bug reports.

use std::collections::VecDeque;
use std::io;

use parking_lot::Mutex;

/// Maximum number of lines.
const MAX_LINES: usize = 100;
/// Maximum size of a line, in bytes. Longer ones are truncated.
const MAX_LINE_BYTES: usize = 2_000;

/// Like the log subscriber, the lines are global to the process.
static LINES: Mutex<VecDeque<String>> = Mutex::new(VecDeque::new());

/// Returns the last warnings and errors in logfmt, the oldest first.
pub fn recent() -> Vec<String> {
    LINES.lock().iter().cloned().collect()
}

/// Adds a line for each write.
pub(super) struct Writer;

impl io::Write for Writer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let line = String::from_utf8_lossy(&bytes[..bytes.len().min(MAX_LINE_BYTES)]).trim_end().to_owned();
        let mut lines = LINES.lock();
        if lines.len() == MAX_LINES {
            lines.pop_front();
        }
        lines.push_back(line);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
