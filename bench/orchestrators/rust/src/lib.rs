//! The four steps of the order saga, as in `steps.js`. Each is one prepared statement and one commit.

use std::net::{Ipv4Addr, SocketAddr};

use anyhow::Context;
use deadpool_postgres::{Manager, Pool};
use serde::{Deserialize, Serialize};
use tokio_postgres::NoTls;
use tokio_postgres::types::{Json, ToSql};
use uuid::Uuid;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// As many as a service of the mesh has.
const CONNECTIONS: usize = 16;

#[derive(Debug, Serialize, Deserialize)]
pub struct Order {
    pub order_id: Uuid,
    customer_id: Uuid,
    currency: String,
    lines: [Line; 1],
}

#[derive(Debug, Serialize, Deserialize)]
struct Line {
    sku: String,
    quantity: i64,
    unit_price: i64,
}

#[derive(Debug, Clone, Copy)]
pub enum Step {
    Place,
    Charge,
    Reserve,
    Confirm,
}

pub const STEPS: [Step; 4] = [Step::Place, Step::Charge, Step::Reserve, Step::Confirm];

#[derive(Clone)]
pub struct Databases {
    orders: Pool,
    payments: Pool,
    inventory: Pool,
}

impl Step {
    pub fn name(self) -> &'static str {
        match self {
            Self::Place => "place",
            Self::Charge => "charge",
            Self::Reserve => "reserve",
            Self::Confirm => "confirm",
        }
    }
}

impl Databases {
    pub fn from_env() -> anyhow::Result<Self> {
        let pool = |name| {
            let manager = Manager::new(setting(name)?.parse()?, NoTls);
            anyhow::Ok(Pool::builder(manager).max_size(CONNECTIONS).build()?)
        };
        Ok(Self {
            orders: pool("DATABASE_ORDERS")?,
            payments: pool("DATABASE_PAYMENTS")?,
            inventory: pool("DATABASE_INVENTORY")?,
        })
    }

    pub async fn run(&self, step: Step, order: &Order) -> anyhow::Result<()> {
        let Order { order_id, customer_id, currency, lines: lines @ [Line { sku, quantity, unit_price }] } = order;
        let total = &(quantity * unit_price);
        let lines = &Json(lines);
        let (pool, text, values): (_, _, &[&(dyn ToSql + Sync)]) = match step {
            Step::Place => (
                &self.orders,
                include_str!("../../statements/place.sql"),
                &[order_id, customer_id, currency, total, lines],
            ),
            Step::Charge => {
                (&self.payments, include_str!("../../statements/charge.sql"), &[order_id, customer_id, total])
            }
            Step::Reserve => {
                (&self.inventory, include_str!("../../statements/reserve.sql"), &[order_id, sku, quantity])
            }
            Step::Confirm => (&self.orders, include_str!("../../statements/confirm.sql"), &[order_id]),
        };
        let connection = pool.get().await?;
        connection.execute(&connection.prepare_cached(text).await?, values).await?;
        Ok(())
    }
}

/// The address to listen on.
pub fn address() -> anyhow::Result<SocketAddr> {
    Ok((Ipv4Addr::LOCALHOST, setting("PORT")?.parse()?).into())
}

pub fn setting(name: &str) -> anyhow::Result<String> {
    std::env::var(name).with_context(|| format!("{name} is not set"))
}
