//! Runs `examples/tickets`, which declares no steps, under `meshctl dev`: first a healthy day, then five faults.
//!
//! The example's code runs as it is. The faults are made from outside, with signals, commands and SQL.

use rig::{Dev, PATIENCE, checkout, execute, until};
use rustix::process::Signal;
use sagamesh_testkit::wait;
use serde_json::{Value, json};

use crate::suite::language::{python_project, skip_python_install, succeeds};

const EXAMPLE: &str = "examples/tickets";
const AWAITS_APPROVAL: &str = "rests at ApprovalRequested";
const AWAITS_PAYMENT: &str = "rests at CheckoutOpened";

struct Tickets {
    dev: Dev,
}

impl Tickets {
    async fn start() -> Self {
        let project = python_project().await;
        project.copy_from(EXAMPLE).await;
        skip_python_install(&project).await;
        Self { dev: Dev::start(&project, "dev --without observer").await }
    }

    async fn sql(&self, service: &str, statement: &str) {
        execute(&self.dev.database(service).await, statement).await;
    }

    /// Places an order, and returns its id.
    async fn order(&self, concert: &str, seats: u8) -> String {
        let wish = json!({ "concert": concert, "seats": seats, "email": "ada@example.org" });
        let reply = self.dev.post("orders", "/orders", wish).await;
        reply["order_id"].as_str().unwrap().to_owned()
    }

    async fn approve(&self, order: &str) {
        self.dev.post("orders", &format!("/orders/{order}/approve"), Value::Null).await;
    }

    async fn cancel(&self, order: &str) {
        self.dev.post("orders", &format!("/orders/{order}/cancel"), Value::Null).await;
    }

    async fn pay(&self, order: &str) {
        self.dev.post("payments", "/webhooks/paid", json!({ "order_id": order })).await;
    }

    /// Waits until `flows show` prints `expected`, and returns its output. `flows stuck` has to end with 0 all the while.
    async fn healthy_until(&self, key: &str, expected: &str) -> String {
        let show = format!("flows show {key}");
        let shown = wait::until(expected, PATIENCE, || async {
            let (shown, _) = tokio::join!(self.dev.run(&show), self.dev.expect(0, "flows stuck"));
            if shown.out.contains(expected) { Ok(shown.out) } else { Err(shown.out) }
        });
        let shown = shown.await.unwrap();
        self.dev.expect(0, "flows stuck").await;
        shown
    }

    /// Waits until `flows stuck` reports these flows, for this one cause in this service. Returns the report's group.
    async fn until_stuck(&self, keys: &[&str], service: &str, cause: &str) -> Value {
        let found = wait::until(cause, PATIENCE, || async {
            let ran = self.dev.run("flows stuck --json").await;
            let report: Value = ran.out.parse().unwrap();
            match report["groups"].as_array().unwrap().as_slice() {
                [group] if group["cause"] == cause && group["keys"] == json!(keys) => Ok((ran.code, group.clone())),
                _ => Err(ran.out),
            }
        });
        let (code, group) = found.await.unwrap();
        assert_eq!(code, 1);
        assert_eq!(group["service"], service, "{group}");
        group
    }

    /// Waits until a repair has brought a flow to `expected`, after which nothing may be stuck.
    async fn until_repaired(&self, key: &str, expected: &str) {
        self.dev.until_printed(&format!("flows show {key}"), expected).await;
        self.dev.expect(0, "flows stuck").await;
    }
}

#[tokio::test]
async fn flows_without_steps_are_stuck_only_at_a_fault_and_name_its_cause() {
    let tickets = Tickets::start().await;
    the_generated_files_are_current(&tickets).await;

    let large = an_order_waits_for_a_person_and_a_webhook(&tickets).await;
    let linked = a_cancelled_order_starts_one_from_the_waiting_list(&tickets).await;
    a_cancelled_concert_refunds_orders_that_have_ended(&tickets, &[&large, &linked]).await;

    let order = a_subscriber_is_paused(&tickets).await;
    a_service_is_down(&tickets, &order).await;
    a_refund_is_a_dead_letter(&tickets, &order).await;
    a_wrong_state_leaves_orders_that_nothing_can_move(&tickets).await;
    an_undo_never_comes(&tickets).await;
    tickets.dev.shutdown().await;
}

