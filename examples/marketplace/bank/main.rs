//! Serves the mock bank on 127.0.0.1:8090, or on the address in its argument.

mod mock;

use anyhow::Context;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let address = std::env::args().nth(1).unwrap_or_else(|| "127.0.0.1:8090".to_owned());
    let listener =
        tokio::net::TcpListener::bind(&address).await.with_context(|| format!("cannot listen on {address}"))?;
    println!("the bank listens on http://{}", listener.local_addr()?);
    Ok(axum::serve(listener, mock::routes()).await?)
}
