//! Tests the sagas without a broker.
#![expect(clippy::unwrap_used, reason = "a step of a test that fails is a failed test")]

#[path = "../../services/subscriptions/src/invoice.rs"]
mod invoice;
mod sagas;
#[path = "../../services/subscriptions/src/subscription.rs"]
mod subscription;
mod upgrade;