/// `dev` has synced the copy, so it differs from the checkout if that is out of date.
async fn the_generated_files_are_current(tickets: &Tickets) {
    let project = &tickets.dev;
    for folder in ["contracts", "generated", "helm", "nats"] {
        let compare = format!("diff -r {folder} '{}'", checkout(EXAMPLE).join(folder).display());
        succeeds(project, &project.root, &compare).await;
    }
    project.expect(0, "check --only contracts").await;
}

/// Takes 7 of the club's 10 seats.
async fn an_order_waits_for_a_person_and_a_webhook(tickets: &Tickets) -> String {
    let order = tickets.order("club", 7).await;
    let shown = tickets.healthy_until(&order, AWAITS_APPROVAL).await;
    assert!(shown.contains("POST /orders/{order_id}/approve"), "{shown}");
    tickets.approve(&order).await;
    tickets.healthy_until(&order, AWAITS_PAYMENT).await;
    // A second click is the seventh event, and changes nothing.
    tickets.approve(&order).await;
    let shown = tickets.healthy_until(&order, "7 events").await;
    assert!(shown.contains("POST /webhooks/paid"), "{shown}");
    tickets.pay(&order).await;
    tickets.healthy_until(&order, "finished with OrderConfirmed").await;
    order
}

/// Returns the order of the fan who had to wait, which is paid.
async fn a_cancelled_order_starts_one_from_the_waiting_list(tickets: &Tickets) -> String {
    let unpaid = tickets.order("club", 3).await;
    tickets.healthy_until(&unpaid, AWAITS_PAYMENT).await;
    let sold_out = tickets.order("club", 2).await;
    tickets.healthy_until(&sold_out, "finished with OrderCancelled").await;
    until(&tickets.dev.database("orders").await, "select count(*) from waiting", 1).await;

    tickets.dev.expect(0, &format!("flows fire OrderExpired {unpaid} --because impatient --yes")).await;
    tickets.healthy_until(&unpaid, "started").await;
    let shown = tickets.dev.json(0, &format!("flows show {unpaid}")).await;
    let linked = shown["started"][0]["key"].as_str().unwrap().to_owned();
    let shown = tickets.healthy_until(&linked, AWAITS_PAYMENT).await;
    assert!(shown.contains(&unpaid), "{shown}");
    tickets.pay(&linked).await;
    tickets.healthy_until(&linked, "finished with OrderConfirmed").await;

    // The first fan pays after all, and too late.
    tickets.pay(&unpaid).await;
    tickets.healthy_until(&unpaid, "refund-late-payment, because of").await;
    linked
}

async fn a_cancelled_concert_refunds_orders_that_have_ended(tickets: &Tickets, orders: &[&str]) {
    tickets.dev.post("seats", "/concerts/club/cancel", Value::Null).await;
    for order in orders {
        tickets.healthy_until(order, "PaymentRefunded").await;
    }
    let anomalous = tickets.dev.expect(0, "flows list --anomalous --json").await.out;
    assert_eq!(anomalous.parse::<Value>().unwrap()["flows"], json!([]));
}

/// Returns an order that waits for its approval.
async fn a_subscriber_is_paused(tickets: &Tickets) -> String {
    tickets.dev.expect(0, "subscribers pause seats hold-seats --because stocktaking").await;
    let order = tickets.order("arena", 7).await;
    let group = tickets.until_stuck(&[&order], "seats", "paused").await;
    assert_eq!(group["subscriber"], "hold-seats", "{group}");

    tickets.dev.expect(0, "subscribers resume seats hold-seats").await;
    tickets.until_repaired(&order, AWAITS_APPROVAL).await;
    order
}

