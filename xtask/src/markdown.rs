//! Extracts the parts of a Markdown page that the checks need.

use std::ops::Range;

use pulldown_cmark::{Event, HeadingLevel, Options, Parser, Tag, TagEnd};

/// A part of a page and the line, from 1, on which it begins.
pub(crate) type Located<T> = (usize, T);

/// A parsed page.
#[derive(Debug, Default)]
pub(crate) struct Page {
    /// The targets of links, images and link definitions.
    pub(crate) links: Vec<Located<String>>,
    /// The code spans of the form `path/file.rs::name`, as file and name.
    pub(crate) test_references: Vec<Located<(String, String)>>,
    pub(crate) headings: Vec<Located<(HeadingLevel, String)>>,
    /// The rows of all tables, each with the text of its table's header.
    pub(crate) rows: Vec<Located<String>>,
    /// Each comment `<!-- from: path -->`, as the path and the code block that follows it, if one does.
    pub(crate) quotes: Vec<Located<(String, Option<String>)>>,
}

impl Page {
    pub(crate) fn parse(source: &str) -> Self {
        let breaks: Vec<usize> = source.match_indices('\n').map(|(offset, _)| offset).collect();
        let line_of = |span: &Range<usize>| breaks.partition_point(|offset| *offset < span.start) + 1;
        let parser = Parser::new_ext(source, Options::ENABLE_TABLES);
        let definitions = parser.reference_definitions().iter();
        let links = definitions.map(|(_, link)| (line_of(&link.span), link.dest.to_string())).collect();
        let mut page = Self { links, ..Self::default() };
        let (events, spans): (Vec<_>, Vec<_>) = parser.into_offset_iter().unzip();
        let mut header = String::new();
        for (index, event) in events.iter().enumerate() {
            let line = line_of(&spans[index]);
            let rest = &events[index..];
            match event {
                // A link with an id is checked at its definition.
                Event::Start(Tag::Link { dest_url, id, .. } | Tag::Image { dest_url, id, .. }) if id.is_empty() => {
                    page.links.push((line, dest_url.to_string()));
                }
                Event::Code(span) => page.test_references.extend(test_reference(span).map(|test| (line, test))),
                Event::Start(Tag::Heading { level, .. }) => {
                    page.headings.push((line, (*level, text(rest, TagEnd::Heading(*level)))));
                }
                Event::Start(Tag::TableHead) => header = text(rest, TagEnd::TableHead),
                Event::Start(Tag::TableRow) => page.rows.push((line, header.clone())),
                Event::Html(html) | Event::InlineHtml(html) => {
                    page.quotes.extend(quote(html, &rest[1..]).map(|quote| (line, quote)));
                }
                _ => {}
            }
        }
        page
    }

    /// Whether one of these lines names a test.
    pub(crate) fn names_a_test(&self, lines: Range<usize>) -> bool {
        self.test_references.iter().any(|(line, _)| lines.contains(line))
    }

    /// The fragments that links can point at: the headings, as GitHub spells them.
    pub(crate) fn anchors(&self) -> Vec<String> {
        let slug = |heading: &str| -> String {
            let kept = heading.chars().filter(|c| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_'));
            kept.flat_map(char::to_lowercase).map(|c| if c == ' ' { '-' } else { c }).collect()
        };
        let slugs: Vec<String> = self.headings.iter().map(|(_, (_, heading))| slug(heading)).collect();
        let numbered = |(index, slug): (usize, &String)| match slugs[..index].iter().filter(|s| *s == slug).count() {
            0 => slug.clone(),
            earlier => format!("{slug}-{earlier}"),
        };
        slugs.iter().enumerate().map(numbered).collect()
    }
}

/// The text of the events up to `end`, without markup.
fn text(events: &[Event<'_>], end: TagEnd) -> String {
    let inside = events.iter().take_while(|event| **event != Event::End(end));
    inside
        .filter_map(|event| if let Event::Text(text) | Event::Code(text) = event { Some(&**text) } else { None })
        .collect()
}

fn test_reference(span: &str) -> Option<(String, String)> {
    let (file, name) = span.split_once(".rs::")?;
    Some((format!("{file}.rs"), name.rsplit("::").next()?.to_owned()))
}

fn quote(html: &str, following: &[Event<'_>]) -> Option<(String, Option<String>)> {
    let path = html.trim().strip_prefix("<!-- from: ")?.trim_end_matches("-->").trim();
    let is_code = matches!(following, [Event::End(TagEnd::HtmlBlock), Event::Start(Tag::CodeBlock(_)), ..]);
    Some((path.to_owned(), is_code.then(|| text(following, TagEnd::CodeBlock))))
}
