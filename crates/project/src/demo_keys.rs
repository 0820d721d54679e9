//! Checks that each step of a demo has the keys of a request, or those of another team's event.

use std::ops::Range;

use toml_edit::{Document, Item};

use crate::demo_body::items;

const REQUIRED_FOR_A_REQUEST: [&str; 2] = ["service", "path"];
const ONLY_FOR_A_REQUEST: [&str; 5] = ["service", "path", "method", "headers", "seed"];

pub(crate) fn check(text: &str) -> Result<(), (Range<usize>, String)> {
    let document = Document::parse(text).map_err(|error| (error.span().unwrap_or_default(), error.to_string()))?;
    document.get("demo").and_then(|demo| demo.get("requests")).into_iter().flat_map(items).try_for_each(check_step)
}

fn check_step(step: &Item) -> Result<(), (Range<usize>, String)> {
    let has = |key: &&str| step.get(*key).is_some();
    let problem = if has(&"event") {
        ONLY_FOR_A_REQUEST
            .into_iter()
            .find(has)
            .map(|key| format!("a step with `event` sends no request: remove `{key}`"))
    } else {
        let missing = REQUIRED_FOR_A_REQUEST.into_iter().find(|key| !has(key));
        missing.map(|key| format!("missing key `{key}`: a step has `service` and `path`, or else `event`"))
    };
    problem.map_or(Ok(()), |problem| Err((step.span().unwrap_or_default(), problem)))
}
