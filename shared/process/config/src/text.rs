//! Reading text files regardless of the encoding that an editor or shell has saved them in.

use std::io::{Error, ErrorKind, Result};
use std::path::Path;

/// Reads a text file in UTF-8 or UTF-16, with or without a byte-order mark.
///
/// # Errors
/// The I/O error, or an error with the line that has another encoding.
pub fn read_text(path: &Path) -> Result<String> {
    decode_text(std::fs::read(path)?)
}

/// Reads a file that contains a single secret. Surrounding white space is removed.
///
/// # Errors
/// As [`read_text`].
pub fn read_secret(path: &Path) -> Result<crate::Secret> {
    read_text(path).map(|text| crate::Secret::new(trimmed(&text)))
}

/// Removes white space and invisible characters from both ends of a key, secret, address or name.
pub fn trimmed(text: &str) -> &str {
    text.trim_matches(|c: char| c.is_whitespace() || matches!(c, '\u{feff}' | '\u{200b}'))
}

/// Decodes text in UTF-8 or UTF-16, and removes the byte-order mark.
///
/// # Errors
/// An error with the line that has another encoding.
pub fn decode_text(bytes: Vec<u8>) -> Result<String> {
    let wide = |bytes: &[u8], unit: fn([u8; 2]) -> u16| {
        let units = bytes.chunks(2).map(|pair| unit([pair[0], pair.get(1).copied().unwrap_or_default()]));
        char::decode_utf16(units)
            .collect::<std::result::Result<String, _>>()
            .map_err(|_| encoding_error("it is not UTF-16"))
    };
    match bytes.as_slice() {
        [0xff, 0xfe, text @ ..] => wide(text, u16::from_le_bytes),
        [0xfe, 0xff, text @ ..] => wide(text, u16::from_be_bytes),
        // Without a byte-order mark, UTF-16 is recognised by the first character, which is always ASCII in configuration.
        text @ [first, 0, ..] if *first != 0 => wide(text, u16::from_le_bytes),
        text @ [0, second, ..] if *second != 0 => wide(text, u16::from_be_bytes),
        _ => {
            let mut text = String::from_utf8(bytes).map_err(|error| {
                let valid = &error.as_bytes()[..error.utf8_error().valid_up_to()];
                let line = valid.iter().filter(|byte| **byte == b'\n').count() + 1;
                encoding_error(&format!("line {line} is not UTF-8"))
            })?;
            if text.starts_with('\u{feff}') {
                text.drain(..'\u{feff}'.len_utf8());
            }
            Ok(text)
        }
    }
}

fn encoding_error(what: &str) -> Error {
    Error::new(ErrorKind::InvalidData, format!("{what}: save the file as UTF-8"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unicode_encodings_are_read_and_others_rejected() {
        let text = "type: S3\nname: é😀\n";
        let wide = |unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect::<Vec<u8>>();
        for bytes in [
            text.as_bytes().to_vec(),
            [b"\xef\xbb\xbf", text.as_bytes()].concat(),
            [b"\xff\xfe", &wide(u16::to_le_bytes)[..]].concat(),
            [b"\xfe\xff", &wide(u16::to_be_bytes)[..]].concat(),
            wide(u16::to_le_bytes),
            wide(u16::to_be_bytes),
        ] {
            assert_eq!(decode_text(bytes.clone()).unwrap(), text, "{bytes:x?}");
        }
        assert_eq!(decode_text(Vec::new()).unwrap(), "");
        let error = decode_text(b"type: S3\nname: \xe9\n".to_vec()).unwrap_err().to_string();
        assert_eq!(error, "line 2 is not UTF-8: save the file as UTF-8");
        assert!(decode_text(b"\xff\xfe\x00\xd8a\x00".to_vec()).is_err());
    }

    #[test]
    fn white_space_around_a_secret_is_removed() {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        std::io::Write::write_all(&mut file, b"\xef\xbb\xbf hunter2\r\n").unwrap();
        assert_eq!(read_secret(file.path()).unwrap().expose(), "hunter2");
    }
}
