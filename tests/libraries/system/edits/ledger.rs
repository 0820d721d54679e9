//! The builds of a service whose handlers note their work in the table `done`. `ledger.py` has the same builds.

use sagamesh::prelude::*;
use sagamesh_contracts::Event;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The build `old`, the build `new` with every safe edit, or `old` with the unsafe edit of that name.
pub(super) fn build(name: &str) -> Service {
    let service = Service::new("ledger", "test", sqlx::migrate::Migrator::DEFAULT)
        .publisher("feed", publishes![Placed, Paid, Closed]);
    if name == "new" {
        let service = service.subscribe_call(Charge).saga::<WithPayment>();
        return service.subscribe(Bill).subscribe(Mail).subscribe(ShipPaid).subscribe(Tally);
    }
    let service = if name == "renamed" { service.subscribe_call(ChargeCard) } else { service.subscribe_call(Charge) };
    let service = match name {
        "renamed-saga" => service.saga::<Purchase>(),
        "other-key" => service.saga::<ByCustomer>(),
        _ => service.saga::<Order>(),
    };
    let service =
        if name == "split" { service.subscribe(Bill).subscribe(MailAtOnce) } else { service.subscribe(BillAndMail) };
    let service = if name == "moved" { service.subscribe(ShipMoved) } else { service.subscribe(Ship) };
    service.subscribe(Count).subscribe(Audit)
}

macro_rules! events {
    ($($event:ident),*) => {$(
        #[derive(Serialize, Deserialize, JsonSchema, Event)]
        #[event(domain = "ledger", key = id)]
        struct $event {
            id: String,
            customer: String,
        }
    )*};
}

events!(Placed, Paid, Closed, Billed, Mailed);

async fn note(tx: &mut Tx, work: &str, id: &str) -> Result<Handled, Failure> {
    sqlx::query("insert into done (work, id) values ($1, $2::int)").bind(work).bind(id).execute(&mut *tx).await?;
    Ok(Handled::Effect)
}

/// Declares a subscriber that notes its own name.
macro_rules! noting {
    ($subscriber:ident, $name:literal, $event:ident $(, $published:ident)?) => {
        struct $subscriber;

        impl Subscriber for $subscriber {
            type Event = $event;
            const NAME: &'static str = $name;
            const PUBLISHES: Publishes = publishes![$($published)?];

            async fn handle(&self, tx: &mut Tx, received: Received<$event>) -> Result<Handled, Failure> {
                note(tx, $name, &received.event.id).await
            }
        }
    };
}

noting!(Audit, "audit", Placed);
noting!(Ship, "ship", Placed);
noting!(ShipMoved, "ship", Paid);
noting!(ShipPaid, "ship-paid", Paid);
noting!(Count, "count", Closed);
noting!(Tally, "tally", Closed);
noting!(Mail, "mail", Billed, Mailed);
noting!(MailAtOnce, "mail", Placed, Mailed);

#[call("charge", record = record_charge)]
async fn charge(_: Call, _: &Placed) -> Result<(), Failure> {
    Ok(())
}

#[call("charge-card", record = record_charge)]
async fn charge_card(_: Call, _: &Placed) -> Result<(), Failure> {
    Ok(())
}

async fn record_charge(tx: &mut Tx, event: Placed, (): ()) -> Result<Handled, Failure> {
    note(tx, "charge", &event.id).await
}

#[subscriber("bill", publishes![Mailed])]
async fn bill_and_mail(tx: &mut Tx, event: Placed) -> Result<Handled, Failure> {
    note(tx, "bill", &event.id).await?;
    note(tx, "mail", &event.id).await
}

#[subscriber("bill", publishes![Billed])]
async fn bill(tx: &mut Tx, Placed { id, customer }: Placed) -> Result<Handled, Failure> {
    tx.publish(&Billed { id: id.clone(), customer })?;
    note(tx, "bill", &id).await
}

/// Declares a saga whose state lists the steps that have run.
macro_rules! listing {
    ($state:ident, ($($arguments:tt)*), $($step:ident: $event:ident),*) => {
        #[derive(Default, Serialize, Deserialize)]
        struct $state {
            steps: String,
        }

        #[saga($($arguments)*)]
        impl $state {$(
            #[step]
            fn $step(&mut self, _: &mut Effects, _: &$event) {
                self.steps += concat!(stringify!($step), " ");
            }
        )*}
    };
}

listing!(Order, ("order"), placed: Placed, closed: Closed);
listing!(Purchase, ("purchase"), placed: Placed, closed: Closed);
listing!(ByCustomer, ("order", key = customer), placed: Placed, closed: Closed);
listing!(WithPayment, ("order"), placed: Placed, paid: Paid, closed: Closed);
