//! The one reader of JSON files. It takes them as editors and shells save them: with a byte order mark, or in UTF-16.

use std::borrow::Cow;
use std::fs;
use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;

use crate::base::outcome::Failure;

/// Reads a file as JSON of this form.
pub(crate) fn read_json<T: DeserializeOwned>(path: &Path) -> anyhow::Result<T> {
    parse(&read_bytes(path)?, path)
}

/// Reads the content of the file `path`.
pub(crate) fn parse<T: DeserializeOwned>(bytes: &[u8], path: &Path) -> anyhow::Result<T> {
    serde_json::from_slice(&plain(bytes)).map_err(|error| Failure::usage(format!("{}: {error}", path.display())))
}

pub(crate) fn read_bytes(path: &Path) -> anyhow::Result<Vec<u8>> {
    fs::read(path).map_err(|error| Failure::usage(format!("cannot read {}: {error}", path.display())))
}

/// The text in UTF-8 without a byte order mark. What is not valid stays as it is, for the parser to refuse.
pub(crate) fn plain(bytes: &[u8]) -> Cow<'_, [u8]> {
    let utf16 = |units: &[u8], unit: fn([u8; 2]) -> u16| {
        let (pairs, rest) = units.as_chunks();
        let text = String::from_utf16(&pairs.iter().map(|pair| unit(*pair)).collect::<Vec<_>>());
        text.ok().filter(|_| rest.is_empty()).map_or(Cow::Borrowed(bytes), |text| Cow::Owned(text.into_bytes()))
    };
    match bytes {
        [0xef, 0xbb, 0xbf, text @ ..] => Cow::Borrowed(text),
        [0xff, 0xfe, units @ ..] => utf16(units, u16::from_le_bytes),
        [0xfe, 0xff, units @ ..] => utf16(units, u16::from_be_bytes),
        _ => Cow::Borrowed(bytes),
    }
}

/// The files of a folder whose name ends in `.json`, sorted.
pub(crate) fn json_files(folder: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut found = entries(folder)?;
    found.retain(|path| path.is_file() && path.extension().is_some_and(|extension| extension == "json"));
    Ok(found)
}

/// The files and folders in a folder, sorted.
pub(crate) fn entries(folder: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let listed = fs::read_dir(folder).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    let mut found: Vec<PathBuf> =
        listed.map_err(|error| Failure::usage(format!("cannot list {}: {error}", folder.display())))?;
    found.sort();
    Ok(found)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn a_file_reads_the_same_however_it_was_saved() {
        let text = "\u{feff}{\r\n  \"city\": \"Zürich 🚆\"\r\n}\r\n";
        let saved: [Vec<u8>; 3] = [
            text.into(),
            text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        ];
        for bytes in saved {
            assert_eq!(parse::<Value>(&bytes, Path::new("a.json")).unwrap(), json!({ "city": "Zürich 🚆" }));
        }
    }

    #[test]
    fn a_broken_file_is_named_with_its_line() {
        for bytes in [b"\xef\xbb\xbf{,}".as_slice(), b"\xff\xfe1\x002", b"\xff\xfe\x00\xd8", b""] {
            let error = parse::<Value>(bytes, Path::new("a.json")).unwrap_err().to_string();
            assert!(error.starts_with("a.json: ") && error.contains("line 1"), "{error}");
        }
    }
}
