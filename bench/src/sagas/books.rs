//! Checks after every trial that each accepted order was confirmed, charged and reserved exactly once, and nothing else was.

use std::collections::BTreeMap;

use anyhow::ensure;

use super::databases::Databases;
use crate::orders::{PLENTY, PRICE, Workload};

/// The totals read from the three databases.
#[derive(Debug, Clone)]
pub(super) struct Books {
    orders: i64,
    confirmed: i64,
    payments: i64,
    reservations: i64,
    /// By customer.
    balances: BTreeMap<String, i64>,
    /// By SKU.
    reserved: BTreeMap<String, i64>,
}

impl Books {
    pub(super) async fn read(databases: &Databases) -> anyhow::Result<Self> {
        let (orders, confirmed) =
            sqlx::query_as("select count(*), count(*) filter (where status = 'confirmed') from orders")
                .fetch_one(&mut databases.connect("orders").await?)
                .await?;
        let mut payments = databases.connect("payments").await?;
        let mut inventory = databases.connect("inventory").await?;
        let balances: Vec<(String, i64)> =
            sqlx::query_as("select customer_id::text, balance from account").fetch_all(&mut payments).await?;
        let reserved: Vec<(String, i64)> =
            sqlx::query_as("select sku, reserved from stock").fetch_all(&mut inventory).await?;
        Ok(Self {
            orders,
            confirmed,
            payments: sqlx::query_scalar("select count(*) from payment").fetch_one(&mut payments).await?,
            reservations: sqlx::query_scalar("select count(*) from reservation").fetch_one(&mut inventory).await?,
            balances: balances.into_iter().collect(),
            reserved: reserved.into_iter().collect(),
        })
    }

    /// Compares with the numbers of the orders that the system accepted.
    pub(super) fn check(&self, workload: Workload, accepted: &[u64]) -> anyhow::Result<()> {
        let Self { orders, confirmed, payments, reservations, .. } = *self;
        let counts =
            [("orders", orders), ("confirmations", confirmed), ("payments", payments), ("reservations", reservations)];
        for (what, count) in counts {
            ensure!(usize::try_from(count)? == accepted.len(), "{count} {what} for {} accepted orders", accepted.len());
        }
        let customer = |number| workload.customer(number).to_string();
        let mut balances: BTreeMap<_, _> = (0..workload.customers).map(|number| (customer(number), PLENTY)).collect();
        let mut reserved: BTreeMap<_, _> = (0..workload.goods).map(|number| (workload.sku(number), 0)).collect();
        for &number in accepted {
            *balances.entry(customer(number)).or_default() -= PRICE;
            *reserved.entry(workload.sku(number)).or_default() += 1;
        }
        same("balance", &self.balances, &balances)?;
        same("reserved stock", &self.reserved, &reserved)
    }
}

fn same(what: &str, found: &BTreeMap<String, i64>, expected: &BTreeMap<String, i64>) -> anyhow::Result<()> {
    for key in expected.keys().chain(found.keys()) {
        let found = found.get(key);
        let expected = expected.get(key);
        ensure!(found == expected, "the {what} of {key} is {found:?}, and should be {expected:?}");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const WORKLOAD: Workload = Workload { customers: 2, goods: 3 };
    /// Order 1 was refused. The first customer placed 0 and 2, the second 3; products 0, 2 and 0.
    const ACCEPTED: [u64; 3] = [0, 2, 3];
    const FIRST: &str = "00000000-0000-0000-0000-000000000001";
    const SECOND: &str = "00000000-0000-0000-0000-000000000002";

    fn map<const N: usize>(entries: [(&str, i64); N]) -> BTreeMap<String, i64> {
        entries.map(|(key, value)| (key.to_owned(), value)).into()
    }

    fn correct() -> Books {
        let balances = map([(FIRST, PLENTY - 2 * PRICE), (SECOND, PLENTY - PRICE)]);
        let reserved = map([("bench-0", 2), ("bench-1", 0), ("bench-2", 1)]);
        Books { orders: 3, confirmed: 3, payments: 3, reservations: 3, balances, reserved }
    }

    #[test]
    fn correct_books_pass() {
        correct().check(WORKLOAD, &ACCEPTED).unwrap();
    }

    #[test]
    fn each_kind_of_difference_is_named() {
        let wrong_customer = map([(FIRST, PLENTY - PRICE), (SECOND, PLENTY - 2 * PRICE)]);
        let cases = [
            (Books { orders: 4, ..correct() }, "4 orders"),
            (Books { confirmed: 2, ..correct() }, "2 confirmations"),
            (Books { payments: 4, ..correct() }, "4 payments"),
            (Books { reservations: 2, ..correct() }, "2 reservations"),
            (Books { balances: wrong_customer, ..correct() }, "the balance of"),
            (Books { reserved: map([("bench-0", 2), ("bench-2", 1)]), ..correct() }, "stock of bench-1"),
            (
                Books { reserved: map([("bench-0", 3), ("bench-1", 0), ("bench-2", 1)]), ..correct() },
                "stock of bench-0",
            ),
        ];
        for (books, named) in cases {
            let error = books.check(WORKLOAD, &ACCEPTED).unwrap_err().to_string();
            assert!(error.contains(named), "{error}");
        }
    }
}
