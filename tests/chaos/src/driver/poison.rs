//! Messages that nobody can read, and facts that nobody can handle.

use std::time::Duration;

use acceptance::shop::Forged;
use anyhow::Result;
use serde_json::{Value, json};
use testkit::wait;
use uuid::Uuid;

use super::broker::BROKER;
use super::run::Run;
use crate::schedule::{Hearer, Service, Spoilt};

/// Who hears `OrderCancelled` and `PaymentDeclined`, and keeps letters in a database.
const CANCELLED: [(&str, &str); 2] = [("payments", "refund-cancelled-order"), ("inventory", "release-stock")];
const DECLINED: [(&str, &str); 1] = [("orders", "cancel-declined-order")];
/// Who hears `OrderConfirmed` without one.
const MAILS_CONFIRMATION: &str = "mail-confirmation";
/// A little less than a nats-server takes, headers included.
const LARGE_BYTES: usize = 1_040_000;
/// How long a service without a database may take to keep what it cannot read, with other shops on the same two cores.
const KEPT_WITHIN: Duration = Duration::from_secs(60);
/// The sessions in which somebody has a fact in hand that ends it, and their end.
const DOOMED: &str = "select count(*) from pg_stat_activity
    where datname = current_database() and usename <> current_user and wait_event = 'PgSleep'";
const LET_GO: &str = "select pg_terminate_backend(pid) from pg_stat_activity
    where datname = current_database() and usename <> current_user and wait_event = 'PgSleep'";
/// Ids that no service can draw: their time lies decades back.
const IDS: u128 = 0x0061_0000_0000_7000_8000_0000_0000_0000;
/// How long ten tries may take, with the processes that make them killed in between.
const GIVEN_UP_WITHIN: Duration = Duration::from_secs(300);
/// How long it may take until a letter has gone that nothing is in the way of, with whoever runs it killed.
const REDRIVEN_WITHIN: Duration = Duration::from_secs(120);