async fn a_service_is_down(tickets: &Tickets, order: &str) {
    // `dev` would replace the sidecar at once.
    tickets.dev.supervisor().stop();
    tickets.dev.signal("payments", 1, Signal::KILL);
    tickets.approve(order).await;
    tickets.until_stuck(&[order], "payments", "subscriber_down").await;

    tickets.dev.supervisor().cont();
    tickets.until_repaired(order, AWAITS_PAYMENT).await;
}

/// The refund is in the flow of the concert, which has ended with its first event.
async fn a_refund_is_a_dead_letter(tickets: &Tickets, order: &str) {
    tickets.pay(order).await;
    let is_sold = format!("select is_sold from hold where order_id = '{order}'");
    until(&tickets.dev.database("seats").await, &is_sold, true).await;
    tickets.sql("payments", &format!("delete from checkout where order_id = '{order}'")).await;
    tickets.dev.post("seats", "/concerts/arena/cancel", Value::Null).await;
    let group = tickets.until_stuck(&["arena"], "payments", "dead_letter").await;
    assert!(group["error"].as_str().unwrap().contains("the order has no payment to refund"), "{group}");

    tickets.sql("payments", &format!("insert into checkout (order_id, state) values ('{order}', 'paid')")).await;
    tickets.dev.expect(0, "dead redrive payments/1 --yes").await;
    tickets.until_repaired("arena", "refund-tickets, because of").await;
}

/// Both orders ignore their approvals. Each still has its deadline, and could be cancelled.
async fn a_wrong_state_leaves_orders_that_nothing_can_move(tickets: &Tickets) {
    tickets.sql("seats", "insert into concert (name, free) values ('park', 100)").await;
    let mut orders = Vec::new();
    for _ in 0..2 {
        let order = tickets.order("park", 7).await;
        tickets.healthy_until(&order, AWAITS_APPROVAL).await;
        orders.push(order);
    }
    for order in &orders {
        let spoil = format!(r#"update mesh.saga_state set state = '{{"stage": "holding"}}' where key = '{order}'"#);
        tickets.sql("orders", &spoil).await;
        tickets.approve(order).await;
    }
    let corrected = orders[0].as_str();
    let cancelled = orders[1].as_str();
    let group = tickets.until_stuck(&[corrected, cancelled], "orders", "nothing_emitted").await;
    assert_eq!(group["subscriber"], "order-on-order-approved", "{group}");

    let shown = tickets.dev.run(&format!("flows show {corrected} --json")).await.out;
    let revision = shown.parse::<Value>().unwrap()["sagas"][0]["revision"].take();
    let revision = revision.as_str().unwrap();
    let correct =
        format!("flows correct {corrected} --set stage=approving --revision {revision} --because INC-1 --yes");
    tickets.dev.expect(0, &correct).await;
    tickets.approve(corrected).await;
    tickets.dev.until_printed(&format!("flows show {corrected}"), AWAITS_PAYMENT).await;
    tickets.until_stuck(&[cancelled], "orders", "nothing_emitted").await;

    tickets.dev.expect(0, "flows publish CancellationRequested --state stuck --because INC-2 --yes").await;
    tickets.until_repaired(cancelled, "finished with OrderCancelled").await;
    let shown = tickets.healthy_until(corrected, AWAITS_PAYMENT).await;
    assert!(shown.contains("INC-1") && !shown.contains("INC-2"), "{shown}");
}

/// The subscriber that releases seats finds none, and publishes nothing.
async fn an_undo_never_comes(tickets: &Tickets) {
    let order = tickets.order("park", 1).await;
    tickets.healthy_until(&order, AWAITS_PAYMENT).await;
    tickets.sql("seats", &format!("delete from hold where order_id = '{order}'")).await;
    tickets.cancel(&order).await;
    let group = tickets.until_stuck(&[&order], "seats", "nothing_emitted").await;
    assert_eq!(group["expect"], json!(["seats.seats_released"]), "{group}");
}
