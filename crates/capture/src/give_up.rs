//! The stored form of an outside call that gave up. It takes the place of the call's result, so it is as final as a result,
//! and captures hold it like one.

use serde_json::{Value, json};

/// Follows [`NO_CALL_RESULT`](crate::protocol::NO_CALL_RESULT) in the error of a call that has a function for giving up.
pub const POSSIBLE: &str = " (the call can give up)";

const FIELD: &str = "mesh.gave_up";

/// The result of a call that gave up after this error.
pub fn result(error: &str) -> Value {
    json!({ FIELD: error })
}

/// The last error, if this JSON text is such a result.
pub fn error_in(result: &str) -> Option<String> {
    serde_json::from_str::<Value>(result).ok()?.get(FIELD)?.as_str().map(str::to_owned)
}