/// A cancelled order that nobody placed.
fn cancelled(order: Uuid) -> Forged {
    let body = format!(r#"{{"order_id":"{order}","reason":"customer"}}"#);
    Forged::fact(order, "orders", "order_cancelled", 1, order, &body)
}

/// A fact in which this is wrong, and the reason for which it is kept.
fn spoilt(fact: Forged, how: Spoilt) -> (Forged, &'static str) {
    match how {
        Spoilt::NoJson => (fact.body(r#"{"order_id": mug}"#), "malformed_json"),
        Spoilt::Encoding => (fact.body([0xff, 0xfe, 0x00]), "bom"),
        Spoilt::Nesting => (fact.body(vec![b'['; 50_000]), "not_an_object"),
        Spoilt::Members => (fact.body("{}"), "bad_body"),
        Spoilt::MemberType => (fact.body(r#"{"order_id":7}"#), "bad_body"),
        Spoilt::Nul => (fact.body(r#"{"reason":"nul \u0000"}"#), "nul"),
        Spoilt::Size => (fact.body(vec![b' '; LARGE_BYTES]), "too_large"),
        Spoilt::NoId => (fact.without("ce-id"), "malformed_headers"),
        Spoilt::UnknownType => {
            (fact.header("ce-type", "orders.order_vanished.v1").without("ce-dataschema"), "subject_mismatch")
        }
        Spoilt::UnknownVersion => (fact.header("ce-specversion", "2.0"), "malformed_headers"),
    }
}

impl Run<'_> {
    /// Stores a message that nobody can read, and expects who hears it to keep it for this reason.
    pub(super) async fn poison(&self, heard_by: Hearer, how: Spoilt) -> Result<()> {
        let lock = self.lock(BROKER);
        let _held = lock.lock().await;
        let id = Uuid::from_u128(IDS + u128::from(self.shop.next_number()));
        let (domain, fact, keepers) = match heard_by {
            Hearer::PaymentsAndInventory => ("orders", "order_cancelled", &CANCELLED[..]),
            Hearer::Orders => ("payments", "payment_declined", &DECLINED[..]),
            Hearer::Notifications => ("orders", "order_confirmed", &[][..]),
        };
        let (forged, reason) = spoilt(Forged::fact(id, domain, fact, 1, id, "{}"), how);
        let letters: Vec<_> = keepers.iter().map(|(service, subscriber)| (*service, *subscriber, reason)).collect();
        self.shop.poison(&forged, &letters).await?;
        if heard_by == Hearer::Notifications {
            self.until_kept_without_a_database(reason).await?;
        }
        Ok(())
    }

    /// Waits until the service that writes mails has kept what it cannot read: its letters are in no database.
    async fn until_kept_without_a_database(&self, reason: &str) -> Result<()> {
        wait::until("notifications to keep what it cannot read", KEPT_WITHIN, || async {
            let letters = self.shop.mail_letters().await.map_err(|error| format!("{error:#}"))?;
            let is_kept = |letter: &Value| letter["subscriber"] == MAILS_CONFIRMATION && letter["reason"] == reason;
            if letters.iter().any(is_kept) { Ok(()) } else { Err(format!("it keeps {} letters", letters.len())) }
        })
        .await?;
        Ok(())
    }

    /// Stores a fact that ends every process that tries to handle it, and waits until it is given up. The database holds the
    /// handler; nobody can tell in whose hand it is, so that both processes die of it.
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
        wait::until("payments to give up what ends it", GIVEN_UP_WITHIN, || async {
            if self.end_doomed(payments).await.map_err(|error| format!("{error:#}"))? {
                return Err("it has ended who had it in hand".to_owned());
            }
            if self.kept(payments, id).await? == 0 { Err("nobody has it in hand".to_owned()) } else { Ok(()) }
        })
        .await?;
        Ok(())
    }

    /// Kills both processes of a service if one of them handles a fact that ends it, and lets their database know.
    async fn end_doomed(&self, service: Service) -> Result<bool> {
        let doomed = self.shop.servers().count(service.of_shop(), DOOMED).await? > 0;
        if doomed {
            self.kill_both(service).await?;
            self.shop.servers().execute(service.of_shop(), LET_GO.to_owned()).await?;
        }
        Ok(doomed)
    }

    /// Stores a fact whose first execution stays in a statement for an hour, and waits until a later one has handled it. Nobody helps.
    pub(super) async fn stuck(&self) -> Result<()> {
        let payments = Service::Payments.of_shop();
        let id = Uuid::from_u128(IDS + u128::from(self.shop.next_number()));
        // A sequence counts also what is rolled back.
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
        wait::until("payments to get over a handler that does not return", GIVEN_UP_WITHIN, || async {
            match self.shop.servers().count(payments, "select count(*) from unstuck").await {
                Ok(0) => Err("the fact has had no effect".to_owned()),
                counted => counted.map(drop).map_err(|error| format!("{error:#}")),
            }
        })
        .await?;
        Ok(())
    }

    /// Stores a fact whose every handler fails, and waits until all have given it up.
    pub(super) async fn hopeless(&self) -> Result<()> {
        let id = Uuid::from_u128(IDS + u128::from(self.shop.next_number()));
        let tables = [(Service::Payments, "payment"), (Service::Inventory, "reservation")];
        for (service, table) in tables {
            self.refuse(service, table, id).await?;
        }
        let letters = CANCELLED.map(|(service, subscriber)| (service, subscriber, "attempts_exhausted"));
        self.shop.poison(&cancelled(id), &letters).await?;
        for (service, _) in tables {
            self.until_given_up(service, id).await?;
        }
        Ok(())
    }

    /// Stores a fact that payments cannot handle, mends that when it is given up, and has it redriven.
    pub(super) async fn redriven(&self) -> Result<()> {
        let payments = Service::Payments;
        let id = Uuid::from_u128(IDS + u128::from(self.shop.next_number()));
        self.refuse(payments, "payment", id).await?;
        self.shop.poison(&cancelled(id), &[]).await?;
        self.until_given_up(payments, id).await?;
        let mend = format!("alter table payment drop constraint \"{id}\"");
        self.shop.servers().execute(payments.of_shop(), mend).await?;
        wait::until("an operator to be done with it", REDRIVEN_WITHIN, || async {
            if self.kept(payments, id).await? == 0 {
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

    /// Has the database of a service refuse every row about an order.
    async fn refuse(&self, service: Service, table: &str, order: Uuid) -> Result<()> {
        let refuse = format!("alter table {table} add constraint \"{order}\" check (order_id <> '{order}') not valid");
        self.shop.servers().execute(service.of_shop(), refuse).await
    }

    /// Waits until a service has given up a fact.
    async fn until_given_up(&self, service: Service, fact: Uuid) -> Result<()> {
        wait::until(&format!("{} to give it up", service.of_shop()), GIVEN_UP_WITHIN, || async {
            if self.kept(service, fact).await? == 0 { Err("it is still tried".to_owned()) } else { Ok(()) }
        })
        .await?;
        Ok(())
    }

    /// How many letters of a fact a service keeps for a person.
    async fn kept(&self, service: Service, fact: Uuid) -> Result<usize, String> {
        let filter = json!({ "event_id": fact, "state": "dead" });
        let letters = self.shop.dead_letters(service.of_shop(), &filter).await;
        letters.map(|letters| letters.len()).map_err(|error| format!("{error:#}"))
    }
}
