//! Makes text from a capture safe to print.

/// The text on one line, with control characters escaped for a terminal.
pub(crate) fn plain(text: &str) -> String {
    let is_kept = |c: char| "\"'\\".contains(c) || c.escape_debug().len() == 1;
    text.chars().map(|c| if is_kept(c) { c.into() } else { c.escape_debug().to_string() }).collect()
}
