//! Tests that JSON keeps its numbers as they were written.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

/// Compact JSON text with numbers of any length, and fields in any order and repeated.
fn text() -> impl Strategy<Value = String> {
    let number = "-?(0|[1-9][0-9]{0,30})(\\.[0-9]{1,30})?([eE][+-]?[0-9]{1,3})?";
    let leaf = prop_oneof![number, "null|true|false", "\"[a-zü0-9 ]{0,4}\""];
    leaf.prop_recursive(4, 24, 4, |inner| {
        let field = ("[abc]", inner.clone()).prop_map(|(name, value)| format!("\"{name}\":{value}"));
        prop_oneof![
            proptest::collection::vec(inner, 0..4).prop_map(|items| format!("[{}]", items.join(","))),
            proptest::collection::vec(field, 0..4).prop_map(|fields| format!("{{{}}}", fields.join(","))),
        ]
    })
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn json_is_written_as_it_was_read(text in text()) {
        let json = Json::parse(text.as_bytes()).unwrap();
        prop_assert_eq!(serde_json::from_str::<Json>(&format!(" {json:#}\n")).unwrap().to_string(), text);
    }
}

#[test]
fn broken_and_very_deep_json_is_an_error() {
    let deep = "[".repeat(1_000) + &"]".repeat(1_000);
    for text in ["", "{", "01", "1 2", r#"["\ud800"]"#, &deep] {
        assert!(Json::parse(text.as_bytes()).is_err(), "{text}");
    }
}

#[test]
fn numbers_are_compared_by_their_exact_value() {
    for (one, other) in [("1.50", "15e-1"), ("100", "1E+2"), ("0", "-0.0e5"), ("-0.010", "-1e-2"), ("1", "1.0")] {
        assert!(same_number(one, other), "{one} {other}");
    }
    let close = [("1.123456789012345678", "1.123456789012345679"), ("18446744073709551616", "18446744073709551617")];
    for (one, other) in close.into_iter().chain([("1", "-1"), ("10", "1"), ("0.1", "0.01"), ("1e-999", "0")]) {
        assert!(!same_number(one, other), "{one} {other}");
    }
}
