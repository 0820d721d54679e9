//! The backlog of a failing key is parked without a database too.

use sagamesh::Received;
use sagamesh_testkit::wait;

use crate::fixtures::kv::probe::{script, service};
use crate::fixtures::kv::world::KvWorld;
use crate::fixtures::store::Store;
use crate::probe::{Act, Opened};
use crate::world::PATIENCE;

/// More events wait behind the failing one than the consumer's window of 256 holds.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failing_key_with_a_backlog_holds_up_no_other() {
    let world = KvWorld::start().await;
    Store::Buckets(&world).publish(&Vec::from_iter((1..=260).map(|n| (1, n)).chain([(2, 0)]))).await;
    let act = |received: &Received<Opened>| if received.event.n == 1 { Act::Fail("a bug") } else { Act::Answer };
    let subscriber = script(act).policy(|policy| policy.attempts_max = u32::MAX);
    let running = world.run(service(subscriber.clone())).await;
    let is_handled = || async { subscriber.entries().iter().any(|note| note.n == 0).then_some(()).ok_or("it waits") };
    wait::until("the other key", PATIENCE, is_handled).await.unwrap();
    assert!(subscriber.entries().iter().all(|note| note.n <= 1), "nothing passes the failing event");
    running.stop().await.unwrap();
}
