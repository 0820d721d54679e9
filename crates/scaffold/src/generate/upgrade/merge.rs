//! Merges the changes of a template into a file that was generated from it, and perhaps edited since.

use std::path::Path;

use super::RELEASED;
use super::draft::hunks;
use crate::generate::fill;

pub(super) struct Merge<'a> {
    /// The template from which the file most likely came.
    base: String,
    ours: &'a str,
    current: String,
}

impl<'a> Merge<'a> {
    /// `name` is the path of the template `current` in `templates/`, and `ours` the text of the file.
    pub(super) fn new(name: &str, current: &str, ours: &'a str, values: &[(&str, &str)]) -> Self {
        let released = RELEASED.dirs().filter_map(|it| it.get_file(it.path().join(name))?.contents_utf8());
        // The first of equally close texts wins, and then there is nothing to merge.
        let candidates = [current].into_iter().chain(released).map(|template| filled_like(ours, template, values));
        let base = candidates.min_by_key(|text| only_in(text, ours).count() + only_in(ours, text).count());
        Self { base: base.unwrap_or_default(), ours, current: filled_like(ours, current, values) }
    }

    /// Whether so little of the template is left that the file counts as the user's own.
    pub(super) fn is_rewritten(&self) -> bool {
        only_in(&self.base, self.ours).count() * 2 > self.base.lines().count()
    }

    /// The merged text; `None` if the user has to merge.
    pub(super) fn merged(&self, file: &Path) -> Option<String> {
        if self.base == self.current {
            return Some(self.ours.to_owned());
        }
        let by_position = diffy::merge(&self.base, self.ours, &self.current).ok().filter(|_| !self.is_rewritten());
        match file.extension().and_then(|extension| extension.to_str()) {
            // With hashes, pip refuses any requirement that has none.
            Some("txt") if !self.ours.contains("--hash") => by_position.or_else(|| Some(self.as_sets())),
            // Both sides may have added the same table in different places.
            Some("toml") => by_position.filter(|text| text.parse::<toml::Table>().is_ok()),
            _ => by_position,
        }
    }

    /// Merges lists of requirements, whose order means nothing.
    fn as_sets(&self) -> String {
        let dropped = Vec::from_iter(only_in(&self.base, &self.current));
        let kept = self.ours.lines().filter(|line| !dropped.contains(line));
        let added = only_in(&self.current, &self.base).filter(|line| self.ours.lines().all(|ours| ours != *line));
        kept.chain(added).flat_map(|line| [line, "\n"]).collect()
    }

    /// How the template has changed.
    pub(super) fn diff(&self) -> String {
        hunks(&self.base, &self.current)
    }
}

fn only_in<'a>(text: &'a str, other: &'a str) -> impl Iterator<Item = &'a str> {
    text.lines().filter(|line| other.lines().all(|known| known != *line))
}

/// Fills a template in. A line with a placeholder is taken from `ours` if it is there, since names may have changed.
fn filled_like(ours: &str, template: &str, values: &[(&str, &str)]) -> String {
    let our_line = |line: &str| {
        let (start, _) = line.split_once("{{").filter(|(start, _)| !start.is_empty())?;
        let (_, end) = line.rsplit_once("}}")?;
        ours.lines().find(|ours| ours.starts_with(start) && ours.ends_with(end))
    };
    template.lines().map(|line| our_line(line).map_or_else(|| fill(line, values), str::to_owned) + "\n").collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn merged(file: &str, ours: &str) -> Option<String> {
        let merge = Merge { base: "a\nb\nc\nd\n".to_owned(), ours, current: "a\nb\nc\nnew\n".to_owned() };
        merge.merged(Path::new(file))
    }

    #[test]
    fn an_edit_is_kept_and_a_conflict_is_left_to_the_user_except_among_requirements() {
        assert_eq!(merged("Dockerfile", "ours\nb\nc\nd\n").as_deref(), Some("ours\nb\nc\nnew\n"));
        assert_eq!(merged("Dockerfile", "a\nb\nc\nours\n"), None);
        assert_eq!(merged("requirements.txt", "a\nb\nc\nours\n").as_deref(), Some("a\nb\nc\nours\nnew\n"));
    }
}
