//! The encodings in which editors and shells save text. Windows PowerShell redirects output as UTF-16.

use std::borrow::Cow;

/// Strips a byte order mark, and converts UTF-16 to UTF-8. Other bytes are returned unchanged and unchecked. `None` if the mark
/// announces UTF-16 and the rest is not.
pub fn without_mark(bytes: &[u8]) -> Option<Cow<'_, [u8]>> {
    let (rest, unit): (_, fn([u8; 2]) -> u16) = match bytes {
        [0xff, 0xfe, rest @ ..] => (rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => (rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, text @ ..] | text => return Some(Cow::Borrowed(text)),
    };
    let (pairs, []) = rest.as_chunks() else { return None };
    let units: Vec<u16> = pairs.iter().copied().map(unit).collect();
    String::from_utf16(&units).ok().map(|text| Cow::Owned(text.into_bytes()))
}
