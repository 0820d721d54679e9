//! Takes secrets out of the text of a handler's error, and personal values out of its line in the log.
//!
//! The stored text keeps personal values, since an operator needs them and `meshctl erase` reaches them. Nothing reaches a log,
//! and a subscriber may not know which fields its publisher has marked. So a log quotes none of the handler's input.
//! `libraries/redaction-cases.json` holds both libraries to the same rules.

use std::sync::LazyLock;

use capture::personal::{PersonalValues, Scope};
use regex::Regex;

const REDACTED: &str = "[redacted]";
/// Stands for a value that a log must not have.
pub(crate) const MASKED: &str = "[masked]";

const SECRET_NAME: &str = concat!(
    r"(?:passw(?:or)?d|passphrase|secret|credentials?|authorization|token|(?:api|access|secret|private).?key",
    r"|cv[cv]2?|(?:\b|_)(?:pin|otp|iban|ssn)|(?:card|account).?number)"
);
/// A shorter value of a variable is more likely a setting, and would be found in other words.
const SECRET_BYTES_MIN: usize = 8;

/// The text after the first group of each pattern is redacted, up to a second group.
static SECRETS: LazyLock<Vec<Regex>> = LazyLock::new(|| {
    let patterns = [
        // A refused row, and the parameters of its statement.
        r"(Failing row contains |\[parameters: |\bKey \([^)]*\)=).*",
        // A URL's password.
        r#"(://[^\s/:"']*:)[^\s/"']*(@)"#,
        // All of a URL after its host, since a key may also be a part of the path.
        r#"(://[^\s/?#"'<>]+[/?#]|\burl: /)[^\s"'<>]*[^\s"'<>).,:;]"#,
        r#"([?&][\w.%-]+=)[^\s&"'<>)]+"#,
        r"(\bbearer |authorization\W{1,4}basic )[\w.~+/=-]{8,}",
        r#"(NAME\\?["']?\s*[:=]\s*\\?")[^"]+"#,
        r#"(NAME\\?["']?\s*[:=]\s*\\?')[^']+"#,
        r#"(NAME=)[^\s&"',;)]+"#,
        // After a colon, a plain word is the rest of a sentence.
        r#"(NAME["']?(?: provided)?: )[^\s"',;)]*[\d_-][^\s"',;)]*"#,
    ];
    patterns.iter().map(|pattern| compiled(&pattern.replace("NAME", SECRET_NAME))).collect()
});
static SECRET_VARIABLE: LazyLock<Regex> =
    LazyLock::new(|| compiled(r"(?:passw(?:or)?d|passphrase|secret|credentials?|tokens?|key)$"));
static MAIL_ADDRESS: LazyLock<Regex> = LazyLock::new(|| compiled(r"[\w.+-]+@(?:[\w-]+\.)+[a-z]{2,}"));

#[expect(clippy::expect_used, reason = "the patterns are constant, and the shared cases use each")]
fn compiled(pattern: &str) -> Regex {
    Regex::new(&format!("(?i){pattern}")).expect("a valid pattern")
}

/// The text without what looks like a credential, and without the values of the process's secret variables.
pub(crate) fn without_secrets(text: &str) -> String {
    let variables =
        std::env::vars_os().filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
    redact(text, variables)
}

fn redact(text: &str, variables: impl IntoIterator<Item = (String, String)>) -> String {
    let mut text = text.to_owned();
    for (name, value) in variables {
        let is_path = value.starts_with('/');
        if value.len() >= SECRET_BYTES_MIN && !is_path && SECRET_VARIABLE.is_match(&name) {
            text = text.replace(&value, REDACTED);
        }
    }
    let replacement = format!("${{1}}{REDACTED}${{2}}");
    SECRETS.iter().fold(text, |text, pattern| pattern.replace_all(&text, replacement.as_str()).into_owned())
}

/// The text of an error for the log: without secrets, mail addresses, and the values in the JSON `input` other than `key`.
pub(crate) fn for_log(text: &str, input: &[u8], key: &str) -> String {
    let text = PersonalValues::of_all_fields(input, key).mask(&without_secrets(text), Scope::Text);
    MAIL_ADDRESS.replace_all(&text, MASKED).into_owned()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde::Deserialize;
    use serde_json::Value;

    use super::*;
    use crate::base::shared_cases;

    #[derive(Deserialize)]
    struct Case {
        text: String,
        #[serde(default)]
        variables: BTreeMap<String, String>,
        #[serde(default)]
        input: Value,
        expected: String,
    }

    #[test]
    fn the_shared_cases_of_redaction_hold() {
        for case in shared_cases::read::<Case>("redaction-cases.json", "secrets") {
            assert_eq!(redact(&case.text, case.variables), case.expected);
            assert_eq!(redact(&case.expected, []), case.expected, "a sidecar redacts a library's text again");
        }
        for case in shared_cases::read::<Case>("redaction-cases.json", "logs") {
            assert_eq!(for_log(&case.text, case.input.to_string().as_bytes(), "order-1"), case.expected);
        }
    }
}
