//! Reads the preference `wait` from `Prefer` headers.

use axum::http::HeaderMap;

/// Proxies commonly end a request that is silent for longer.
pub(super) const SECONDS_MAX: u64 = 60;

/// The seconds to wait, if any. As RFC 7240 requires, only the first `wait` counts, and one that is not understood is ignored.
pub(super) fn wait_seconds(headers: &HeaderMap) -> Option<u64> {
    let lines = headers.get_all("prefer").iter().filter_map(|line| line.to_str().ok());
    let value = lines.flat_map(preferences).find_map(|preference| {
        let (name, value) = preference.split(';').next()?.split_once('=')?;
        name.trim().eq_ignore_ascii_case("wait").then(|| value.trim().trim_matches('"'))
    })?;
    let add_digit = |seconds: u64, digit: char| Some((seconds * 10 + u64::from(digit.to_digit(10)?)).min(SECONDS_MAX));
    value.chars().try_fold(0, add_digit).filter(|seconds| *seconds > 0)
}

/// Splits a line at the commas outside quoted strings.
fn preferences(line: &str) -> impl Iterator<Item = &str> {
    let mut is_quoted = false;
    let mut is_escaped = false;
    line.split(move |character| {
        is_quoted ^= character == '"' && !is_escaped;
        is_escaped = is_quoted && character == '\\' && !is_escaped;
        character == ',' && !is_quoted
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    fn seconds(lines: &str) -> Option<u64> {
        wait_seconds(&lines.lines().map(|line| ("prefer".parse().unwrap(), line.parse().unwrap())).collect())
    }

    #[test]
    fn the_first_wait_counts_and_a_malformed_one_is_ignored() {
        for lines in ["wait=5", "respond-async, WAIT = \"5\"; x=1", "wait=5, wait=9", "return=minimal\nwait=05"] {
            assert_eq!(seconds(lines), Some(5), "{lines}");
        }
        for lines in ["", "wait", "wait=", "wait=0", "wait=-1", "wait=1.5", "await=5", "x; wait=5"] {
            assert_eq!(seconds(lines), None, "{lines}");
        }
        assert_eq!(seconds("wait=99999999999999999999999999"), Some(60));
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn a_quoted_string_neither_hides_nor_supplies_a_wait(text in r#"(,|;|wait=7|\\"|\\\\| ){0,8}"#, wait in 1..99_u64) {
            prop_assert_eq!(seconds(&format!("note=\"{text}\", wait={wait}")), Some(wait.min(60)));
        }
    }
}
