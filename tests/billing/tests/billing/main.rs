//! Tests the sagas without a broker.

#[path = "../../services/subscriptions/src/invoice.rs"]
mod invoice;
mod sagas;
#[path = "../../services/subscriptions/src/subscription.rs"]
mod subscription;
mod upgrade;
