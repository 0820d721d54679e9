//! Tests the relay's decisions after publishing.

use std::sync::Arc;

use sagamesh_testkit::{Direction, Proxy};
use sqlx::PgPool;
use tokio_util::sync::CancellationToken;

use super::*;
use crate::base::config::NatsTls;
use crate::base::context::ServiceContext;
use crate::nats::{Broker, BrokerOptions};
use crate::outbox::relay::claim::{self, Range};
use crate::postgres::relay_pool::RelayPool;
use crate::postgres::schema;

const EPOCH: i64 = 7;

/// Until the keys with dead rows are reloaded, only the relay's in-memory state blocks the key's later events.
#[tokio::test]
async fn a_dead_row_blocks_its_key_even_if_the_database_reply_is_lost() {
    let database = schema::migrated().await;
    let context = ServiceContext::new("orders", "test", Arc::new(crate::base::clock::System));
    sqlx::query(
        "insert into mesh.outbox (bucket_group, event_id, subject, event_type, partition_key, key_version, headers, payload,
                                  attempts)
         select 0, gen_random_uuid(), 'evt.a.b.v1.0', 'a.b.v1', 'key ' || n, 1, '[]', '{}', $1 from generate_series(1, 2) n",
    )
    .bind(ATTEMPTS_MAX - 1)
    .execute(database.pool())
    .await
    .unwrap();
    sqlx::query("update mesh.outbox_lease set owner = $1, epoch = $2 where bucket_group = 0")
        .bind(context.instance)
        .bind(EPOCH)
        .execute(database.pool())
        .await
        .unwrap();
    let range = Range { bucket_group: 0, epoch: EPOCH, after: 0 };
    let rows = claim::above(database.pool(), &[range], &[], &[], 10).await.unwrap();

    let (_, place) = database.url().split_once('@').unwrap();
    let proxy = Proxy::start(place.split('/').next().unwrap().parse().unwrap()).await.unwrap();
    let pool = RelayPool::of(PgPool::connect(&proxy.through(database.url())).await.unwrap());
    // Nothing is published here.
    let nowhere = BrokerOptions { url: "nats://127.0.0.1:1".to_owned(), credentials: None, tls: NatsTls::default() };
    let broker = Broker::connect(nowhere, Arc::clone(&context)).await.unwrap();
    let mut relay =
        Relay::new(pool, context, broker, crate::outbox::handover::Handover::new().1, CancellationToken::new());
    // The first call prepares the statement, so the reply lost in the second is that of its execution.
    relay.refuse(&rows[0], "never").await.unwrap();
    proxy.cut_after(Direction::ToClient, 0);
    relay.refuse(&rows[1], "never").await.unwrap_err();

    let dead: i64 =
        sqlx::query_scalar("select count(*) from mesh.outbox_dead").fetch_one(database.pool()).await.unwrap();
    assert_eq!(dead, 2, "the row moved to outbox_dead anyway");
    assert!(relay.reader.blocked.is_held(&rows[1].key, Instant::now()));
}
