//! Lets real time pass, which only a system test may do.

use std::time::Duration;

use testkit::wait;

use crate::world::PATIENCE;

/// Waits for `time`, so that a test can assert that something did not happen.
pub(crate) async fn elapse(time: Duration) {
    let begun = tokio::time::Instant::now();
    wait::until("time to pass", time + PATIENCE, || async {
        if begun.elapsed() >= time { Ok(()) } else { Err("too early") }
    })
    .await
    .unwrap();
}
