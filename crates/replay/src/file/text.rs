//! The lines of a file as editors and shells save it: with a byte order mark, CRLF, empty lines, or in UTF-16.

use std::io::{BufRead, Cursor, Read};

use super::{FileError, LINE_BYTES_MAX, at};

/// The largest file that has to be held in memory whole: an array of events, or UTF-16.
const WHOLE_BYTES_MAX: u64 = 256 << 20;

/// Hands out the lines that are not empty, and never holds more than one that is too long.
pub(super) struct Lines<'a> {
    input: Box<dyn BufRead + 'a>,
    /// The number of the line that was handed out last.
    pub(super) number: usize,
}

impl<'a> Lines<'a> {
    pub(super) fn new(mut input: impl BufRead + 'a) -> Result<Self, FileError> {
        let unit: fn([u8; 2]) -> u16 = match input.fill_buf().map_err(FileError::Io)? {
            [0xff, 0xfe, ..] => u16::from_le_bytes,
            [0xfe, 0xff, ..] => u16::from_be_bytes,
            head => {
                let mark = if head.starts_with(b"\xef\xbb\xbf") { 3 } else { 0 };
                input.consume(mark);
                return Ok(Self { input: Box::new(input), number: 0 });
            }
        };
        let units: Vec<u16> = whole(input)?.as_chunks().0.iter().skip(1).copied().map(unit).collect();
        let text = String::from_utf16(&units).map_err(|_| at(1, "it begins as UTF-16, and does not go on so"))?;
        Ok(Self { input: Box::new(Cursor::new(text.into_bytes())), number: 0 })
    }

    /// Passes over leading white space, and tells whether an array follows.
    pub(super) fn is_array(&mut self) -> Result<bool, FileError> {
        loop {
            match self.input.fill_buf().map_err(FileError::Io)?.first().copied() {
                Some(byte) if byte.is_ascii_whitespace() => self.number += usize::from(byte == b'\n'),
                first => return Ok(first == Some(b'[')),
            }
            self.input.consume(1);
        }
    }

    /// All that is left.
    pub(super) fn rest(self) -> Result<Vec<u8>, FileError> {
        whole(self.input)
    }

    pub(super) fn next(&mut self) -> Result<Option<Vec<u8>>, FileError> {
        loop {
            let mut line = Vec::new();
            // Two more, for the end of the line.
            let mut limited = (&mut self.input).take(LINE_BYTES_MAX as u64 + 2);
            if limited.read_until(b'\n', &mut line).map_err(FileError::Io)? == 0 {
                return Ok(None);
            }
            self.number += 1;
            while line.pop_if(|byte| b"\r\n".contains(byte)).is_some() {}
            if line.len() > LINE_BYTES_MAX {
                return Err(at(self.number, "it is longer than the limit of 1 MiB"));
            }
            if !line.trim_ascii().is_empty() {
                return Ok(Some(line));
            }
        }
    }
}

fn whole(input: impl Read) -> Result<Vec<u8>, FileError> {
    let mut bytes = Vec::new();
    if input.take(WHOLE_BYTES_MAX + 1).read_to_end(&mut bytes).map_err(FileError::Io)? as u64 > WHOLE_BYTES_MAX {
        return Err(at(1, "an array or a UTF-16 file may have 256 MiB: save it as UTF-8, one event to a line"));
    }
    Ok(bytes)
}
