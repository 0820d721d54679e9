//! Follows the whole tour and the README. The tour edits the shop in this checkout and recompiles it, so `cargo xtask pre-release`
//! runs this program, and nothing else may use the checkout meanwhile.
#![expect(clippy::unwrap_used, reason = "a step of a test that fails is a failed test")]

use std::fs;
use std::os::unix::fs::symlink;

use rig::page::{Block, blocks, has_lines};
use rig::tour::Reader;
use rig::{checkout, until};

/// One test, because both pages use the checkout.
#[tokio::test]
async fn the_tour_and_the_readme_work_as_written() {
    let [tour, readme] = ["docs/tour.md", "README.md"].map(|page| fs::read_to_string(checkout(page)).unwrap());
    Reader::in_the_checkout().follow(&blocks(&tour)).await;
    let [.., explored] = blocks(&tour)[..] else { unreachable!("the tour has blocks") };
    has_lines(explored.code, section(&readme, "What sets it apart")[0].code).unwrap();

    let mut reader = Reader::in_the_checkout();
    has_lines(&reader.enter("cargo mesh demo").await, section(&readme, "The refund")[0].code).unwrap();
    // The first use needs a cluster. The tests of the charts check its command.
    reader.follow(&section(&readme, "Three uses")[1..]).await;

    let beside = reader.dev.home.path().to_owned();
    symlink(checkout(""), beside.join("sagamesh")).unwrap();
    reader.dev.project.root = beside;
    reader.follow(&section(&readme, "Your own project")).await;
    // A tenth of the poster's 19.99 euros.
    until(&reader.dev.database("vouchers").await, "select sum(cents) from voucher", 199).await;
}

fn section<'a>(page: &'a str, title: &str) -> Vec<Block<'a>> {
    blocks(page.split("\n## ").find(|section| section.starts_with(title)).unwrap())
}
