//! The model's state: one order, its state in the three services, and the events in flight between them.

use std::collections::BTreeSet;

use inventory::domain::{self as stocking, Demand, Held, Reservation};
use orders::domain::{self as ordering, Status};
use payments::domain::{self as paying, Bill, Charge, Payment};
use serde_json::json;
use uuid::Uuid;

const FUNDS: i64 = 5_000;
const TOTAL: i64 = 1_999;
const PIECES: u32 = 3;

/// The customer's funds and the shop's stock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Resources {
    /// The account covers the order.
    pub(crate) funds: bool,
    /// The stock covers the order.
    pub(crate) stock: bool,
}

/// An event of the flow. Each is published at most once; a second publish fails the exploration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Event {
    OrderCreated,
    OrderConfirmed,
    OrderCancelled,
    PaymentProcessed,
    PaymentDeclined,
    RefundIssued,
    InventoryReserved,
    InventoryFailed,
    InventoryReleased,
}

/// A service that consumes events.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Service {
    Orders,
    Payments,
    Inventory,
}

/// Something that can happen next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    /// A service receives an event for the first time.
    Deliver(Event, Service),
    /// A service receives an event again under a new id, so that its inbox cannot deduplicate it.
    DeliverAgain(Event, Service),
    CustomerCancels,
    DeadlinePasses,
}

#[derive(Debug, Clone)]
pub(crate) struct World {
    resources: Resources,
    order: Status,
    payment: Option<Payment>,
    reservation: Option<Reservation>,
    balance: i64,
    reserved: u32,
    published: BTreeSet<Event>,
    delivered: BTreeSet<(Event, Service)>,
}

impl Event {
    /// The services that subscribe to this event, as in the catalogue.
    fn subscribers(self) -> &'static [Service] {
        match self {
            Self::OrderCreated | Self::OrderCancelled => &[Service::Payments, Service::Inventory],
            Self::PaymentProcessed => &[Service::Inventory],
            Self::InventoryFailed => &[Service::Payments],
            Self::PaymentDeclined | Self::RefundIssued | Self::InventoryReserved => &[Service::Orders],
            Self::OrderConfirmed | Self::InventoryReleased => &[],
        }
    }
}

impl World {
    pub(crate) fn with_a_placed_order(resources: Resources) -> Self {
        Self {
            resources,
            order: Status::Pending,
            payment: None,
            reservation: None,
            balance: if resources.funds { FUNDS } else { TOTAL - 1 },
            reserved: 0,
            published: BTreeSet::from([Event::OrderCreated]),
            delivered: BTreeSet::new(),
        }
    }

    pub(crate) fn published(&self) -> impl Iterator<Item = Event> {
        self.published.iter().copied()
    }

    /// Whether every event has reached all its subscribers.
    pub(crate) fn is_quiet(&self) -> bool {
        !self.steps().iter().any(|step| matches!(step, Step::Deliver(..)))
    }

    pub(crate) fn steps(&self) -> Vec<Step> {
        let deliveries =
            self.published.iter().flat_map(|&event| event.subscribers().iter().map(move |&service| (event, service)));
        let steps = deliveries.map(|(event, service)| match self.delivered.contains(&(event, service)) {
            true => Step::DeliverAgain(event, service),
            false => Step::Deliver(event, service),
        });
        steps.chain([Step::CustomerCancels, Step::DeadlinePasses]).collect()
    }

    pub(crate) fn after(&self, step: Step) -> Self {
        let mut next = self.clone();
        match step {
            Step::Deliver(event, service) => {
                next.delivered.insert((event, service));
                next.deliver(event, service);
            }
            Step::DeliverAgain(event, service) => {
                next.deliver(event, service);
                assert_eq!(
                    format!("{next:?}"),
                    format!("{self:?}"),
                    "{event:?} delivered again to {service:?} changed something"
                );
            }
            Step::CustomerCancels => next.act_on_order(ordering::Input::CustomerCancel),
            Step::DeadlinePasses => next.act_on_order(ordering::Input::Deadline),
        }
        next
    }

    fn deliver(&mut self, event: Event, service: Service) {
        match (service, event) {
            (Service::Orders, Event::InventoryReserved) => self.act_on_order(ordering::Input::InventoryReserved),
            (Service::Orders, Event::PaymentDeclined) => self.act_on_order(ordering::Input::PaymentDeclined),
            (Service::Orders, Event::RefundIssued) => {
                self.act_on_order(ordering::Input::RefundIssued("inventory_failed".into()));
            }
            (Service::Payments, Event::OrderCreated) => self.act_on_payment(paying::Input::OrderCreated(bill())),
            (Service::Payments, Event::InventoryFailed) => {
                self.act_on_payment(paying::Input::InventoryFailed("out_of_stock".into()));
            }
            (Service::Payments, Event::OrderCancelled) => self.act_on_payment(paying::Input::OrderCancelled),
            (Service::Inventory, Event::OrderCreated) => self.act_on_stock(&stocking::Input::OrderCreated(demand())),
            (Service::Inventory, Event::PaymentProcessed) => self.act_on_stock(&stocking::Input::PaymentProcessed),
            (Service::Inventory, Event::OrderCancelled) => self.act_on_stock(&stocking::Input::OrderCancelled),
            unsubscribed => panic!("no such subscription: {unsubscribed:?}"),
        }
    }

