//! Events that are numbered within their key, and a subscriber that records the order in which they commit.

use std::ops::Range;
use std::time::Duration;

use async_nats::{HeaderMap, jetstream};
use envelope::headers::CE_SEQUENCE;
use futures_util::future::join_all;
use sagamesh::testing::message;
use sagamesh::{Backoff, Failure, Handled, Policy, Received, Subscriber, Tx};
use sagamesh_testkit::wait;
use sqlx::PgPool;
use uuid::Uuid;

use crate::probe::Opened;
use crate::world::PATIENCE;

/// Enough keys that each of two replicas owns some.
pub(super) const KEYS: Range<u32> = 1..21;

/// Longer than any test, so that only a takeover retries an event.
const BACKOFF: Duration = Duration::from_secs(200);

/// It publishes nothing, so the stream holds only the events of the test.
#[derive(Debug, Clone, Copy)]
pub(super) enum Record {
    Working,
    Failing,
}

impl Subscriber for Record {
    type Event = Opened;
    const NAME: &'static str = "record";

    fn policy(&self) -> Policy {
        Policy { backoff: Backoff { first: BACKOFF, longest: BACKOFF }, ..Policy::default() }
    }

    async fn handle(&self, tx: &mut Tx, received: Received<Opened>) -> Result<Handled, Failure> {
        if matches!(self, Self::Failing) {
            return Err(anyhow::anyhow!("in this build").into());
        }
        sqlx::query("insert into effect (event_id, key, n) values ($1, $2, $3)")
            .bind(received.metadata.id)
            .bind(received.event.id)
            .bind(i64::from(received.event.n))
            .execute(&mut *tx)
            .await?;
        Ok(Handled::Effect)
    }
}

/// Stores the event with the number `n` of each of these keys.
pub(super) async fn publish(jetstream: &jetstream::Context, keys: Range<u32>, n: u32) {
    let store = async |key: u32| {
        let event = Opened { id: Uuid::from_u128(key.into()), n };
        let raw = message(&event, Uuid::from_u64_pair(key.into(), n.into())).unwrap();
        let mut headers = HeaderMap::new();
        for (name, value) in &raw.headers {
            headers.insert(name.as_str(), value.as_str());
        }
        headers.insert(CE_SEQUENCE, format!("{n:020}"));
        jetstream.publish_with_headers(raw.subject, headers, raw.body.into()).await.unwrap().await.unwrap();
    };
    join_all(keys.map(store)).await;
}

/// Waits until each of [`KEYS`] has committed its event `last`. Returns the numbers of each key, in commit order.
pub(super) async fn committed_up_to(pool: &PgPool, last: i64) -> Vec<Vec<i64>> {
    let orders = "select array_agg(n order by position) from effect group by key having max(n) = $1";
    wait::until("the last event of each key", PATIENCE, || async {
        let orders: Vec<Vec<i64>> = sqlx::query_scalar(orders).bind(last).fetch_all(pool).await.unwrap();
        if orders.len() == KEYS.len() { Ok(orders) } else { Err(format!("{orders:?}")) }
    })
    .await
    .unwrap()
}
