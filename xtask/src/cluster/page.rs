//! Reads the command blocks of `docs/install.md`.

use std::collections::BTreeMap;
use std::fs;

use anyhow::{Context, anyhow, ensure};
use pulldown_cmark::{CodeBlockKind, Event, Parser, Tag};

use crate::tree;

pub(super) const PAGE: &str = "docs/install.md";
/// The sections whose commands need a registry or an operator.
const NOT_RUN: [&str; 3] = ["Images", "Databases", "Other setups"];

/// The blocks of all other sections. Reading fails if the page has more or fewer, so that no block is skipped unnoticed.
pub(super) struct Page {
    pub(super) trial: [String; 4],
    pub(super) production: [String; 1],
    pub(super) meshctl: [String; 3],
    pub(super) team: [String; 2],
    pub(super) upgrade: [String; 2],
    pub(super) rotation: [String; 3],
    pub(super) renewal: [String; 3],
    pub(super) uninstall: [String; 1],
    pub(super) project: [String; 3],
}

type Sections = BTreeMap<String, Vec<String>>;

impl Page {
    pub(super) fn read() -> anyhow::Result<Self> {
        let mut sections = blocks(PAGE, "sh")?;
        let page = Self {
            trial: take(&mut sections, "A trial on one node")?,
            production: take(&mut sections, "Production")?,
            meshctl: take(&mut sections, "Run meshctl")?,
            team: take(&mut sections, "A team's service")?,
            upgrade: take(&mut sections, "Upgrade and roll back")?,
            rotation: take(&mut sections, "Replace a key")?,
            renewal: take(&mut sections, "Renew the certificates")?,
            uninstall: take(&mut sections, "Uninstall")?,
            project: take(&mut sections, "Your own project")?,
        };
        sections.retain(|heading, _| !NOT_RUN.contains(&heading.as_str()));
        ensure!(sections.is_empty(), "no stage runs these sections of {PAGE}: {:?}", sections.keys());
        Ok(page)
    }
}

fn take<const N: usize>(sections: &mut Sections, heading: &str) -> anyhow::Result<[String; N]> {
    let blocks = sections.remove(heading).unwrap_or_default();
    blocks.try_into().map_err(|blocks: Vec<_>| anyhow!("{PAGE} has {} blocks under `{heading}`, not {N}", blocks.len()))
}

/// A page's blocks in one language, by the heading above them.
pub(super) fn blocks(page: &str, language: &str) -> anyhow::Result<Sections> {
    let text = fs::read_to_string(tree::root().join(page)).with_context(|| format!("cannot read {page}"))?;
    let content = |event| if let Event::Text(text) = event { Some(text.into_string()) } else { None };
    let (mut sections, mut heading, mut events) = (Sections::new(), String::new(), Parser::new(&text));
    while let Some(event) = events.next() {
        match event {
            Event::Start(Tag::Heading { .. }) => heading = events.by_ref().map_while(content).collect(),
            Event::Start(Tag::CodeBlock(CodeBlockKind::Fenced(found))) if *found == *language => {
                sections.entry(heading.clone()).or_default().push(events.by_ref().map_while(content).collect());
            }
            _ => {}
        }
    }
    Ok(sections)
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_stages_run_every_block_of_the_page() {
        super::Page::read().unwrap();
    }
}
