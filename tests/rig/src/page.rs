//! Reads the code blocks of a page of the manual, for the tests that do what the page says.

use uuid::Uuid;

/// A code block, with the text that introduces it.
#[derive(Debug, Clone, Copy)]
pub struct Block<'a> {
    /// The last code span before the block: a file or an address.
    pub subject: &'a str,
    /// The text since the previous block.
    pub prose: &'a str,
    /// The word after the opening fence.
    pub language: &'a str,
    /// The lines between the fences.
    pub code: &'a str,
}

/// The blocks of a page, in order.
pub fn blocks(page: &str) -> Vec<Block<'_>> {
    let parts: Vec<&str> = page.split("```").collect();
    let blocks = parts.as_chunks().0.iter().map(|[prose, fenced]| {
        let (language, code) = fenced.split_once('\n').unwrap();
        let subject = prose.rsplit('`').nth(1).unwrap_or_default();
        Block { subject, prose, language, code }
    });
    blocks.collect()
}

impl Block<'_> {
    /// The paragraph right above the block.
    pub fn introduction(&self) -> &str {
        self.prose.trim_end().rsplit("\n\n").next().unwrap()
    }

    /// Whether the block quotes a file, which `cargo xtask tidy` compares with it.
    pub fn is_quote(&self) -> bool {
        self.introduction().starts_with("<!-- from:")
    }

    /// Whether the reader first has to restore the file of the last `diff`.
    pub fn follows_an_undo(&self) -> bool {
        self.prose.contains("Undo your change")
    }

    /// The `text` of a file with the changes of this `diff` block. A line `@@` separates two changes.
    pub fn patch(&self, text: &str) -> String {
        self.code.split("@@\n").fold(text.to_owned(), |text, hunk| {
            let without = |sign: char| -> String {
                hunk.split_inclusive('\n').filter(|line| !line.starts_with(sign)).map(|line| &line[1..]).collect()
            };
            let old = without('+');
            assert!(text.contains(&old), "{} has no `{old}`:\n{text}", self.subject);
            text.replacen(&old, &without('-'), 1)
        })
    }
}

/// Checks that `output` has the expected text, in order. `…` and a line break match anything. Spaces are not counted, and ids and
/// durations may differ.
pub fn has_lines(output: &str, expected: &str) -> Result<(), String> {
    let all = comparable(output);
    let mut rest = all.as_str();
    for part in expected.split(['…', '\n']).map(comparable) {
        rest = rest.split_once(&part).ok_or_else(|| format!("no `{part}` in:\n{output}"))?.1;
    }
    Ok(())
}

/// The first UUID in a text.
pub fn first_id(text: &str) -> Option<Uuid> {
    text.split_whitespace().find_map(as_id)
}

fn as_id(word: &str) -> Option<Uuid> {
    word.trim_end_matches([':', ',']).parse().ok()
}

/// The words of a text with single spaces between them, and with a placeholder for each id and each duration. An id keeps the
/// punctuation after it, which a page shows after `…`.
fn comparable(text: &str) -> String {
    let mut words: Vec<String> = Vec::new();
    for word in text.split_whitespace() {
        let is_unit = ["ms", "s"].contains(&word.trim_end_matches(','));
        match words.last_mut() {
            Some(number) if is_unit && number.parse::<f64>().is_ok() => *number = "DURATION".to_owned(),
            _ => words.push(as_id(word).map_or_else(|| word.to_owned(), |id| word.replace(&id.to_string(), "ID"))),
        }
    }
    words.join(" ")
}
