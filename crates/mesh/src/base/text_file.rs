//! Reads text files as editors and shells save them: in UTF-8 or UTF-16, with or without a byte order mark.

use std::io;
use std::path::Path;

use envelope::text::without_mark;

/// The text of a file, without its byte order mark.
pub(crate) fn read(path: impl AsRef<Path>) -> io::Result<String> {
    decode(&std::fs::read(path)?)
}

/// Returns the text of a file that begins with a byte order mark; `None` for other files, which libraries can read directly.
pub(crate) fn read_if_marked(path: &Path) -> Option<String> {
    let bytes = std::fs::read(path).ok()?;
    decode(&bytes).ok().filter(|text| text.as_bytes() != bytes)
}

fn decode(bytes: &[u8]) -> io::Result<String> {
    let text = without_mark(bytes).and_then(|text| String::from_utf8(text.into_owned()).ok());
    text.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "it is not UTF-8 or UTF-16 text"))
}

#[cfg(test)]
mod tests {
    use super::decode;

    #[test]
    fn a_byte_order_mark_is_stripped() {
        for bytes in [&b"S\xc3\xa9"[..], b"\xef\xbb\xbfS\xc3\xa9", b"\xff\xfeS\0\xe9\0", b"\xfe\xff\0S\0\xe9"] {
            assert_eq!(decode(bytes).unwrap(), "Sé");
        }
        for bytes in [&b"S\xe9"[..], b"\xff\xfeS\0\xe9"] {
            assert_eq!(decode(bytes).unwrap_err().to_string(), "it is not UTF-8 or UTF-16 text");
        }
    }
}
