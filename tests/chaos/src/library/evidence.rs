//! Reads what a shop on a library has left in its databases and in the stream.

use std::collections::{BTreeMap, BTreeSet};

use acceptance::checker::Stored;
use acceptance::shop::{Service, Shop};
use anyhow::{Context, Result};
use sqlx::{Connection, PgConnection};

use super::order::Order;

/// The handlers insert these rows outside their savepoints, so `xmin` is the id of the whole transaction.
const EFFECTS: &str = "select cause, customer, order_id, xmin::text from effect order by position";

/// A request or an event, for which a handler runs.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Cause {
    /// The event's name, or `request`.
    pub(super) name: String,
    pub(super) customer: String,
    pub(super) order_id: i64,
}

/// A handler that has committed.
#[derive(Debug, Clone)]
pub(super) struct Effect {
    pub(super) service: Service,
    pub(super) cause: Cause,
    pub(super) transaction: String,
}

/// The state of an idle shop.
#[derive(Debug, Default)]
pub(crate) struct Evidence {
    /// The status of each order.
    pub(crate) orders: BTreeMap<i64, String>,
    /// The balances, by service and owner.
    pub(super) accounts: BTreeMap<(Service, String), i64>,
    /// The effects of each service, in the order in which their handlers ran.
    pub(super) effects: Vec<Effect>,
    /// The events in stream order, each at the place of its first copy.
    pub(super) events: Vec<Cause>,
}

pub(crate) async fn collect(shop: &Shop, stream: &[Stored]) -> Result<Evidence> {
    let mut evidence = Evidence::default();
    for service in Service::ALL {
        let mut database = PgConnection::connect(&shop.servers().superuser_url(service)).await?;
        let orders: Vec<(i64, String)> =
            sqlx::query_as("select order_id, status from orders").fetch_all(&mut database).await?;
        evidence.orders.extend(orders);
        for (owner, balance) in sqlx::query_as("select owner, balance from account").fetch_all(&mut database).await? {
            evidence.accounts.insert((service, owner), balance);
        }
        for (name, customer, order_id, transaction) in sqlx::query_as(EFFECTS).fetch_all(&mut database).await? {
            evidence.effects.push(Effect { service, cause: Cause { name, customer, order_id }, transaction });
        }
        database.close().await?;
    }
    let mut ids = BTreeSet::new();
    for stored in stream.iter().filter(|stored| ids.insert(stored.id())) {
        let name = stored.subject.split('.').nth(2).with_context(|| format!("{} names no event", stored.subject))?;
        let order: Order = serde_json::from_slice(&stored.body).with_context(|| format!("read {}", stored.subject))?;
        evidence.events.push(Cause { name: name.to_owned(), customer: order.customer, order_id: order.id });
    }
    Ok(evidence)
}
