//! Tests the verdict of one message for one subscriber, against a real database and without a broker.

mod attempts;
mod batches;
mod corpus;
mod kept;
mod outages;
mod statements;
mod suspects;

use sagamesh::testing::{TestBed, message};
use sagamesh_testkit::TestDatabase;
use uuid::Uuid;

use crate::probe::{AnswerOpened, Opened, service};

/// A replica of the service.
fn bed(database: &TestDatabase, subscriber: &AnswerOpened) -> TestBed {
    TestBed::new(service().subscribe(subscriber.clone()), database.pool().clone())
}

/// Event `n` of a key, with a distinct id.
fn raw_event(key: u128, n: u32) -> envelope::RawMessage {
    let id = Uuid::from_u128(key << 32 | u128::from(n));
    message(&Opened { id: Uuid::from_u128(key), n }, id).unwrap()
}
