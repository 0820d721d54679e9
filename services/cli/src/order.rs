//! `order`: places one order.

use std::time::Duration;

use clap::Args;
use cli_base::clock;
use cli_base::outcome::Outcome;
use cli_base::output::{Format, say};
use client::selection::Selection;
use uuid::Uuid;

use crate::demo_data;
use crate::http::{NewLine, NewOrder, Shop};

/// The arguments of `order`. The defaults are the demo data of `dev`.
#[derive(Debug, Clone, Args)]
pub(crate) struct PlaceOrder {
    /// The customer's id
    #[arg(long, value_name = "UUID", default_value_t = demo_data::RICH)]
    customer: Uuid,
    /// The product
    #[arg(long, default_value = demo_data::PLENTY)]
    sku: String,
    /// The number of units
    #[arg(long, value_name = "N", default_value_t = 1)]
    quantity: u32,
    /// The price of one unit, in minor units
    #[arg(long, value_name = "MINOR", default_value_t = 1999)]
    price: i64,
    /// The currency, as an ISO 4217 code
    #[arg(long, value_name = "CODE", default_value = demo_data::CURRENCY)]
    currency: String,
    /// A random UUID. Repeating the command with the same key places no second order [default: a new key]
    #[arg(long, value_name = "KEY")]
    idempotency_key: Option<String>,
    /// Wait until the order is confirmed or cancelled; exits 1 unless it is confirmed
    #[arg(long)]
    wait: bool,
    /// How long to wait, in seconds
    #[arg(long, value_name = "N", default_value_t = 60, requires = "wait")]
    timeout: u64,
    /// The HTTP address of the orders service, outside a `dev` run
    #[arg(long, env = "SHOP_ORDERS_URL", hide_env_values = true, value_name = "URL")]
    orders_url: Option<String>,
}

impl PlaceOrder {
    /// Places the order.
    ///
    /// # Errors
    /// When the order is refused, or the orders service does not answer.
    pub(crate) async fn run(self, selection: &Selection, format: Format) -> anyhow::Result<Outcome> {
        let shop = match &self.orders_url {
            Some(url) => Shop::at(url)?,
            None => Shop::of(selection.resolve()?)?,
        };
        let key = self.idempotency_key.clone().unwrap_or_else(|| clock::draw_id().to_string());
        let order = shop.place(&self.order(), &key).await?;
        if !self.wait {
            format.print(&order)?;
            return Ok(Outcome::Yes);
        }
        let order = match shop.settled(order.order_id, Duration::from_secs(self.timeout)).await {
            Ok(order) => order,
            Err(error) => {
                say(format_args!("{error:#}"));
                order
            }
        };
        format.print(&order)?;
        Ok(Outcome::from_answer(order.status == "confirmed"))
    }

    fn order(&self) -> NewOrder {
        let line = NewLine { sku: self.sku.clone(), quantity: self.quantity, unit_price: self.price };
        NewOrder { customer_id: self.customer, currency: self.currency.clone(), lines: vec![line] }
    }
}
