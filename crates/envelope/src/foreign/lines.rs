//! Reads and edits a list of headers by name, in any case.

use crate::percent;

pub(crate) type Headers = Vec<(String, String)>;

pub(super) fn raw_value<'a>(lines: &'a Headers, wanted: &str) -> Option<&'a str> {
    lines.iter().find(|(name, _)| name.eq_ignore_ascii_case(wanted)).map(|(_, value)| value.as_str())
}

/// The decoded value. None if it is absent, empty or undecodable.
pub(super) fn value(lines: &Headers, name: &str) -> Option<String> {
    percent::decode(raw_value(lines, name)?).ok().filter(|value| !value.is_empty()).map(Into::into)
}

/// Adds the header, unless there is one of this name.
pub(super) fn set_default(lines: &mut Headers, name: &str, value: &str) {
    if raw_value(lines, name).is_none() {
        lines.push((name.to_owned(), percent::encode(value)));
    }
}

pub(super) fn remove(lines: &mut Headers, name: &str) {
    lines.retain(|(known, _)| !known.eq_ignore_ascii_case(name));
}

/// Renames a header, replacing any that has the new name.
pub(super) fn rename(lines: &mut Headers, from: &str, to: &str) {
    remove(lines, to);
    for (name, _) in lines.iter_mut().filter(|(name, _)| name.eq_ignore_ascii_case(from)) {
        to.clone_into(name);
    }
}
