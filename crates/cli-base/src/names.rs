//! Suggests the name that a user meant.

/// The known name that `written` is probably a misspelling of. Case, `_` and `-` do not count.
pub fn nearest<'a>(written: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let plain = |name: &str| name.to_lowercase().replace(['_', '-'], "");
    let written = plain(written);
    let distances = known.into_iter().map(|name| (strsim::damerau_levenshtein(&written, &plain(name)), name));
    distances.min().filter(|(edits, _)| *edits <= (written.len() / 4).clamp(1, 2)).map(|(_, name)| name)
}

/// The advice for a name that is not known: the nearest one, or else all of them.
pub fn advice<'a>(written: &str, known: impl IntoIterator<Item = &'a str>) -> String {
    let known: Vec<&str> = known.into_iter().collect();
    match nearest(written, known.iter().copied()) {
        Some(meant) => format!("did you mean `{meant}`?"),
        None if known.is_empty() => "remove it".to_owned(),
        None => format!("use one of {}", known.join(", ")),
    }
}

/// Rewrites serde's "unknown field `a`, expected one of `b`, `c`" with the nearest key; `None` for another message.
pub fn unknown_key(message: &str) -> Option<String> {
    let (unknown, expected) = message.strip_prefix("unknown field `")?.rsplit_once("`, expected ")?;
    let known: Vec<&str> = expected.split('`').skip(1).step_by(2).collect();
    let nearest = known.iter().min_by_key(|key| strsim::damerau_levenshtein(key, unknown))?;
    let unknown = unknown.escape_debug();
    Some(format!("unknown key `{unknown}`; did you mean `{nearest}`? The keys here are {}", known.join(", ")))
}
