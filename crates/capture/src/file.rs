//! Capture files, format `mesh-capture/1`, and plain event logs. `docs/capture-format.md` describes both.

mod flows;
mod line;
mod log;
mod read;
mod text;
mod write;

pub use read::{Parts, read_from};
pub use write::{Counts, write_end, write_flow, write_header};

/// The one format that this build reads and writes.
pub const FORMAT: &str = "mesh-capture/1";
/// The longest line, in bytes.
pub const LINE_BYTES_MAX: usize = 1 << 20;

/// Why a file cannot be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FileError {
    /// It cannot be opened or read.
    #[error("cannot be read: {0}")]
    Io(std::io::Error),
    /// It has no event.
    #[error("holds no event")]
    Empty,
    /// Something is wrong with one line.
    #[error("line {line}: {problem}")]
    Line {
        /// From 1.
        line: usize,
        /// The problem with the line.
        problem: String,
    },
}

fn at(line: usize, problem: impl std::fmt::Display) -> FileError {
    FileError::Line { line, problem: crate::escape::plain(&problem.to_string()) }
}

/// An error with its causes.
fn in_full(error: &dyn std::error::Error) -> String {
    let causes = std::iter::successors(error.source(), |cause| cause.source());
    causes.fold(error.to_string(), |text, cause| format!("{text}: {cause}"))
}

/// The text of a serde error without its position, which serde counts from the beginning of the record.
fn without_position(error: &serde_json::Error) -> String {
    let text = error.to_string();
    text.rsplit_once(" at line ").map_or(text.as_str(), |(problem, _)| problem).to_owned()
}

#[cfg(test)]
mod tests;
