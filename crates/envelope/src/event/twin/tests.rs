//! Tests the dual publishing of older major versions.

use serde::{Deserialize, Serialize};

use super::*;
use crate::{EventType, encode, event_type};

/// Version 3 has grams, version 2 kilograms, and version 1 stones.
#[derive(Debug, Serialize, Deserialize)]
struct Weighed {
    grams: Option<u64>,
}

#[derive(Serialize)]
struct InKilograms {
    kilograms: Option<u64>,
}

#[derive(Serialize)]
struct InStones {
    stones: u64,
}

impl Event for Weighed {
    const DOMAIN: &'static str = "scales";
    const NAME: &'static str = "weighed";
    const MAJOR: u16 = 3;
    const REVISION: u16 = 1;
    const TWINS: &'static [Twin<Self>] = &[Twin::of::<InStones>(), Twin::of::<InKilograms>()];

    fn key(&self) -> String {
        "scales".to_owned()
    }
}

impl From<&Weighed> for InKilograms {
    fn from(weighed: &Weighed) -> Self {
        Self { kilograms: weighed.grams.map(|grams| grams / 1_000) }
    }
}

impl From<&Weighed> for InStones {
    fn from(weighed: &Weighed) -> Self {
        Self { stones: weighed.grams.unwrap_or_default() / 6_350 }
    }
}

impl Older for InKilograms {
    type Newer = Weighed;
    const MAJOR: u16 = 2;
    const REVISION: u16 = 4;
}

impl Older for InStones {
    type Newer = Weighed;
    const MAJOR: u16 = 1;
    const REVISION: u16 = 0;
}

#[test]
fn a_dual_published_version_is_encoded_in_its_own_schema() {
    let weighed = Weighed { grams: Some(12_700) };
    let encoded: Vec<_> = Weighed::TWINS
        .iter()
        .map(|version| {
            (version.major(), version.revision(), String::from_utf8(version.encode(&weighed).unwrap()).unwrap())
        })
        .collect();
    assert_eq!(encoded, [(1, 0, r#"{"stones":2}"#.to_owned()), (2, 4, r#"{"kilograms":12}"#.to_owned())]);
    assert_eq!(event_type::<Weighed>(), "scales.weighed.v3");
}

#[test]
fn a_dual_published_version_must_follow_the_json_profile() {
    let weighed = Weighed { grams: None };
    assert!(matches!(Weighed::TWINS[1].encode(&weighed), Err(EncodeError::Null(_))));
    assert!(matches!(encode(&weighed), Err(EncodeError::Null(_))));
}

#[test]
fn dual_published_versions_are_listed_once_oldest_first() {
    let of = |major| Twin::<Weighed> { major, revision: 0, lower: lower::<InStones> };
    assert!(are_in_order::<Weighed>(&[]) && are_in_order(&[of(1)]) && are_in_order(&[of(1), of(2), of(7)]));
    assert!(!are_in_order(&[of(2), of(1)]) && !are_in_order(&[of(1), of(1)]));
    assert_eq!(EventType::of::<Weighed>().major, 3);
}
