//! Reads text files as editors and shells save them: in UTF-8 or UTF-16, with or without a byte order mark.

use std::io;
use std::path::Path;

const UTF_8: &[u8] = b"\xef\xbb\xbf";
const UTF_16_LITTLE: &[u8] = b"\xff\xfe";
const UTF_16_BIG: &[u8] = b"\xfe\xff";

/// The text of a file, without its byte order mark. Windows PowerShell redirects output as UTF-16.
pub(crate) fn read(path: impl AsRef<Path>) -> io::Result<String> {
    decode(&std::fs::read(path)?)
}

/// Returns the text of a file that begins with a byte order mark; `None` for other files, which libraries can read directly.
pub(crate) fn read_if_marked(path: &Path) -> Option<String> {
    let bytes = std::fs::read(path).ok()?;
    let is_marked = [UTF_8, UTF_16_LITTLE, UTF_16_BIG].iter().any(|mark| bytes.starts_with(mark));
    is_marked.then(|| decode(&bytes).ok())?
}

fn decode(bytes: &[u8]) -> io::Result<String> {
    let utf_16 = |rest: &[u8], unit: fn([u8; 2]) -> u16| {
        let (pairs, odd) = rest.as_chunks();
        String::from_utf16(&pairs.iter().copied().map(unit).collect::<Vec<_>>()).ok().filter(|_| odd.is_empty())
    };
    let text = match (bytes.strip_prefix(UTF_16_LITTLE), bytes.strip_prefix(UTF_16_BIG)) {
        (Some(rest), _) => utf_16(rest, u16::from_le_bytes),
        (_, Some(rest)) => utf_16(rest, u16::from_be_bytes),
        _ => String::from_utf8(bytes.strip_prefix(UTF_8).unwrap_or(bytes).to_vec()).ok(),
    };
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
