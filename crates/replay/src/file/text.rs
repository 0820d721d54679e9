//! The JSON objects of a file as editors, shells and `jq` save it: one to a line, indented, or in an array; with a byte order
//! mark, CRLF, empty lines, or in UTF-16.

use std::io::{BufRead, Cursor, Read};

use serde_json::value::RawValue;

use super::{FileError, LINE_BYTES_MAX, at, without_position};

/// The largest file that has to be held in memory whole: an array of events, or UTF-16.
const WHOLE_BYTES_MAX: u64 = 256 << 20;

/// Yields the text of each object. It stops buffering an object that exceeds the size limit.
pub(super) struct Records<'a> {
    input: Box<dyn BufRead + 'a>,
    /// The items that are left of an array, each with its first line.
    items: std::vec::IntoIter<(usize, Vec<u8>)>,
    lines_read: usize,
    /// The first line of the record that was handed out last.
    pub(super) number: usize,
}

impl<'a> Records<'a> {
    pub(super) fn new(input: impl BufRead + 'a) -> Result<Self, FileError> {
        let mut records = Self { input: in_utf8(input)?, items: Vec::new().into_iter(), lines_read: 0, number: 0 };
        while let Some(space) = records.peek()?.filter(u8::is_ascii_whitespace) {
            records.lines_read += usize::from(space == b'\n');
            records.input.consume(1);
        }
        if records.peek()? == Some(b'[') {
            records.items = items(&whole(&mut records.input)?, records.lines_read + 1)?.into_iter();
        }
        Ok(records)
    }

    pub(super) fn next(&mut self) -> Result<Option<Vec<u8>>, FileError> {
        let next = match self.items.next() {
            Some(item) => Some(item),
            None => self.read_lines()?,
        };
        let Some((number, record)) = next else { return Ok(None) };
        self.number = number;
        if record.len() > LINE_BYTES_MAX {
            return Err(at(number, "it is longer than the limit of 1 MiB"));
        }
        Ok(Some(record))
    }

    /// The next line that is not empty, and further ones until its brackets are closed.
    fn read_lines(&mut self) -> Result<Option<(usize, Vec<u8>)>, FileError> {
        let mut record = loop {
            match self.read_line()? {
                None => return Ok(None),
                Some(line) if line.len() <= LINE_BYTES_MAX && line.trim_ascii().is_empty() => {}
                Some(line) => break line,
            }
        };
        let (number, is_indented, mut depth) = (self.lines_read, record.trim_ascii() == b"{", opened(&record));
        // In a file with one object to a line, a line that was cut short must not swallow the next.
        while depth > 0 && record.len() <= LINE_BYTES_MAX && (is_indented || self.peek()? != Some(b'{')) {
            let Some(line) = self.read_line()? else { break };
            depth += opened(&line);
            record.push(b'\n');
            record.extend(line);
        }
        if record.len() <= LINE_BYTES_MAX {
            record.truncate(record.trim_ascii_end().len());
        }
        Ok(Some((number, record)))
    }

    fn read_line(&mut self) -> Result<Option<Vec<u8>>, FileError> {
        let mut line = Vec::new();
        // Two more, for the end of the line.
        let mut limited = (&mut self.input).take(LINE_BYTES_MAX as u64 + 2);
        if limited.read_until(b'\n', &mut line).map_err(FileError::Io)? == 0 {
            return Ok(None);
        }
        self.lines_read += 1;
        while line.pop_if(|byte| b"\r\n".contains(byte)).is_some() {}
        Ok(Some(line))
    }

    fn peek(&mut self) -> Result<Option<u8>, FileError> {
        Ok(self.input.fill_buf().map_err(FileError::Io)?.first().copied())
    }
}

fn in_utf8<'a>(mut input: impl BufRead + 'a) -> Result<Box<dyn BufRead + 'a>, FileError> {
    let head = input.fill_buf().map_err(FileError::Io)?;
    if !matches!(head, [0xff, 0xfe, ..] | [0xfe, 0xff, ..]) {
        let mark = if head.starts_with(b"\xef\xbb\xbf") { 3 } else { 0 };
        input.consume(mark);
        return Ok(Box::new(input));
    }
    let bytes = whole(input)?;
    // A file that ends within a character is read up to there.
    let text = envelope::text::without_mark(bytes.as_chunks::<2>().0.as_flattened())
        .ok_or_else(|| at(1, "it has a UTF-16 byte order mark, but is not valid UTF-16"))?;
    Ok(Box::new(Cursor::new(text.into_owned())))
}

/// How many more brackets a line opens than it closes. No JSON string spans lines.
fn opened(line: &[u8]) -> isize {
    let (mut depth, mut in_string, mut escaped) = (0, false, false);
    for byte in line {
        match byte {
            _ if escaped => escaped = false,
            b'\\' => escaped = true,
            b'"' => in_string = !in_string,
            b'{' | b'[' if !in_string => depth += 1,
            b'}' | b']' if !in_string => depth -= 1,
            _ => {}
        }
    }
    depth
}

/// The items of an array that begins on the line `number`, each with its first line.
fn items(text: &[u8], mut number: usize) -> Result<Vec<(usize, Vec<u8>)>, FileError> {
    let items: Vec<&RawValue> = serde_json::from_slice(text).map_err(|error| {
        let problem = if error.is_eof() { "the array is cut short" } else { "it is not JSON" };
        at(number + error.line().saturating_sub(1), format!("{problem}: {}", without_position(&error)))
    })?;
    let mut counted_to = 0;
    let numbered = |item: &RawValue| {
        // The items are slices of the text.
        let offset = item.get().as_ptr().addr() - text.as_ptr().addr();
        number += text[counted_to..offset].iter().filter(|byte| **byte == b'\n').count();
        counted_to = offset;
        (number, item.get().as_bytes().to_vec())
    };
    Ok(items.into_iter().map(numbered).collect())
}

fn whole(input: impl Read) -> Result<Vec<u8>, FileError> {
    let mut bytes = Vec::new();
    if input.take(WHOLE_BYTES_MAX + 1).read_to_end(&mut bytes).map_err(FileError::Io)? as u64 > WHOLE_BYTES_MAX {
        return Err(at(1, "an array or a UTF-16 file may have 256 MiB: save it as UTF-8, one event to a line"));
    }
    Ok(bytes)
}
