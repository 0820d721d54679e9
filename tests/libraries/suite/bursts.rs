//! Bursts of orders and loans, whose requests, pure steps and steps with SQL all share transactions.

use std::cell::Cell;

use futures_util::future::join_all;
use rig::PATIENCE;
use sagamesh_testkit::wait;
use serde_json::json;

use super::probe::{Probe, Replica};
use super::{loans, orders};

const SIZE: usize = 10;

/// Half-finished orders and offered loans.
pub(crate) struct Burst {
    orders: Vec<String>,
    loans: Vec<String>,
}

impl Burst {
    /// Sends bursts until each kind of handler has shared a transaction.
    pub(crate) async fn begin(probe: &Probe, replica: &Replica) -> Self {
        let deadlines = "mesh.scheduled where partition_key ~ '^burst-order'";
        let orders = until_shared(probe, "order", deadlines, async |id| orders::begin(probe, replica, id).await).await;

        let of_steps = "probe_row where kind = 'signed' and key ~ '^burst-signed'";
        until_shared(probe, "signed", of_steps, async |id| sign_unknown_loan(probe, replica, id).await).await;

        let of_requests = "probe_row where kind = 'loan' and key ~ '^burst-loan'";
        let loans = until_shared(probe, "loan", of_requests, async |id| ask_twice(probe, replica, id).await).await;
        Self { orders, loans }
    }

    /// Ends all the sagas at once, and checks that each has every row and event once.
    pub(crate) async fn finish(self, probe: &Probe, replica: &Replica) {
        join_all(self.orders.iter().map(|id| orders::finish(replica, id, "b"))).await;
        for id in &self.orders {
            probe.until_stored(id, orders::COMPLETED).await;
        }
        join_all(self.loans.iter().map(|id| loans::sign(probe, replica, id, id))).await;
        let deadlines = "select count(*) from mesh.scheduled where partition_key ~ '^burst'";
        assert_eq!(probe.value(deadlines).await, "0", "each end has cancelled its deadline");
    }
}

/// Runs `send` for many new keys at once, and returns the keys. Timing decides what is put together, so it goes on until one
/// transaction has written several of the `rows`.
async fn until_shared(probe: &Probe, kind: &str, rows: &str, send: impl AsyncFn(&str)) -> Vec<String> {
    let count = Cell::new(0);
    let shared = wait::until("a shared transaction", PATIENCE, || async {
        let sent = count.replace(count.get() + SIZE);
        let keys = Vec::from_iter((0..count.get()).map(|number| format!("burst-{kind}-{number}")));
        join_all(keys[sent..].iter().map(|key| send(key))).await;
        if have_shared(probe, rows).await { Ok(keys) } else { Err(format!("each of {rows} was written alone")) }
    });
    shared.await.unwrap()
}

async fn sign_unknown_loan(probe: &Probe, replica: &Replica, id: &str) {
    replica.expect(202, "/signatures", &[], json!({ "id": format!("signature-{id}"), "loan": id })).await;
    probe.until_stored(id, "signed | loan_granted").await;
}

/// The second request shows that the first has stored its own reply, and not that of another in its batch.
async fn ask_twice(probe: &Probe, replica: &Replica, id: &str) {
    let reply = loans::ask(replica, id, "ok").await;
    loans::until_offered(probe, id).await;
    let retried = loans::ask(replica, id, "ok").await;
    assert_eq!((&retried.body, retried.header("idempotency-replayed")), (&reply.body, "true"), "{id}");
}

/// Whether one transaction has written several of these rows.
async fn have_shared(probe: &Probe, rows: &str) -> bool {
    probe.value(&format!("select count(distinct xmin::text) < count(*) from {rows}")).await == "true"
}

/// The requests and deliveries of `/work` have no batch: its operation asks for none, and its subscriber opts out of any.
pub(crate) async fn a_handler_without_a_batch_has_its_own_transaction(probe: &Probe, replica: &Replica, prefix: &str) {
    let request =
        |number| replica.expect(202, "/work", &[], json!({ "id": format!("{prefix}-{number}"), "how": "ok" }));
    join_all((0..SIZE).map(request)).await;
    let rows = format!("probe_row where key like '{prefix}-%'");
    probe.until(&format!("select count(*) from {rows}"), 2 * SIZE).await;
    assert!(!have_shared(probe, &rows).await);
}
