//! Derives the site's table of contents from the index of the manual, and adapts the links that leave the manual.

use std::collections::{BTreeMap, BTreeSet};

use pulldown_cmark::{Event, Options, Parser, Tag};

use crate::tree::{Tree, beside};

const HOME: &str = "README.md";
const INDEX: &str = "docs/README.md";

/// mdBook's `SUMMARY.md`, with a part for each section of the index. A page that the index leaves out goes below the
/// listed page that is closest to it, as a service's page goes below the shop's.
pub(super) fn summary(tree: &Tree) -> String {
    let pages: BTreeMap<&str, &str> = tree.ending(".md").collect();
    let mut unlisted: BTreeSet<&str> = pages.keys().copied().filter(|path| ![HOME, INDEX].contains(path)).collect();
    let mut parts = vec![("Overview", vec![HOME, INDEX])];
    for section in pages[INDEX].split("\n## ").skip(1) {
        let listed = Parser::new(section).filter_map(|event| match event {
            Event::Start(Tag::Link { dest_url, .. }) => unlisted.take(beside(INDEX, &dest_url).as_str()),
            _ => None,
        });
        parts.push((section.lines().next().unwrap_or_default(), listed.collect()));
    }
    let parent = |path: &str| {
        let listed = parts.iter().flat_map(|(_, listed)| listed.iter().copied());
        listed.filter(|page| path.starts_with(stem(page))).max_by_key(|page| stem(page).len())
    };
    let entry = |path: &str| {
        // The first heading of a file that rustdoc includes is a section, not a title.
        let heading = pages[path].lines().find_map(|line| line.strip_prefix("# "));
        let title = heading.filter(|_| !path.contains("/src/")).unwrap_or(path);
        format!("- [{title}]({path})\n")
    };
    let mut text = "# Summary\n".to_owned();
    for (title, listed) in &parts {
        text += &format!("\n# {title}\n\n");
        for page in listed {
            text += &entry(page);
            let children = unlisted.iter().filter(|path| parent(path) == Some(page));
            text.extend(children.map(|path| format!("  {}", entry(path))));
        }
    }
    text
}

/// The site's `llms.txt`: the title and the first paragraph of the README, and then the parts of the `summary`. It leaves out the files
/// that rustdoc includes, which make sense only there.
pub(super) fn llms_txt(tree: &Tree, summary: &str) -> String {
    let mut paragraphs = tree.files[HOME].split("\n\n");
    let title = paragraphs.next().unwrap_or_default();
    let about = paragraphs.next().unwrap_or_default();
    let summary = String::from_iter(summary.split_inclusive('\n').filter(|entry| !entry.contains("/src/")));
    let parts = summary.trim_start_matches("# Summary\n").replace("\n# ", "\n## ").replace("\n  - ", "\n- ");
    format!("{title}\n\n> {}\n{parts}", about.replace('\n', " "))
}

fn stem(page: &str) -> &str {
    page.trim_end_matches("README.md").trim_end_matches(".md")
}

/// Returns the page for the site, and the files that it needs there, each with the path of its copy. A linked source file
/// gets the ending `.txt`, so that a browser shows it. A link to a folder becomes plain text.
pub(super) fn relink(tree: &Tree, path: &str, page: &str) -> (String, Vec<(String, String)>) {
    let mut text = page.to_owned();
    let mut attachments = Vec::new();
    let events: Vec<_> = Parser::new_ext(page, Options::ENABLE_TABLES).into_offset_iter().collect();
    // Edit from the end, so that the earlier offsets stay valid.
    for (event, span) in events.into_iter().rev() {
        let Event::Start(tag @ (Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. })) = &event else { continue };
        if dest_url.contains([':', '#', '@']) || dest_url.ends_with(".md") {
            continue;
        }
        let file = beside(path, dest_url);
        if matches!(tag, Tag::Image { .. }) {
            attachments.push((file.clone(), file));
            continue;
        }
        let link = &page[span.clone()];
        let label = &link[1..link.rfind("](").or_else(|| link.find(']')).unwrap_or(link.len())];
        if tree.files.contains_key(&file) {
            text.replace_range(span, &format!("[{label}]({dest_url}.txt)"));
            attachments.push((file.clone(), format!("{file}.txt")));
        } else {
            text.replace_range(span, label);
        }
    }
    (text, attachments)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_page_is_listed_once_and_an_unlisted_one_is_below_its_folder() {
        let tree = Tree::of([
            (HOME, "# Home\n\nIt is\nthis.\n\nMore"),
            (INDEX, "# Index\n\n## Run\n\n[a](alerts/README.md), [again](alerts/README.md)"),
            ("docs/alerts/README.md", "# Alerts"),
            ("docs/alerts/lag.md", "# Lag"),
        ]);
        let expected = "# Summary\n\n# Overview\n\n- [Home](README.md)\n- [Index](docs/README.md)\n\n\
                        # Run\n\n- [Alerts](docs/alerts/README.md)\n  - [Lag](docs/alerts/lag.md)\n";
        assert_eq!(summary(&tree), expected);
        let for_models = "# Home\n\n> It is this.\n\n## Overview\n\n- [Home](README.md)\n- [Index](docs/README.md)\n\n\
                          ## Run\n\n- [Alerts](docs/alerts/README.md)\n- [Lag](docs/alerts/lag.md)\n";
        assert_eq!(llms_txt(&tree, expected), for_models);
        assert_eq!(llms_txt(&tree, &format!("{expected}  - [a/src/b.md](a/src/b.md)\n")), for_models);
    }

    #[test]
    fn a_linked_source_is_attached_and_a_folder_is_unlinked() {
        let page = "[a](../src/a.rs) [all](../src) [b](b.md#c) `[d](e)`";
        let (text, attachments) = relink(&Tree::of([("src/a.rs", "")]), INDEX, page);
        assert_eq!(text, "[a](../src/a.rs.txt) all [b](b.md#c) `[d](e)`");
        assert_eq!(attachments, [("src/a.rs".to_owned(), "src/a.rs.txt".to_owned())]);
    }
}
