//! Reads all of `meshctl`'s JSON files, including those saved with a byte order mark or in UTF-16.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use envelope::text;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

use crate::names;
use crate::outcome::Failure;

/// Reads and deserializes a JSON file.
pub fn read_json<T: DeserializeOwned>(path: &Path) -> anyhow::Result<T> {
    parse(&read_bytes(path)?, path)
}

/// Deserializes `bytes`. `path` names the file in errors.
pub fn parse<T: DeserializeOwned>(bytes: &[u8], path: &Path) -> anyhow::Result<T> {
    serde_json::from_str(&decode(bytes, path)?).map_err(|error| {
        let unknown_key = names::unknown_key(&error.to_string()).map(|key| format!("line {}: {key}", error.line()));
        Failure::usage(format!("{}: {}", path.display(), unknown_key.unwrap_or_else(|| error.to_string())))
    })
}

/// The text of a file. A failure is a usage error that names the path and the line.
pub fn decode(bytes: &[u8], path: &Path) -> anyhow::Result<String> {
    text::decode(bytes).map_err(|error| Failure::usage(format!("{}:{}: {error}", path.display(), error.line)))
}

/// The line on which the value at a JSON Pointer begins, or else the nearest value around it that exists.
pub fn line_of(bytes: &[u8], pointer: &str) -> usize {
    let text = text::decode(bytes).unwrap_or_default();
    let mut value = text.as_str();
    for step in pointer.split('/').skip(1) {
        let field =
            serde_json::from_str::<BTreeMap<String, &RawValue>>(value).ok().and_then(|mut all| all.remove(step));
        let item = || serde_json::from_str::<Vec<&RawValue>>(value).ok()?.get(step.parse::<usize>().ok()?).copied();
        let Some(inner) = field.or_else(item) else { break };
        value = inner.get();
    }
    // A raw value borrows from the text, so the distance of their addresses is its offset.
    let offset = value.as_ptr().addr() - text.as_ptr().addr();
    1 + text[..offset].matches('\n').count()
}

/// Refuses a file or folder whose name nearly is one of `known`, while that one is missing: it would be ignored.
pub fn refuse_misnamed(folder: &Path, known: &[&str]) -> anyhow::Result<()> {
    let missing = || known.iter().copied().filter(|name| !folder.join(name).exists());
    for path in if folder.is_dir() { entries(folder)? } else { Vec::new() } {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        // Editors leave backups and lock files with such names.
        let is_ignored = known.contains(&&*name) || name.starts_with(['.', '#']) || name.ends_with('~');
        if let Some(meant) = names::nearest(&name, missing()).filter(|_| !is_ignored) {
            return Err(Failure::usage(format!("{}: rename it to {}", path.display(), folder.join(meant).display())));
        }
    }
    Ok(())
}

/// Reads a file. A failure is a usage error that names the path.
pub fn read_bytes(path: &Path) -> anyhow::Result<Vec<u8>> {
    fs::read(path).map_err(|error| Failure::usage(format!("cannot read {}: {error}", path.display())))
}

/// The files of a folder whose name ends in `.json`, sorted.
pub fn json_files(folder: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut found = entries(folder)?;
    found.retain(|path| path.is_file() && path.extension().is_some_and(|extension| extension == "json"));
    Ok(found)
}

/// The files and folders in a folder, sorted.
pub fn entries(folder: &Path) -> anyhow::Result<Vec<PathBuf>> {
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
    fn utf_8_and_utf_16_files_parse_to_the_same_value() {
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
    fn a_wrong_encoding_is_reported() {
        let error = parse::<Value>(b"{\n\"a\": \"Z\xfcrich\"}", Path::new("a.json")).unwrap_err();
        assert_eq!(error.to_string(), "a.json:2: the text is not UTF-8: save the file as UTF-8");
    }

    #[test]
    fn a_parse_error_names_the_file_and_line() {
        for bytes in [b"\xef\xbb\xbf{,}".as_slice(), b"\xff\xfe1\x002", b"\xff\xfe\x00\xd8", b""] {
            let error = parse::<Value>(bytes, Path::new("a.json")).unwrap_err().to_string();
            assert!(error.starts_with("a.json: ") && error.contains("line 1"), "{error}");
        }
    }
}
