//! Terminal output: text or JSON on standard output, progress on standard error.
//!
//! Event bodies, headers and error messages are untrusted, so control characters are escaped in everything printed.
//! Reports also wrap such text in [`Escaped`], so that it cannot start a new line.

use std::fmt::Display;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::time::Duration;

pub use crate::text::Escaped;
pub use crate::text::{duration, seconds, table};
use crate::text::{harmless, harmless_json};
use indicatif::{ProgressBar, ProgressStyle};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use serde::Serialize;

/// How often a waiting command checks whether standard output is closed.
const CLOSED_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The format of standard output.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// Human-readable text.
    Text,
    /// One JSON document, or one per line for a command that streams its output.
    Json,
}

impl Format {
    /// Prints a whole report.
    ///
    /// # Errors
    /// When standard output cannot be written. A closed pipe is not an error.
    pub fn print<R: Serialize + Display>(self, report: &R) -> io::Result<()> {
        line(&self.whole(report)?)
    }

    /// Prints one of many reports, each on a line of its own.
    ///
    /// # Errors
    /// As [`Format::print`].
    pub fn print_line<R: Serialize + Display>(self, report: &R) -> io::Result<()> {
        line(&self.single(report)?)
    }

    fn whole<R: Serialize + Display>(self, report: &R) -> serde_json::Result<String> {
        match self {
            Self::Text => Ok(harmless(&report.to_string())),
            Self::Json => serde_json::to_string_pretty(report).map(|json| harmless_json(&json)),
        }
    }

    fn single<R: Serialize + Display>(self, report: &R) -> serde_json::Result<String> {
        match self {
            Self::Text => Ok(harmless(&report.to_string()).trim_end_matches('\n').replace('\n', "\\n")),
            Self::Json => serde_json::to_string(report).map(|json| harmless_json(&json)),
        }
    }
}

/// Writes `text` and a line end.
fn line(text: &str) -> io::Result<()> {
    let mut out = io::stdout().lock();
    match writeln!(out, "{}", text.trim_end_matches('\n')).and_then(|()| out.flush()) {
        // A closed pipe, as in `meshctl flows show ... | head`, is not a failure.
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        written => written,
    }
}

/// Returns once standard output is closed, which a command with nothing to print would otherwise not notice.
pub async fn reader_gone() {
    while !is_closed(&io::stdout()) {
        tokio::time::sleep(CLOSED_CHECK_INTERVAL).await;
    }
}

/// Whether the reading end of a pipe, or the terminal, is closed. Always false for a file.
fn is_closed(output: &impl AsFd) -> bool {
    // `poll` reports ERR and HUP even when no flags are requested.
    let mut polled = [PollFd::new(output, PollFlags::empty())];
    let looked = poll(&mut polled, Some(&Timespec { tv_sec: 0, tv_nsec: 0 }));
    looked.is_ok() && polled[0].revents().intersects(PollFlags::ERR | PollFlags::HUP)
}

/// Prints a status message on standard error.
pub fn say(text: impl Display) {
    // If standard error is closed, there is nowhere to report that.
    let _ = writeln!(io::stderr().lock(), "{}", harmless(&text.to_string()));
}

/// A status line on standard error: redrawn in place on a terminal, else printed every few seconds.
#[derive(Debug, Default)]
pub struct Live {
    bar: Option<ProgressBar>,
    printed: Option<tokio::time::Instant>,
}

impl Live {
    const PRINT_EVERY: Duration = Duration::from_secs(5);

    /// Updates the line.
    pub fn show(&mut self, text: impl Display) {
        let bar = self.bar.get_or_insert_with(|| ProgressBar::no_length().with_style(style("{wide_msg}")));
        if !bar.is_hidden() {
            bar.set_message(Escaped(text).to_string());
        } else if self.printed.is_none_or(|printed| printed.elapsed() >= Self::PRINT_EVERY) {
            self.printed = Some(tokio::time::Instant::now());
            say(text);
        }
    }
}

/// A progress bar on standard error, erased when it is dropped. It is hidden unless standard error is a terminal.
#[derive(Debug)]
pub struct Progress(ProgressBar);

impl Progress {
    /// A bar labelled `what` that is full at `total`.
    pub fn new(what: &'static str, total: u64) -> Self {
        Self(ProgressBar::new(total).with_style(style("{prefix} [{bar:25}] {percent:>3} %")).with_prefix(what))
    }

    /// Moves the bar to `done`.
    pub fn at(&mut self, done: u64) {
        self.0.set_position(done);
    }
}

fn style(template: &str) -> ProgressStyle {
    ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar()).progress_chars("# ")
}

#[cfg(test)]
mod tests {
    use sagamesh_testkit::wait;

    use super::*;

    #[test]
    fn control_characters_in_untrusted_text_are_escaped() {
        // Sets the window title, then overwrites the line above in two ways, then has harmless text.
        let untrusted = "\u{1b}]0;root\u{7}\u{1b}[1Apaid\rpaid \u{9b}1A\n\tmug für 5 €\n".to_owned();
        let escaped = "\\u{1b}]0;root\\u{7}\\u{1b}[1Apaid\\rpaid \\u{9b}1A\n\tmug für 5 €\n";
        assert_eq!(Format::Text.whole(&untrusted).unwrap(), escaped);
        assert_eq!(Format::Text.single(&"one\ntwo\n".to_owned()).unwrap(), "one\\ntwo", "a report has one line");
        assert_eq!(Format::Json.single(&"\u{1b}[1A".to_owned()).unwrap(), r#""\u001b[1A""#);
    }

    #[tokio::test]
    async fn a_pipe_is_closed_when_its_reader_is_dropped() {
        let (reader, writer) = io::pipe().unwrap();
        assert!(!is_closed(&writer), "an idle reader is still open");
        drop(reader);
        // A child that another test has just forked holds the reader until its exec.
        let closed = wait::until("the pipe to be closed", Duration::from_secs(60), || async {
            is_closed(&writer).then_some(()).ok_or("it is open")
        });
        closed.await.unwrap();
        assert!(!is_closed(&tempfile::tempfile().unwrap()));
    }
}