    fn act_on_order(&mut self, input: ordering::Input) {
        match ordering::on(Some(&self.order), input) {
            ordering::Decision::Confirm => {
                self.order = Status::Confirmed;
                self.publish(Event::OrderConfirmed);
            }
            ordering::Decision::Cancel(reason) => {
                self.order = Status::Cancelled(reason);
                self.publish(Event::OrderCancelled);
            }
            ordering::Decision::Keep(kept) => assert_ne!(kept, ordering::Kept::ContradictsConfirmed, "{self:?}"),
            ordering::Decision::Unknown => panic!("the order is there from the start"),
        }
    }

    fn act_on_payment(&mut self, input: paying::Input) {
        match paying::on(self.payment.as_ref(), input) {
            paying::Decision::Charge(bill) if self.balance >= bill.amount.minor => {
                self.balance -= bill.amount.minor;
                self.payment = Some(Payment::Charged(Charge { payment_id: Uuid::max(), bill }));
                self.publish(Event::PaymentProcessed);
            }
            paying::Decision::Charge(_) | paying::Decision::Decline(..) => {
                self.payment = Some(Payment::Declined);
                self.publish(Event::PaymentDeclined);
            }
            paying::Decision::Refund(charge, _) => {
                self.balance += charge.bill.amount.minor;
                self.payment = Some(Payment::Refunded(charge));
                self.publish(Event::RefundIssued);
            }
            paying::Decision::Block => self.payment = Some(Payment::Blocked),
            paying::Decision::Keep(_) => {}
        }
    }

    fn act_on_stock(&mut self, input: &stocking::Input) {
        match stocking::on(self.reservation.as_ref(), input) {
            stocking::Decision::Note(demand) => self.reservation = Some(Reservation::Noted(demand)),
            stocking::Decision::AwaitOrder => self.reservation = Some(Reservation::Paid),
            stocking::Decision::Reserve(demand) if self.resources.stock => {
                self.reserved += pieces(&demand);
                self.reservation = Some(Reservation::Reserved(Held { reservation_id: Uuid::max(), demand }));
                self.publish(Event::InventoryReserved);
            }
            stocking::Decision::Reserve(_) | stocking::Decision::Refuse => {
                self.reservation = Some(Reservation::Failed);
                self.publish(Event::InventoryFailed);
            }
            stocking::Decision::Release(held) => {
                self.reserved -= pieces(&held.demand);
                self.reservation = Some(Reservation::Released);
                self.publish(Event::InventoryReleased);
            }
            stocking::Decision::Block => self.reservation = Some(Reservation::Cancelled),
            stocking::Decision::BlockPaid => self.reservation = Some(Reservation::CancelledPaid),
            stocking::Decision::Keep(_) => {}
        }
    }

    fn publish(&mut self, event: Event) {
        assert!(self.published.insert(event), "{event:?} is published a second time: {self:?}");
    }

    /// Checks the invariants that must hold in every state.
    pub(crate) fn check(&self) {
        let has = |event| self.published.contains(&event);
        let spent = self.resources.funds && has(Event::PaymentProcessed) && !has(Event::RefundIssued);
        let opening = Self::with_a_placed_order(self.resources).balance;
        assert_eq!(self.balance, opening - i64::from(spent) * TOTAL, "money: {self:?}");
        let held = has(Event::InventoryReserved) && !has(Event::InventoryReleased);
        assert_eq!(self.reserved, u32::from(held) * PIECES, "stock: {self:?}");
        for (effect, undoing) in [
            (Event::PaymentProcessed, Event::RefundIssued),
            (Event::PaymentProcessed, Event::InventoryReserved),
            (Event::InventoryReserved, Event::InventoryReleased),
            (Event::InventoryReserved, Event::OrderConfirmed),
        ] {
            assert!(has(effect) || !has(undoing), "{undoing:?} without {effect:?}: {self:?}");
        }
        assert!(!(has(Event::OrderConfirmed) && has(Event::OrderCancelled)), "two ends: {self:?}");
    }

    /// Checks the invariants that must hold when nothing is left to deliver.
    pub(crate) fn check_end(&self) {
        let charged = matches!(self.payment, Some(Payment::Charged(_)));
        let reserved = matches!(self.reservation, Some(Reservation::Reserved(_)));
        match self.order {
            Status::Pending => panic!("stuck: {self:?}"),
            Status::Confirmed => assert!(charged && reserved, "confirmed for nothing: {self:?}"),
            Status::Cancelled(_) => assert!(!charged && !reserved, "cancelled, not undone: {self:?}"),
        }
        // Payments responds to the order exactly once, and inventory to the payment.
        let count = |events: [Event; 2]| events.into_iter().filter(|event| self.published.contains(event)).count();
        assert_eq!(count([Event::PaymentProcessed, Event::PaymentDeclined]), 1, "{self:?}");
        let paid = usize::from(self.published.contains(&Event::PaymentProcessed));
        assert_eq!(count([Event::InventoryReserved, Event::InventoryFailed]), paid, "{self:?}");
    }
}

fn bill() -> Bill {
    let total = serde_json::from_value(json!({ "minor": TOTAL, "currency": "EUR", "scale": 2 })).expect("an amount");
    Bill::new(Uuid::max(), total).expect("an amount above zero")
}

fn demand() -> Demand {
    serde_json::from_value(json!([{ "sku": "cup", "quantity": PIECES }])).expect("a demand")
}

fn pieces(demand: &Demand) -> u32 {
    demand.lines().iter().map(|line| line.quantity).sum()
}
