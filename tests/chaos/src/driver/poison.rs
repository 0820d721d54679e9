//! Injects unreadable messages, and events whose handlers fail, hang or crash.

use std::time::Duration;

use acceptance::shop::Forged;
use anyhow::Result;
use sagamesh_testkit::wait;
use serde_json::{Value, json};
use uuid::Uuid;

use super::broker::BROKER;
use super::run::Run;
use crate::schedule::{Corruption, PoisonTarget, Service};

/// The subscribers of `OrderCancelled` and `PaymentDeclined` that store dead letters in a database.
const CANCELLED: [(&str, &str); 2] = [("payments", "refund-cancelled-order"), ("inventory", "release-stock")];
const DECLINED: [(&str, &str); 1] = [("orders", "cancel-declined-order")];
/// The subscriber of `OrderConfirmed`, which has no database.
const MAILS_CONFIRMATION: &str = "mail-confirmation";
/// Slightly less than nats-server's maximum message size, which includes the headers.
const LARGE_BYTES: usize = 1_040_000;
/// How long a service without a database may take to park an unreadable message, with other shops on the same two cores.
const PARKED_WITHIN: Duration = Duration::from_secs(60);
/// Statements that count, and that terminate, the sessions that are handling the deadly event.
const DOOMED: &str = "select count(*) from pg_stat_activity
    where datname = current_database() and usename <> current_user and wait_event = 'PgSleep'";
const LET_GO: &str = "select pg_terminate_backend(pid) from pg_stat_activity
    where datname = current_database() and usename <> current_user and wait_event = 'PgSleep'";
/// The base of ids that no service can generate, because their timestamp is decades old.
const IDS: u128 = 0x0061_0000_0000_7000_8000_0000_0000_0000;
/// How long ten attempts may take, if the processes are killed between them.
const DEAD_LETTERED_WITHIN: Duration = Duration::from_secs(300);
/// How long redriving a dead letter whose cause is fixed may take, if the process that runs the redrive is killed.
const REDRIVEN_WITHIN: Duration = Duration::from_secs(120);

