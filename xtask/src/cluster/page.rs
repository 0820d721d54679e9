//! Reads the command blocks of `docs/install.md` and the pages in `docs/install/`, as if they were one page.

use std::collections::BTreeMap;
use std::fs;

use anyhow::{Context, anyhow, ensure};
use pulldown_cmark::{CodeBlockKind, Event, Parser, Tag};

use crate::tree;

/// The start of each page's path.
const PAGES: &str = "docs/install";
/// The sections whose commands no stage runs.
const NOT_RUN: [&str; 3] = [
    // It needs an image builder and a registry.
    "From a checkout",
    // `given` provides the databases, without an operator.
    "Create the databases",
    "Databases for production",
];
/// The page operates the project `travel` and the team `reports`. These replacements, in order, give the commands for the shop
/// and the team `loyalty`.
const SHOP_NAMES: [(&str, &str); 11] = [
    ("--namespace travel", "--namespace shop"),
    ("mesh-toolbox", "shop-mesh-toolbox"),
    ("upgrade mesh mesh-", "upgrade shop shop-"),
    ("history trips", "history shop"),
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
    pub(super) project_trial: [String; 4],
    pub(super) project: [String; 4],
    pub(super) own_chart: [String; 1],
}

pub(super) type Sections = BTreeMap<String, Vec<String>>;

impl Page {
    pub(super) fn read() -> anyhow::Result<Self> {
        Self::of(install_blocks()?)
    }

    pub(super) fn read_for_shop() -> anyhow::Result<Self> {
        let mut sections = install_blocks()?;
        for (written, replacement) in SHOP_NAMES {
            ensure!(
                sections.values().flatten().any(|block| block.contains(written)),
                "no page in {PAGES} has `{written}`"
            );
            for block in sections.values_mut().flatten() {
                *block = block.replace(written, replacement);
            }
        }
        Self::of(sections)
    }

    fn of(mut sections: Sections) -> anyhow::Result<Self> {
        let page = Self {
            unpack: take(&mut sections, &["From a release"])?,
            trial: take(&mut sections, &["Install the trial", "Place an order", "Remove the trial"])?,
            production: take(&mut sections, &["The shop in production"])?,
            meshctl: take(&mut sections, &["Run meshctl"])?,
            team: take(&mut sections, &["Add a team's service"])?,
            upgrade: take(&mut sections, &["Upgrade the mesh", "Upgrade the services", "Roll back"])?,
            rotation: take(&mut sections, &["Replace a key"])?,
            renewal: take(&mut sections, &["Renew the certificates"])?,
            uninstall: take(&mut sections, &["Uninstall"])?,
            project_trial: take(&mut sections, &["Try the project"])?,
            project: take(&mut sections, &["Build the images", "Install the mesh", "Install the services"])?,
            own_chart: take(&mut sections, &["Install your chart"])?,
        };
        take::<{ NOT_RUN.len() }>(&mut sections, &NOT_RUN)?;
        // A system test runs this page, which needs no cluster.
        sections.remove("Without Kubernetes");
        sections.remove("Admit another team");
        ensure!(sections.is_empty(), "no stage runs these sections of {PAGES}: {:?}", sections.keys());
        Ok(page)
    }
}

/// Removes the sections with these headings, and returns their blocks in that order.
fn take<const N: usize>(sections: &mut Sections, headings: &[&str]) -> anyhow::Result<[String; N]> {
    let mut blocks = Vec::new();
    for heading in headings {
        blocks.extend(sections.remove(*heading).with_context(|| format!("{PAGES} has no block under `{heading}`"))?);
    }
    blocks
        .try_into()
        .map_err(|blocks: Vec<_>| anyhow!("{PAGES} has {} blocks under {headings:?}, not {N}", blocks.len()))
}

pub(super) fn install_pages() -> anyhow::Result<Vec<String>> {
    Ok(tree::paths()?.into_iter().filter(|path| path.starts_with(PAGES)).collect())
}

/// The shell blocks of all pages, by the heading above them.
fn install_blocks() -> anyhow::Result<Sections> {
    let mut sections = Sections::new();
    for page in install_pages()? {
        for (heading, found) in blocks(&page, "sh")? {
            sections.entry(heading).or_default().extend(found);
        }
    }
    Ok(sections)
}

/// A page's blocks in one language, by the heading above them.
pub(super) fn blocks(page: &str, language: &str) -> anyhow::Result<Sections> {
    let text = fs::read_to_string(tree::root().join(page)).with_context(|| format!("cannot read {page}"))?;
    let content = |event| if let Event::Text(text) = event { Some(text.into_string()) } else { None };
    let mut sections = Sections::new();
    let mut heading = String::new();
    let mut events = Parser::new(&text);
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
    fn the_stages_run_every_block_of_the_pages() {
        super::Page::read().unwrap();
        super::Page::read_for_shop().unwrap();
    }
}
