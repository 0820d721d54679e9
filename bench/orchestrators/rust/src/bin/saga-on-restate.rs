//! The saga as a plain Restate service, as in `restate.js`.

use restate_sdk::prelude::*;
use saga_steps::{Databases, Order, STEPS};

struct Saga(Databases);

#[service(name = "saga")]
impl Saga {
    #[handler]
    async fn run(&self, context: Context<'_>, order: Json<Order>) -> Result<(), HandlerError> {
        for step in STEPS {
            context.run(|| async { Ok(self.0.run(step, &order.0).await?) }).await?;
        }
        Ok(())
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let endpoint = Endpoint::builder().bind(Saga(Databases::from_env()?)).build();
    // Accepted connections inherit this option. Without it, Nagle's algorithm would delay the journal's small messages.
    let socket = tokio::net::TcpSocket::new_v4()?;
    socket.set_nodelay(true)?;
    socket.bind(saga_steps::address()?)?;
    HttpServer::new(endpoint).serve(socket.listen(1_024)?).await;
    Ok(())
}
