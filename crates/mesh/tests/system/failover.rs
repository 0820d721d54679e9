//! Tests database failovers: the database stops responding, becomes read-only, or loses committed transactions.

mod held;
mod rollback;
mod silence;
mod wallet;

use std::net::SocketAddr;

use sagamesh_testkit::wait;

use crate::world::PATIENCE;

/// Waits until a GET of `path` returns this status.
async fn until_status(address: SocketAddr, path: &str, status: u16) {
    wait::until(path, PATIENCE, || async {
        let answer = reqwest::get(format!("http://{address}{path}")).await.map_err(|error| error.to_string())?;
        if answer.status() == status { Ok(()) } else { Err(answer.status().to_string()) }
    })
    .await
    .unwrap();
}
