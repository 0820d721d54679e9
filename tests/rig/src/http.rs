//! Requests with JSON to the servers that a test has started.

use sagamesh_testkit::wait;
use serde_json::Value;
use tokio::net::TcpSocket;

use crate::PATIENCE;

/// Binds a port and does not listen, so that the port is kept for a program that the test starts.
pub fn reserve_port() -> TcpSocket {
    let port = TcpSocket::new_v4().unwrap();
    port.set_reuseaddr(true).unwrap();
    port.bind(([127, 0, 0, 1], 0).into()).unwrap();
    port
}

/// A client that ignores the machine's proxy.
pub fn client() -> reqwest::Client {
    reqwest::Client::builder().no_proxy().build().unwrap()
}

/// Gets a document that has to exist.
pub async fn get(url: &str) -> Value {
    client().get(url).send().await.unwrap().error_for_status().unwrap().json().await.unwrap()
}

/// Posts a request that has to succeed. Null stands for no body, both in the request and in the reply.
pub async fn post(url: &str, body: Value) -> Value {
    let request = if body.is_null() { client().post(url) } else { client().post(url).json(&body) };
    request.send().await.unwrap().error_for_status().unwrap().json().await.unwrap_or_default()
}

/// Waits until `is_ready` accepts the reply to a GET.
pub async fn until(url: &str, is_ready: impl Fn(&Value) -> bool) {
    let ready = wait::until(url, PATIENCE, || async {
        // A server that has just been started may not listen yet.
        let reply = client().get(url).send().await.map_err(|error| error.to_string())?;
        let found: Value = reply.json().await.unwrap();
        if is_ready(&found) { Ok(()) } else { Err(found.to_string()) }
    });
    ready.await.unwrap();
}
