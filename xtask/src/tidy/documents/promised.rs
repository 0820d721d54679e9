//! Checks that the page of guarantees and the list of their tests have the same entries, and that those tests exist.

use pulldown_cmark::{Event, Parser, Tag, TagEnd};

use super::missing_tests;
use crate::markdown::Located;
use crate::suite::guarantees::{self, FILE};
use crate::tidy::Finding;
use crate::tree::Tree;

/// Every list item of this page is a guarantee, except below [`EXCEPTIONS`].
pub(super) const PAGE: &str = "docs/guarantees.md";
const EXCEPTIONS: &str = "## Not guaranteed";

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let entries = match guarantees::read(tree) {
        Ok(entries) => entries,
        Err(error) => return vec![Finding::new(FILE, 0, format!("{error:#}"))],
    };
    let promised = listed(tree.files.get(PAGE).map(String::as_str).unwrap_or_default());
    let mut findings = Vec::new();
    for (line, text) in &promised {
        if !entries.iter().any(|entry| entry.text == *text && !entry.tests.is_empty()) {
            findings.push(Finding::new(PAGE, *line, format!("this guarantee has no test: list one in {FILE}")));
        }
    }
    for entry in &entries {
        if !promised.iter().any(|(_, text)| *text == entry.text) {
            findings.push(Finding::new(FILE, entry.line, format!("{PAGE} has no guarantee with this text")));
        }
        findings.extend(missing_tests(tree, FILE, &entry.tests));
    }
    findings
}

/// The guarantees of the page, without markup.
fn listed(page: &str) -> Vec<Located<String>> {
    let mut items = Vec::new();
    let mut is_promised = true;
    let mut events = Parser::new(page).into_offset_iter();
    while let Some((event, span)) = events.next() {
        match event {
            Event::Start(Tag::Heading { .. }) => is_promised = page[span].trim() != EXCEPTIONS,
            Event::Start(Tag::Item) if is_promised => {
                let line = page[..span.start].matches('\n').count() + 1;
                let inside = events.by_ref().take_while(|(event, _)| *event != Event::End(TagEnd::Item));
                items.push((line, inside.filter_map(|(event, _)| plain(event)).collect::<String>()));
            }
            _ => {}
        }
    }
    items
}

fn plain(event: Event<'_>) -> Option<String> {
    match event {
        Event::Text(text) | Event::Code(text) => Some(text.into_string()),
        Event::SoftBreak => Some(" ".to_owned()),
        _ => None,
    }
}
