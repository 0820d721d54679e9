//! Tells a dead letter from the other deliveries that a service keeps beside them.

use protocol::subscriber::PAUSED;

/// Whether a delivery with this state and reason has failed and waits for a person. One that is parked for a retry, for a pause or
/// behind another goes on without being touched.
pub fn is_dead_letter(state: &str, reason: &str) -> bool {
    state == "dead" || state == "parked" && !["retrying", "behind", PAUSED].contains(&reason)
}
