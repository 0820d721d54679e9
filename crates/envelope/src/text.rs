//! Decodes text files as editors and shells save them: in UTF-8, or in UTF-16 with a byte order mark, as Windows PowerShell
//! redirects output.

use std::io::{BufRead, BufReader, Read};

use encoding_rs_io::DecodeReaderBytesBuilder;

/// A file that [`decode`] refuses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the text is not UTF-8: save the file as UTF-8")]
pub struct NotUtf8 {
    /// The first line that is not, from 1.
    pub line: usize,
}

/// Yields `input` without its byte order mark, and UTF-16 as UTF-8. Other bytes pass unchecked, for a parser to refuse.
pub fn reader(input: impl Read) -> impl BufRead {
    BufReader::new(DecodeReaderBytesBuilder::new().utf8_passthru(true).strip_bom(true).build(input))
}

/// All that [`reader`] yields.
#[must_use]
pub fn plain(bytes: &[u8]) -> Vec<u8> {
    let mut plain = Vec::with_capacity(bytes.len());
    // Reading from memory cannot fail.
    let _ = reader(bytes).read_to_end(&mut plain);
    plain
}

/// The text of a file.
///
/// # Errors
/// When it has another encoding.
pub fn decode(bytes: &[u8]) -> Result<String, NotUtf8> {
    String::from_utf8(plain(bytes)).map_err(|error| {
        let valid = &error.as_bytes()[..error.utf8_error().valid_up_to()];
        NotUtf8 { line: valid.split(|byte| *byte == b'\n').count() }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_decoded_by_its_byte_order_mark_or_refused_with_a_line() {
        for bytes in [&b"S\xc3\xa9"[..], b"\xef\xbb\xbfS\xc3\xa9", b"\xff\xfeS\0\xe9\0", b"\xfe\xff\0S\0\xe9"] {
            assert_eq!(decode(bytes).unwrap(), "Sé");
        }
        for bytes in [&b"a\nS\xe9"[..], b"\xef\xbb\xbfa\nS\xe9"] {
            assert_eq!(decode(bytes), Err(NotUtf8 { line: 2 }));
        }
    }
}
