//! Finds the requirements of the library in the text of a `package.json`, a `pyproject.toml` or a `requirements.txt`.

use std::ops::Range;

use semver::Version;

const PACKAGE: &str = "sagamesh";

/// A version that is required from a registry.
pub(super) struct Requirement {
    pub(super) version: Version,
    at: Range<usize>,
    /// Whether another limit follows, which a new version may contradict.
    is_limited: bool,
}

/// Reads a version that may lack its last numbers, such as `0.3`.
pub(super) fn version(text: &str) -> Option<Version> {
    ["", ".0", ".0.0"].iter().find_map(|zeros| format!("{text}{zeros}").parse().ok())
}

pub(super) fn all(manifest: &str) -> Vec<Requirement> {
    manifest.match_indices(PACKAGE).filter_map(|(start, _)| at(manifest, start)).collect()
}

fn at(manifest: &str, start: usize) -> Option<Requirement> {
    let before = manifest[..start].rsplit('\n').next()?;
    if before.contains('#') || !(before.is_empty() || before.ends_with([' ', '"', '\''])) {
        return None;
    }
    let mut rest = &manifest[start + PACKAGE.len()..];
    if rest.starts_with('[') {
        rest =
            rest[1..].trim_start_matches(|it: char| it.is_alphanumeric() || ", -_".contains(it)).strip_prefix(']')?;
    }
    let number = rest.trim_start_matches([' ', '"', '\'', ':', '(', '=', '^', '~', '>']);
    let operator = &rest[..rest.len() - number.len()];
    let after = number.trim_start_matches(|letter: char| letter.is_ascii_digit() || letter == '.');
    let at = manifest.len() - number.len()..manifest.len() - after.len();
    let is_last = after.trim_start_matches(' ').chars().next().is_none_or(|next| "\n\"');#".contains(next));
    let version = version(&manifest[at.clone()]).filter(|_| operator.contains([':', '=', '>']))?;
    Some(Requirement { version, at, is_limited: !is_last || operator.trim_end().ends_with('>') })
}

/// The manifest with `version` in each requirement; `None` if one has further limits.
pub(super) fn raised(manifest: &str, version: &str) -> Option<String> {
    all(manifest).into_iter().rev().try_fold(manifest.to_owned(), |mut text, requirement| {
        text.replace_range(requirement.at, version);
        (!requirement.is_limited).then_some(text)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_plain_requirement_of_the_library_is_raised() {
        for plain in ["sagamesh==V", "a\nsagamesh[django] >= V # b", r#"{"sagamesh": "^V"}"#, "['sagamesh~=V', 'b']"] {
            assert_eq!(raised(&plain.replace('V', "0.3"), "1.2.3"), Some(plain.replace('V', "1.2.3")));
        }
        for other in ["my-sagamesh==0.3.0", "sagamesh-extras==0.3.0", "# sagamesh==0.3.0", "'on sagamesh 0.3'"] {
            assert_eq!(raised(other, "1.2.3").as_deref(), Some(other));
        }
        for limited in ["sagamesh>=0.3,<0.4", "sagamesh==0.3.0 \\\n --hash=sha256:00", "sagamesh>0.2"] {
            assert_eq!(raised(limited, "1.2.3"), None);
        }
    }

    #[test]
    fn raising_any_text_twice_changes_nothing_more() {
        let pieces = ["sagamesh", "sagamesh==", "0.3", ".", "[", "]", "\"", " ", "\n", "é", ","];
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..2000 {
            let text: String = (0..8).map(|_| pieces[random.usize(..pieces.len())]).collect();
            let Some(once) = raised(&text, "1.2.3") else { continue };
            assert_eq!(raised(&once, "1.2.3").as_ref(), Some(&once), "{text:?}");
        }
    }
}
