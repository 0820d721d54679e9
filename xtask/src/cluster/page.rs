//! Reads the command blocks of `docs/install.md`.

use std::collections::BTreeMap;
use std::fs;

use anyhow::{Context, anyhow, ensure};
use pulldown_cmark::{CodeBlockKind, Event, Parser, Tag};

use crate::tree;

pub(super) const PAGE: &str = "docs/install.md";
/// The section whose commands need an operator.
const NOT_RUN: &str = "Databases";
/// The page operates the project `travel` and the team `reports`. These replacements, in order, give the commands for the shop
/// and the team `loyalty`.
const SHOP_NAMES: [(&str, &str); 10] = [
    ("--namespace travel", "--namespace shop"),
    ("mesh-toolbox", "shop-mesh-toolbox"),
    ("upgrade mesh mesh-", "upgrade shop shop-"),
    ("rollback trips", "rollback shop --timeout 10m"),
    ("uninstall trips flights hotels mesh", "uninstall shop"),
    ("keys trips", "keys orders"),
    ("--project reports", "--project source/examples/loyalty"),
    ("--values reports", "--values source/examples/loyalty"),
    ("reports", "loyalty"),
    // On a busy node, a capture of every order takes minutes.
    ("capture --since", "capture --sample 3 --since"),
];

/// The blocks of all other sections. Reading fails if the page has more or fewer, so that no block is skipped unnoticed.
pub(super) struct Page {
    pub(super) unpack: [String; 1],
    pub(super) trial: [String; 5],
    pub(super) production: [String; 1],
    pub(super) meshctl: [String; 3],
    pub(super) team: [String; 2],
    pub(super) upgrade: [String; 3],
    pub(super) rotation: [String; 3],
    pub(super) renewal: [String; 3],
    pub(super) uninstall: [String; 1],
    pub(super) project: [String; 3],
}

type Sections = BTreeMap<String, Vec<String>>;

impl Page {
    pub(super) fn read() -> anyhow::Result<Self> {
        Self::of(blocks(PAGE, "sh")?)
    }

    pub(super) fn read_for_shop() -> anyhow::Result<Self> {
        let mut sections = blocks(PAGE, "sh")?;
        for (written, replacement) in SHOP_NAMES {
            ensure!(sections.values().flatten().any(|block| block.contains(written)), "{PAGE} has no `{written}`");
            for block in sections.values_mut().flatten() {
                *block = block.replace(written, replacement);
            }
        }
        Self::of(sections)
    }

    fn of(mut sections: Sections) -> anyhow::Result<Self> {
        let page = Self {
            unpack: take(&mut sections, "Unpack the release")?,
            trial: take(&mut sections, "Try the example shop")?,
            production: take(&mut sections, "The shop in production")?,
            meshctl: take(&mut sections, "Run meshctl")?,
            team: take(&mut sections, "A team's service")?,
            upgrade: take(&mut sections, "Upgrade and roll back")?,
            rotation: take(&mut sections, "Replace a key")?,
            renewal: take(&mut sections, "Renew the certificates")?,
            uninstall: take(&mut sections, "Uninstall")?,
            project: take(&mut sections, "Your own project")?,
        };
        sections.remove(NOT_RUN);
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
        super::Page::read_for_shop().unwrap();
    }
}
