//! Reads the files that hold credentials, passwords, certificates and keys.

use std::io;
use std::path::Path;

/// The text of such a file.
///
/// # Errors
/// When it cannot be read, or is not plain UTF-8. The clients of NATS and PostgreSQL read PEM files themselves, and would skip
/// what follows a byte order mark without a word.
pub(crate) fn read(path: impl AsRef<Path>) -> io::Result<String> {
    match String::from_utf8(std::fs::read(path)?) {
        Ok(text) if !text.contains('\u{feff}') => Ok(text),
        _ => Err(io::Error::new(io::ErrorKind::InvalidData, "save it as UTF-8 without a byte order mark")),
    }
}