/// The cancellation of an order that was never placed.
fn cancelled(order: Uuid) -> Forged {
    let body = format!(r#"{{"order_id":"{order}","reason":"customer"}}"#);
    Forged::event(order, "orders", "order_cancelled", 1, order, &body)
}

/// Corrupts an event, and returns it with the expected dead-letter reason.
fn corrupt(event: Forged, how: Corruption) -> (Forged, &'static str) {
    match how {
        Corruption::NoJson => (event.body(r#"{"order_id": mug}"#), "malformed_json"),
        Corruption::Encoding => (event.body([0xff, 0xfe, 0x00]), "bom"),
        Corruption::Nesting => (event.body(vec![b'['; 50_000]), "not_an_object"),
        Corruption::Members => (event.body("{}"), "bad_body"),
        Corruption::MemberType => (event.body(r#"{"order_id":7}"#), "bad_body"),
        Corruption::Nul => (event.body(r#"{"reason":"nul \u0000"}"#), "nul"),
        Corruption::Size => (event.body(vec![b' '; LARGE_BYTES]), "too_large"),
        Corruption::NoId => (event.without("ce-id"), "malformed_headers"),
        Corruption::UnknownType => {
            (event.header("ce-type", "orders.order_vanished.v1").without("ce-dataschema"), "subject_mismatch")
        }
        Corruption::UnknownVersion => (event.header("ce-specversion", "2.0"), "malformed_headers"),
    }
}

impl Run<'_> {
    /// Stores an unreadable message, and expects its subscribers to park it with the matching reason.
    pub(super) async fn poison(&self, heard_by: PoisonTarget, how: Corruption) -> Result<()> {
        let _held = self.lock(BROKER).await;
        let id = Uuid::from_u128(IDS + u128::from(self.shop.next_number()));
        let (domain, event, subscribers) = match heard_by {
            PoisonTarget::PaymentsAndInventory => ("orders", "order_cancelled", &CANCELLED[..]),
            PoisonTarget::Orders => ("payments", "payment_declined", &DECLINED[..]),
            PoisonTarget::Notifications => ("orders", "order_confirmed", &[][..]),
        };
        let (forged, reason) = corrupt(Forged::event(id, domain, event, 1, id, "{}"), how);
        let letters: Vec<_> = subscribers.iter().map(|(service, subscriber)| (*service, *subscriber, reason)).collect();
        self.shop.poison(&forged, &letters).await?;
        if heard_by == PoisonTarget::Notifications {
            self.until_parked_by_notifications(reason).await?;
        }
        Ok(())
    }

    /// Waits until the notifications service has parked the message. Its dead letters are in a bucket, not in a database.
    async fn until_parked_by_notifications(&self, reason: &str) -> Result<()> {
        wait::until("notifications to park the unreadable message", PARKED_WITHIN, || async {
            let letters = self.shop.mail_letters().await.map_err(|error| format!("{error:#}"))?;
            let is_kept = |letter: &Value| letter["subscriber"] == MAILS_CONFIRMATION && letter["reason"] == reason;
            if letters.iter().any(is_kept) { Ok(()) } else { Err(format!("it has {} dead letters", letters.len())) }
        })
        .await?;
        Ok(())
    }

    /// Stores an event that kills every process that handles it, and waits until it is dead-lettered. A trigger blocks the
    /// handler. Which replica is running the handler is unknown, so both are killed.
    pub(super) async fn deadly(&self) -> Result<()> {
        let payments = Service::Payments;
        let id = Uuid::from_u128(IDS + u128::from(self.shop.next_number()));
        let hold = format!(
            "create function hold() returns trigger language plpgsql as $$ begin perform pg_sleep(600); return new; end $$;
             create trigger hold before insert or update on payment
             for each row when (new.order_id = '{id}') execute function hold()"
        );
        self.shop.servers().execute(payments.of_shop(), hold).await?;
        let letter = ("payments", "refund-cancelled-order", "attempts_exhausted");
        self.shop.poison(&cancelled(id), &[letter]).await?;
        wait::until("payments to dead-letter the event that kills it", DEAD_LETTERED_WITHIN, || async {
            if self.end_doomed(payments).await.map_err(|error| format!("{error:#}"))? {
                return Err("the processes were just killed".to_owned());
            }
            if self.count_dead_letters(payments, id).await? == 0 {
                Err("no process is handling it".to_owned())
            } else {
                Ok(())
            }
        })
        .await?;
        Ok(())
    }

    /// If a process of the service is handling the deadly event, kills both replicas and terminates the blocked session.
    async fn end_doomed(&self, service: Service) -> Result<bool> {
        let doomed = self.shop.servers().count(service.of_shop(), DOOMED).await? > 0;
        if doomed {
            self.kill_both(service).await?;
            self.shop.servers().execute(service.of_shop(), LET_GO.to_owned()).await?;
        }
        Ok(doomed)
    }

    /// Stores an event whose first attempt hangs in a statement for an hour, and waits until a retry has handled it, without
    /// intervention.
    pub(super) async fn stuck(&self) -> Result<()> {
        let payments = Service::Payments.of_shop();
        let id = Uuid::from_u128(IDS + u128::from(self.shop.next_number()));
        // A sequence also counts attempts that are rolled back.
        let stick = format!(
            "create sequence entered;
             create function stick() returns trigger language plpgsql security definer as $$
             begin perform pg_sleep(case nextval('entered') when 1 then 3600 else 0 end); return new; end $$;
             create trigger stick before insert or update on payment
             for each row when (new.order_id = '{id}') execute function stick();
             create view unstuck as select from payment, entered where order_id = '{id}' and last_value > 1"
        );
        self.shop.servers().execute(payments, stick).await?;
        self.shop.poison(&cancelled(id), &[]).await?;
        wait::until("payments to recover from a handler that does not return", DEAD_LETTERED_WITHIN, || async {
            match self.shop.servers().count(payments, "select count(*) from unstuck").await {
                Ok(0) => Err("the event has had no effect".to_owned()),
                counted => counted.map(drop).map_err(|error| format!("{error:#}")),
            }
        })
        .await?;
        Ok(())
    }

    /// Stores an event that fails in every handler, and waits until each has exhausted its retries.
    pub(super) async fn hopeless(&self) -> Result<()> {
        let id = Uuid::from_u128(IDS + u128::from(self.shop.next_number()));
        let tables = [(Service::Payments, "payment"), (Service::Inventory, "reservation")];
        for (service, table) in tables {
            self.refuse(service, table, id).await?;
        }
        let letters = CANCELLED.map(|(service, subscriber)| (service, subscriber, "attempts_exhausted"));
        self.shop.poison(&cancelled(id), &letters).await?;
        for (service, _) in tables {
            self.until_dead_lettered(service, id).await?;
        }
        Ok(())
    }

    /// Stores an event that payments cannot handle. Once it is dead-lettered, fixes the cause and redrives it.
    pub(super) async fn redriven(&self) -> Result<()> {
        let payments = Service::Payments;
        let id = Uuid::from_u128(IDS + u128::from(self.shop.next_number()));
        self.refuse(payments, "payment", id).await?;
        self.shop.poison(&cancelled(id), &[]).await?;
        self.until_dead_lettered(payments, id).await?;
        let fix = format!("alter table payment drop constraint \"{id}\"");
        self.shop.servers().execute(payments.of_shop(), fix).await?;
        wait::until("the redrive to succeed", REDRIVEN_WITHIN, || async {
            if self.count_dead_letters(payments, id).await? == 0 {
                return Ok(());
            }
            let redrive = async {
                let preview = self.shop.preview(payments.of_shop(), "redrive", &json!({ "event_id": id })).await?;
                let operation = self.shop.carry_out(payments.of_shop(), &preview).await?;
                self.shop.done(payments.of_shop(), operation).await
            };
            Err(redrive.await.map_or_else(|error| format!("{error:#}"), |done| done.to_string()))
        })
        .await?;
        Ok(())
    }

    /// Adds a constraint that makes a service's table reject every row of this order.
    async fn refuse(&self, service: Service, table: &str, order: Uuid) -> Result<()> {
        let refuse = format!("alter table {table} add constraint \"{order}\" check (order_id <> '{order}') not valid");
        self.shop.servers().execute(service.of_shop(), refuse).await
    }

    /// Waits until a service has dead-lettered an event.
    async fn until_dead_lettered(&self, service: Service, event: Uuid) -> Result<()> {
        wait::until(&format!("{} to dead-letter the event", service.of_shop()), DEAD_LETTERED_WITHIN, || async {
            if self.count_dead_letters(service, event).await? == 0 {
                Err("it is still being retried".to_owned())
            } else {
                Ok(())
            }
        })
        .await?;
        Ok(())
    }

    /// Counts a service's dead letters of an event that wait for an operator.
    async fn count_dead_letters(&self, service: Service, event: Uuid) -> Result<usize, String> {
        let filter = json!({ "event_id": event, "state": "dead" });
        let letters = self.shop.dead_letters(service.of_shop(), &filter).await;
        letters.map(|letters| letters.len()).map_err(|error| format!("{error:#}"))
    }
}
