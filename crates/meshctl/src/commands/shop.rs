//! Everything in `meshctl` that knows the example shop: its commands, its part of `demo`, its services, a client of their routes,
//! and the check of its contracts. Built with the feature `shop` only.

pub(crate) mod contracts;
mod demo;
pub mod demo_data;
pub mod http;
mod load;
mod order;
pub mod services;
mod token;

use clap::Subcommand;
use cli_base::outcome::Outcome;
use cli_base::output::Format;
use client::selection::Selection;

pub(super) use demo::run as run_demo;

#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Place an order in the example shop
    Order(order::PlaceOrder),
    /// Send orders to the example shop at a steady rate; exits 1 unless each ends as expected
    ///
    /// A run creates its own customers and stock, and sends the kinds of orders in a repeatable sequence. It also exits 1 if a request
    /// is refused. Latency runs from an order's creation to its end, by the times in the stream.
    Load(load::Load),
}

impl Verb {
    pub(crate) async fn run(self, selection: &Selection, format: Format) -> anyhow::Result<Outcome> {
        match self {
            Self::Order(order) => order.run(selection, format).await,
            Self::Load(load) => load.run(selection, format).await,
        }
    }
}
