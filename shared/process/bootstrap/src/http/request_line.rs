//! Preprocesses the first line of a request before the HTTP parser reads it.
//!
//! Prometheus accepts two things that the parser rejects: quotes in a URL, as in `curl -g '…?query=up{job="x"}'`, and
//! URLs of up to 1 MiB, which some dashboards create. Quotes are encoded. The parser's limit is 64 KiB, so the part of
//! a longer query string after about [`PARSED`] bytes is removed and passed to the handler separately.

use tokio::io::ReadBuf;

/// Approximate maximum number of bytes of the line that are passed to the parser.
const PARSED: usize = 32 << 10;
/// Maximum length of a URL in bytes, the same as in Go.
pub(super) const MAX_URL: usize = 1 << 20;

/// Processes the first line of each request.
#[derive(Debug, Default)]
pub(super) struct RequestLine {
    /// Whether the next bytes belong to the first line.
    is_open: bool,
    /// Number of bytes of the line so far.
    len: usize,
    /// Number of spaces so far. The URL is between the first and the second one.
    spaces: usize,
    rest: Vec<u8>,
}

/// The part of a long URL that was not passed to the parser.
#[derive(Debug)]
pub(super) struct Rest {
    /// The text, or `None` if the URL is too long.
    pub(super) text: Option<String>,
    /// The length of the complete line in bytes.
    pub(super) len: usize,
}

impl RequestLine {
    /// Starts a new line.
    pub(super) fn begin(&mut self) {
        *self = Self { is_open: true, ..Self::default() };
    }

    /// Processes the bytes of the line in the buffer, starting at `from`, and replaces them by those for the parser. At
    /// the end of the line, returns the rest of a long URL.
    pub(super) fn pass(&mut self, buf: &mut ReadBuf<'_>, from: usize) -> Option<Rest> {
        if !self.is_open {
            return None;
        }
        let is_quote = |byte: &u8| matches!(byte, b'"' | b'<' | b'>');
        let read = &buf.filled()[from..];
        let ends = read.iter().position(|byte| *byte == b'\n');
        let line = &read[..ends.unwrap_or(read.len())];
        let quotes = line.iter().filter(|byte| is_quote(byte)).count();
        self.is_open = ends.is_none();
        // An encoded quote takes three bytes instead of one.
        let has_room = buf.remaining() >= 2 * quotes;
        if self.len + line.len() <= PARSED && (quotes == 0 || !has_room) {
            self.len += line.len();
            self.spaces += line.iter().filter(|byte| **byte == b' ').count();
        } else {
            let after = read[line.len()..].to_vec();
            let line = line.to_vec();
            buf.set_filled(from);
            for byte in &line {
                self.len += 1;
                self.spaces += usize::from(*byte == b' ');
                if self.len > PARSED && self.spaces == 1 {
                    if self.rest.len() <= MAX_URL {
                        self.rest.push(*byte);
                    }
                } else if is_quote(byte) && has_room {
                    buf.put_slice(format!("%{byte:02X}").as_bytes());
                } else {
                    buf.put_slice(&[*byte]);
                }
            }
            buf.put_slice(&after);
        }
        if self.is_open || self.rest.is_empty() {
            return None;
        }
        let rest = std::mem::take(&mut self.rest);
        let text = (self.len <= MAX_URL).then(|| String::from_utf8_lossy(&rest).into_owned());
        Some(Rest { text, len: self.len })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Processes a request in pieces. Returns the input of the parser and the rest of the URL.
    fn pass(request: &str, piece: usize) -> (String, Option<Rest>) {
        let mut line = RequestLine::default();
        let mut seen = Vec::new();
        let mut rest = None;
        line.begin();
        for bytes in request.as_bytes().chunks(piece) {
            let mut room = vec![0; 3 * piece + 10];
            let mut buf = ReadBuf::new(&mut room);
            buf.put_slice(bytes);
            rest = rest.or(line.pass(&mut buf, 0));
            seen.extend_from_slice(buf.filled());
        }
        (String::from_utf8(seen).unwrap(), rest)
    }

    #[test]
    fn quotes_are_encoded_in_the_first_line_only() {
        for piece in [1, 7, 1_000] {
            let (seen, rest) = pass("GET /?a=\"b\" HTTP/1.1\r\nA: \"b\"\r\n\r\n", piece);
            assert_eq!(seen, "GET /?a=%22b%22 HTTP/1.1\r\nA: \"b\"\r\n\r\n");
            assert!(rest.is_none());
        }
    }

    #[test]
    fn a_long_url_is_split_without_loss() {
        let url = format!("/?a={}", "0123456789".repeat(70_000));
        for piece in [100, 8_192, 1_000_000] {
            let (seen, rest) = pass(&format!("GET {url} HTTP/1.1\r\nHost: x\r\n\r\n"), piece);
            let end = seen.find(" HTTP/1.1\r\nHost: x\r\n\r\n").unwrap();
            assert!(end <= PARSED);
            assert_eq!(format!("{}{}", &seen[4..end], rest.unwrap().text.unwrap()), url);
        }
        let (_, rest) = pass(&format!("GET /?{} HTTP/1.1\r\n", "x".repeat(MAX_URL)), 8_192);
        let rest = rest.unwrap();
        assert!(rest.text.is_none() && rest.len > MAX_URL);
    }
}
