//! Asks git what has changed, so that CI can leave out what a change cannot affect.

use std::path::Path;
use std::process::Command;

use crate::tree;

/// Runs git in the repository.
pub(crate) fn git(arguments: &[&str]) -> anyhow::Result<String> {
    git_in(&tree::root(), arguments)
}

fn git_in(repository: &Path, arguments: &[&str]) -> anyhow::Result<String> {
    tree::output(Command::new("git").args(arguments).current_dir(repository))
}

/// The files that differ from the commit `base`, committed or not.
pub(crate) fn since(repository: &Path, base: &str) -> anyhow::Result<Vec<String>> {
    let tracked = git_in(repository, &["diff", "--name-only", "--no-renames", "-z", base, "--"])?;
    let new = git_in(repository, &["ls-files", "--others", "--exclude-standard", "-z"])?;
    Ok(tracked.split_terminator('\0').chain(new.split_terminator('\0')).map(str::to_owned).collect())
}

/// The commit after which only Markdown has changed, if that is certain. That commit is `base`, or else the one at which this
/// branch left its upstream. A checkout that has neither, or that equals its upstream, does not show what is new.
pub(crate) fn only_markdown_since(repository: &Path, base: Option<&str>) -> anyhow::Result<Option<String>> {
    let upstream = || git_in(repository, &["merge-base", "HEAD", "@{upstream}"]).ok().map(|it| it.trim().to_owned());
    let Some(base) = base.map(str::to_owned).or_else(upstream) else { return Ok(None) };
    let changed = since(repository, &base)?;
    let is_only_markdown = !changed.is_empty() && changed.iter().all(|path| path.ends_with(".md"));
    Ok(is_only_markdown.then_some(base))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn commit(repository: &Path, file: &str) -> String {
        std::fs::write(repository.join(file), file).unwrap();
        git_in(repository, &["add", file]).unwrap();
        let author = ["-c", "user.name=test", "-c", "user.email=test@example.com", "-c", "commit.gpgsign=false"];
        git_in(repository, &[&author[..], &["commit", "--no-verify", "--message", file]].concat()).unwrap();
        git_in(repository, &["rev-parse", "HEAD"]).unwrap().trim().to_owned()
    }

    #[test]
    fn a_change_counts_as_markdown_only_against_a_known_base() {
        let folder = sagamesh_testkit::scratch::dir("repository").unwrap();
        let repository = folder.path();
        let only_markdown = |base| only_markdown_since(repository, base).unwrap();
        git_in(repository, &["init"]).unwrap();
        let first = commit(repository, "first.rs");
        let second = commit(repository, "second.rs");
        commit(repository, "README.md");
        assert_eq!(only_markdown(Some(&second)), Some(second.clone()));
        assert_eq!(only_markdown(Some(&first)), None, "an earlier commit changed code");
        assert_eq!(only_markdown(None), None, "the branch has no upstream");

        git_in(repository, &["branch", "upstream"]).unwrap();
        git_in(repository, &["branch", "--set-upstream-to", "upstream"]).unwrap();
        assert_eq!(only_markdown(None), None, "the upstream already has the change");
        commit(repository, "guide.md");
        assert!(only_markdown(None).is_some());
        std::fs::write(repository.join("new.rs"), "").unwrap();
        assert_eq!(only_markdown(None), None, "code that is not committed counts too");
    }
}
