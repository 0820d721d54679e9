//! Builds the manual as a site with search. Pages keep their paths, so the same links work there and in the repository.

mod api;
mod commands;
mod pages;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;

use crate::tree::{self, Tree, with_folder};

/// The page that the links to the API reference and the help of the subcommands are appended to.
const COMMANDS: &str = "docs/commands.md";

/// Arguments of `cargo xtask site`.
#[derive(Debug, clap::Args)]
pub(crate) struct Site {
    /// Take the reference of the commands from this program [default: build it]
    #[arg(long, value_name = "FILE")]
    meshctl: Option<PathBuf>,
}

impl Site {
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        require_mdbook()?;
        if self.meshctl.is_none() {
            tree::run(&mut tree::cargo(&["build", "--workspace", "--bin", "meshctl"]))?;
        }
        let meshctl = self.meshctl.clone().unwrap_or_else(|| tree::target().join("debug/meshctl"));
        let out = tree::target().join("site");
        build(&meshctl, &out)?;
        println!("{}", out.join("index.html").display());
        Ok(())
    }
}

pub(crate) fn require_mdbook() -> anyhow::Result<()> {
    tree::output(Command::new("mdbook").arg("--version")).map(drop).context("the site needs mdBook on the PATH")
}

/// Replaces the contents of `out` with the site.
pub(crate) fn build(meshctl: &Path, out: &Path) -> anyhow::Result<()> {
    let tree = Tree::read()?;
    let book = sagamesh_testkit::scratch::dir("site")?;
    let staged = |path: &str| with_folder(book.path().join("src").join(path));
    for (path, text) in tree.ending(".md") {
        let (mut text, attachments) = pages::relink(&tree, path, text);
        if path == COMMANDS {
            text += api::LINKS;
            text += &commands::reference(meshctl, &[])?;
        }
        fs::write(staged(path)?, text)?;
        for (file, copy) in attachments {
            fs::copy(tree::root().join(&file), staged(&copy)?).with_context(|| format!("cannot copy {file}"))?;
        }
    }
    let summary = pages::summary(&tree);
    fs::write(staged("SUMMARY.md")?, &summary)?;
    fs::write(book.path().join("book.toml"), include_str!("site/book.toml"))?;
    fs::write(book.path().join("wide.css"), include_str!("site/wide.css"))?;
    tree::run(Command::new("mdbook").arg("build").arg(book.path()).arg("--dest-dir").arg(out))?;
    // llms.txt links to the pages in Markdown, which mdBook leaves out.
    for (path, _) in tree.ending(".md") {
        fs::copy(staged(path)?, with_folder(out.join(path))?)?;
    }
    fs::write(out.join("llms.txt"), pages::llms_txt(&tree, &summary))?;
    api::build(&tree, out)
}
