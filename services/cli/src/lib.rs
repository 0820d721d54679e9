//! The example shop's own command line, and a client of its routes.

pub mod demo_data;
pub mod http;
mod load;
mod order;
mod token;

use clap::{Parser, Subcommand};
use cli_base::outcome::{EXIT_CODES, Outcome};
use cli_base::output::Format;
use client::selection::Selection;

/// Place orders in the example shop
#[derive(Debug, Parser)]
#[command(name = "shop", version, after_help = EXIT_CODES)]
pub struct Cli {
    /// Print JSON instead of text
    #[arg(long, global = true)]
    json: bool,
    #[command(flatten)]
    selection: Selection,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Place one order
    Order(order::PlaceOrder),
    /// Send orders at a steady rate; exits 1 unless each ends as expected
    ///
    /// A run creates its own customers and stock, and sends the kinds of orders in a repeatable sequence. It also exits 1 if a request
    /// is refused. Latency runs from an order's creation to its end, by the times in the stream.
    Load(load::Load),
}

impl Cli {
    /// Runs the subcommand.
    ///
    /// # Errors
    /// When the shop cannot be reached, or refuses a request.
    pub async fn run(self) -> anyhow::Result<Outcome> {
        let format = if self.json { Format::Json } else { Format::Text };
        match self.verb {
            Verb::Order(order) => order.run(&self.selection, format).await,
            Verb::Load(load) => load.run(&self.selection, format).await,
        }
    }
}
