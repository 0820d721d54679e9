//! Reads the value to erase. Only an equal value is erased, so a character that came along with copying it must not pass unnoticed.

use std::path::Path;

use capture::personal::Needle;
use cli_base::json;
use cli_base::outcome::Failure;

/// The characters that cannot be seen, and that no value begins or ends with.
fn is_invisible(c: char) -> bool {
    matches!(c, '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{2069}' | '\u{feff}')
}

/// The one value in a file.
pub(super) fn of_file(file: &Path) -> anyhow::Result<String> {
    let refused = |line: usize, why: &str| Failure::usage(format!("{}:{line}: {why}", file.display()));
    let text = json::decode(&json::read_bytes(file)?, file)?.replace("\r\n", "\n");
    let mut lines = text.split(['\n', '\r']).zip(1..).filter(|(line, _)| !line.trim().is_empty());
    let (value, line) = lines.next().unwrap_or(("", 1));
    if let Some((_, second)) = lines.next() {
        return Err(refused(second, "the file must hold one value and nothing else: run the command once for each"));
    }
    checked(value).map_err(|why| refused(line, &why))
}

/// The value without the white space and the invisible characters around it. The error does not repeat it.
pub(super) fn checked(value: &str) -> Result<String, String> {
    let value = value.trim_matches(|c: char| c.is_whitespace() || is_invisible(c));
    let is_quote = |c: char| matches!(c, '"' | '\'' | '`' | '<' | '>' | '«' | '»' | '\u{2018}'..='\u{201f}');
    if value.starts_with(is_quote) && value.ends_with(is_quote) || value.ends_with([',', ';']) {
        return Err(
            "the value is in quotes or ends with a separator, which would be searched for too: remove them".into()
        );
    }
    Needle::new(value).map(|_| value.to_owned()).map_err(|why| why.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_gives_its_one_value_or_the_line_that_is_wrong() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("value.txt");
        let read = |bytes: &[u8]| {
            std::fs::write(&file, bytes).unwrap();
            of_file(&file).map_err(|error| error.to_string().split_once("value.txt:").unwrap().1.to_owned())
        };
        let utf16 = Vec::from_iter("\u{feff}'t Hooft\r\n".encode_utf16().flat_map(u16::to_le_bytes));
        for bytes in [&utf16, "\n 't Hooft\u{200b}\u{a0}\r\r".as_bytes()] {
            assert_eq!(read(bytes).unwrap(), "'t Hooft");
        }
        for (bytes, expected) in [
            (b"email\r\nann@x.org\r\n".as_slice(), "2: the file must hold one value"),
            (b"\n\"ann@x.org\"\n", "2: the value is in quotes"),
            (b"ann@x.org;;", "1: the value is in quotes or ends with a separator"),
            (b"J\xfcrgen", "1: the text is not UTF-8"),
            (b"", "1: the value must be one line"),
        ] {
            assert!(read(bytes).unwrap_err().starts_with(expected), "{expected}");
        }
    }
}
