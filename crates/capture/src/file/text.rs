//! The JSON objects of a file as editors and `jq` save it: one to a line, indented, or in an array.

use std::io::{BufRead, Read};

use serde::Deserialize;
use serde_json::value::RawValue;

use super::{FileError, LINE_BYTES_MAX, at, without_position};

/// The largest file that has to be held in memory whole: an array of events.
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
        let mut records = Self { input: Box::new(input), items: Vec::new().into_iter(), lines_read: 0, number: 0 };
        if records.skip_space()? == Some(b'[') {
            records.items = items(&whole(&mut records.input)?, records.lines_read + 1)?.into_iter();
        }
        Ok(records)
    }

    pub(super) fn next(&mut self) -> Result<Option<Vec<u8>>, FileError> {
        let next = match self.items.next() {
            Some(item) => Some(item),
            None => self.read_object()?,
        };
        let Some((number, record)) = next else { return Ok(None) };
        self.number = number;
        if record.len() > LINE_BYTES_MAX {
            return Err(too_long(number));
        }
        Ok(Some(record))
    }

    fn read_object(&mut self) -> Result<Option<(usize, Vec<u8>)>, FileError> {
        let Some(first) = self.skip_space()? else { return Ok(None) };
        let number = self.lines_read + 1;
        if first != b'{' {
            return Err(at(number, "it is not JSON, or not an object"));
        }
        // The parser reads nothing beyond an object's closing bracket.
        let mut limited = (&mut self.input).take(LINE_BYTES_MAX as u64);
        match Box::<RawValue>::deserialize(&mut serde_json::Deserializer::from_reader(&mut limited)) {
            Ok(object) => {
                self.lines_read += object.get().matches('\n').count();
                Ok(Some((number, object.get().as_bytes().to_vec())))
            }
            Err(error) if error.is_io() => Err(FileError::Io(error.into())),
            Err(_) if limited.limit() == 0 => Err(too_long(number)),
            // An input that ends in the middle of a number is a syntax error to serde.
            Err(error) if error.is_eof() || self.skip_space()?.is_none() && is_in_number(&error) => {
                Err(at(number, "it is cut short in the middle of its JSON"))
            }
            Err(error) => Err(not_json(&error, number)),
        }
    }

    /// Returns the next byte that is no white space, and leaves it unread.
    fn skip_space(&mut self) -> Result<Option<u8>, FileError> {
        loop {
            match self.input.fill_buf().map_err(FileError::Io)?.first().copied() {
                Some(space) if space.is_ascii_whitespace() => self.lines_read += usize::from(space == b'\n'),
                other => return Ok(other),
            }
            self.input.consume(1);
        }
    }
}

fn is_in_number(error: &serde_json::Error) -> bool {
    without_position(error) == "invalid number"
}

fn too_long(number: usize) -> FileError {
    at(number, "it is longer than the limit of 1 MiB")
}

/// A syntax error in the object that begins on the line `number`. If that line was cut short, the error is in the next one.
fn not_json(error: &serde_json::Error, number: usize) -> FileError {
    let problem = format!("it is not JSON: {} in column {}", without_position(error), error.column());
    match error.line() {
        0 | 1 => at(number, problem),
        line => at(number + line - 1, format!("{problem}, in the object that begins on line {number}")),
    }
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
        return Err(at(1, "an array may have 256 MiB: save it with one event to a line"));
    }
    Ok(bytes)
}
