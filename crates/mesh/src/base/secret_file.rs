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

/// The variable that a path of the form `env:NAME` stands for.
pub(crate) fn variable(path: &Path) -> Option<&str> {
    path.to_str()?.strip_prefix("env:")
}

/// Like [`read`], but `env:NAME` is the value of that variable, for a platform that gives a program no files.
///
/// # Errors
/// When there is no such file or variable.
pub(crate) fn read_file_or_variable(path: &Path) -> io::Result<String> {
    let Some(name) = variable(path) else {
        let remedy = "that is a secret and no path: put it into a variable of your own, and write env:NAME here";
        return read(path).map_err(|error| if is_content(path) { io::Error::other(remedy) } else { error });
    };
    let value = std::env::var(name).ok().filter(|value| !value.is_empty());
    value.ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, "that variable is not set"))
}

/// Whether a file's content was given in place of its path. It must then not reach a log.
pub(crate) fn is_content(path: &Path) -> bool {
    let text = path.to_string_lossy();
    let text = text.trim_start_matches("env:").trim();
    text.contains("-----") || text.starts_with('{') || nkeys::KeyPair::from_seed(text).is_ok()
}

/// The path as an error may show it.
pub(crate) fn shown(path: &Path) -> &Path {
    if is_content(path) { Path::new("***") } else { path }
}
