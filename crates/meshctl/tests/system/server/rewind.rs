//! A rewind pauses the consumer around its reset, and leaves an operator's pause as it was.

use std::sync::atomic::{AtomicBool, Ordering};

use cli_base::output::Format;
use deploy::rewind::{Rewind, rewind};
use envelope::Timestamp;
use meshctl::outcome::Outcome;
use tokio::time::Instant;

use super::*;

const SUBJECT: &str = "evt.orders.order_created.v1.7";

async fn info(operator: &Broker) -> Value {
    operator.api("CONSUMER.INFO.EVT.payments", &json!({})).await.unwrap()
}

/// Pauses the consumer for this long by the server's clock, and returns the deadline as the server shows it.
async fn pause(operator: &Broker, time: Duration) -> Value {
    let now = Timestamp::from_rfc3339(info(operator).await["ts"].as_str().unwrap()).unwrap();
    let request = json!({ "pause_until": Timestamp::from_offset(now.as_offset() + time) });
    operator.api("CONSUMER.PAUSE.EVT.payments", &request).await.unwrap()["pause_until"].clone()
}

async fn until_paused(operator: &Broker) -> Value {
    wait::until("the pause", PATIENCE, || async {
        let info = info(operator).await;
        if info["paused"] == true { Ok(info) } else { Err(info) }
    })
    .await
    .unwrap()
}

async fn applied() -> (Nats, Broker) {
    let (nats, operator) = server(&declared()).await;
    deploy::apply(&operator, &declared()).await.unwrap();
    (nats, operator)
}

async fn consumer(payments: &Broker) -> PullConsumer {
    payments.jetstream.get_stream_no_info("EVT").await.unwrap().get_consumer("payments").await.unwrap()
}

#[tokio::test]
async fn an_operators_pause_outlasts_a_rewind() {
    let (_nats, operator) = applied().await;
    // The rewind has to extend the first for a while, and need not touch the second.
    for seconds in [9, 3_600] {
        let deadline = pause(&operator, Duration::from_secs(seconds)).await;
        rewind(&operator, "payments", 1).await.unwrap();
        assert_eq!(info(&operator).await["config"]["pause_until"], deadline, "{seconds} s");
    }
}

#[tokio::test]
async fn a_pause_that_an_operator_sets_during_a_rewind_stays() {
    let (_nats, operator) = applied().await;
    let meanwhile = async {
        until_paused(&operator).await;
        pause(&operator, Duration::from_secs(3_600)).await
    };
    let (rewound, deadline) = tokio::join!(rewind(&operator, "payments", 1), meanwhile);
    rewound.unwrap();
    assert_eq!(info(&operator).await["config"]["pause_until"], deadline);
}

#[tokio::test]
async fn a_consumer_that_is_resumed_before_the_reset_is_not_rewound() {
    let (nats, operator) = applied().await;
    publish_event(&broker(&nats, "orders").await, &operator, SUBJECT).await;
    let mut events = consumer(&broker(&nats, "payments").await).await.fetch().max_messages(1).messages().await.unwrap();
    events.next().await.unwrap().unwrap().double_ack().await.unwrap();
    let meanwhile = async {
        let left = until_paused(&operator).await["pause_remaining"].as_u64().unwrap();
        assert!(Duration::from_nanos(left) <= Duration::from_secs(10), "it must resume soon if meshctl dies");
        operator.api("CONSUMER.PAUSE.EVT.payments", &json!({})).await.unwrap();
    };
    let (rewound, ()) = tokio::join!(rewind(&operator, "payments", 1), meanwhile);
    assert!(rewound.unwrap_err().to_string().contains("was not rewound"));
    assert_eq!(pending(&operator, "payments").await, 0);
}

#[tokio::test]
async fn the_position_is_read_again_during_the_pause() {
    let (nats, operator) = applied().await;
    let orders = broker(&nats, "orders").await;
    let payments = broker(&nats, "payments").await;
    for _ in 0..3 {
        publish_event(&orders, &operator, SUBJECT).await;
    }
    let mut events = consumer(&payments).await.fetch().max_messages(3).messages().await.unwrap();
    let first = events.next().await.unwrap().unwrap();
    let meanwhile = async {
        until_paused(&operator).await;
        first.double_ack().await.unwrap();
    };
    let (rewound, ()) = tokio::join!(rewind(&operator, "payments", 3), meanwhile);
    assert_eq!(rewound.map(|rewound| (rewound.sequence, rewound.pending)).unwrap(), (2, 2));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn on_a_cluster_under_traffic_the_deliveries_before_and_after_a_rewind_do_not_mix() {
    let declaration = declared();
    let options = NatsOptions::new().default_sync().users(nats_users(&declaration.users));
    let cluster = NatsCluster::start(3, options).await.unwrap();
    cluster.apply(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../nats")).await.unwrap();
    let operator = broker(cluster.node(0), OPERATOR).await;
    let orders = broker(cluster.node(1), "orders").await;
    let payments = broker(cluster.node(2), "payments").await;
    let mut events = consumer(&payments).await.messages().await.unwrap();

    let is_over = AtomicBool::new(false);
    let traffic = async {
        while !is_over.load(Ordering::Relaxed) {
            orders.jetstream.publish(SUBJECT, "{}".into()).await.unwrap().await.unwrap();
        }
    };
    let rewinding = async {
        wait::until("traffic", PATIENCE, || async {
            let floor = info(&operator).await["ack_floor"]["stream_seq"].as_u64().unwrap();
            if floor >= 50 { Ok(()) } else { Err(floor) }
        })
        .await
        .unwrap();
        rewind(&operator, "payments", 10).await.unwrap();
        let after = info(&operator).await;
        assert_eq!((&after["paused"], &after["config"]["pause_until"]), (&Value::Null, &Value::Null));
    };
    // The number and the stream sequence of each delivery, and when it arrived, up to the hundredth after the rewind.
    let receiving = async {
        let mut received: Vec<(u64, u64, Instant)> = Vec::new();
        while received.last().is_none_or(|(number, sequence, _)| *number < 100 || number == sequence) {
            let event = tokio::time::timeout(PATIENCE, events.next()).await.unwrap().unwrap().unwrap();
            let place = event.info().unwrap();
            received.push((place.consumer_sequence, place.stream_sequence, Instant::now()));
            event.ack().await.unwrap();
        }
        is_over.store(true, Ordering::Relaxed);
        received
    };
    let ((), (), received) = tokio::join!(traffic, rewinding, receiving);

    let (before, after) = received.split_at(received.len() - 100);
    assert!(before.iter().zip(1..).all(|(delivery, n)| (delivery.0, delivery.1) == (n, n)), "{before:?}");
    assert!(after.iter().zip(1..).all(|(delivery, n)| (delivery.0, delivery.1) == (n, n + 9)), "{after:?}");
    // Two seconds, less the time for which the last delivery was in flight.
    let quiet = after[0].2 - before[before.len() - 1].2;
    assert!(quiet > Duration::from_millis(1_200), "{quiet:?}");
}

#[tokio::test]
async fn a_new_consumer_starts_at_its_declared_position() {
    let mut declaration = declared();
    let (nats, operator) = server(&declaration).await;
    deploy::apply(&operator, &declaration).await.unwrap();
    let orders = broker(&nats, "orders").await;
    publish_event(&orders, &operator, "evt.orders.order_created.v1.7").await;
    let second = publish_event(&orders, &operator, "evt.orders.order_created.v1.7").await;
    publish_event(&orders, &operator, "evt.orders.order_created.v1.7").await;
    for (name, begins, expected, earliest) in [
        ("from_the_beginning", json!({ "deliver_policy": "all" }), 3, Some(1)),
        ("from_now", json!({ "deliver_policy": "new" }), 0, None),
        ("from_a_time", json!({ "deliver_policy": "by_start_time", "opt_start_time": second }), 2, Some(2)),
        ("from_a_place", json!({ "deliver_policy": "by_start_sequence", "opt_start_seq": 3 }), 1, Some(3)),
    ] {
        let mut consumer = declaration.consumers["payments"].clone();
        consumer.extend([("name".to_owned(), json!(name)), ("durable_name".to_owned(), json!(name))]);
        consumer.extend(begins.as_object().unwrap().clone());
        declaration.consumers.insert(name.to_owned(), consumer);
        assert!(deploy::apply(&operator, &declaration).await.unwrap().applied);
        assert_eq!(pending(&operator, name).await, expected, "{name}");
        let info = operator.api(&format!("CONSUMER.INFO.EVT.{name}"), &json!({})).await.unwrap();
        let beginning = deploy::rewind::beginning(&operator, &info["config"]).await;
        assert_eq!(beginning.as_ref().ok().copied().flatten(), earliest, "{name}: {beginning:?}");
        // A rewind on the server agrees with that start position.
        let result = rewind(&operator, name, earliest.unwrap_or(1)).await;
        assert_eq!(result.map(|rewound| rewound.pending).ok(), earliest.map(|_| expected), "{name}");
    }
    let after = plan(&operator, &declaration).await;
    assert!(after.is_empty(), "{after}");
}

/// A new subscriber starts at its service's position, and consumes earlier events only after a rewind.
#[tokio::test]
async fn a_new_subscriber_starts_at_its_services_position_unless_rewound() {
    let mut declaration = declared();
    let (nats, operator) = server(&declaration).await;
    deploy::apply(&operator, &declaration).await.unwrap();
    let orders = broker(&nats, "orders").await;
    for subject in ["evt.orders.order_created.v1.7", "evt.orders.order_confirmed.v1.7", "evt.orders.order_created.v1.7"]
    {
        publish_event(&orders, &operator, subject).await;
    }
    let payments = broker(&nats, "payments").await;
    let stream = payments.jetstream.get_stream_no_info("EVT").await.unwrap();
    let consumer: PullConsumer = stream.get_consumer("payments").await.unwrap();
    let mut events = consumer.fetch().max_messages(2).messages().await.unwrap();
    while let Some(event) = events.next().await {
        event.unwrap().double_ack().await.unwrap();
    }
    let filters = declaration.consumers.get_mut("payments").unwrap()["filter_subjects"].as_array_mut().unwrap();
    filters.push(json!("evt.orders.order_confirmed.v1.*"));
    assert!(deploy::apply(&operator, &declaration).await.unwrap().applied);
    publish_event(&orders, &operator, "evt.orders.order_confirmed.v1.7").await;
    assert_eq!(pending(&operator, "payments").await, 1, "events stored before the change are not delivered");

    let rewound = rewind(&operator, "payments", 1).await.unwrap();
    assert_eq!((rewound.pending, pending(&operator, "payments").await), (4, 4));
    let mut events = consumer.fetch().max_messages(4).messages().await.unwrap();
    let mut sequences = Vec::new();
    while let Some(event) = events.next().await {
        let event = event.unwrap();
        sequences.push(event.info().unwrap().stream_sequence);
        event.double_ack().await.unwrap();
    }
    assert_eq!(sequences, [1, 2, 3, 4]);
    assert!(plan(&operator, &declaration).await.is_empty());
}

/// Unacknowledged messages are redelivered too, even when they are older than the rewind's target.
#[tokio::test]
async fn a_rewind_skips_no_unacknowledged_message() {
    let declaration = declared();
    let (nats, operator) = server(&declaration).await;
    deploy::apply(&operator, &declaration).await.unwrap();
    let orders = broker(&nats, "orders").await;
    let mut last = String::new();
    for _ in 0..3 {
        last = publish_event(&orders, &operator, "evt.orders.order_created.v1.7").await;
    }
    let payments = broker(&nats, "payments").await;
    let stream = payments.jetstream.get_stream_no_info("EVT").await.unwrap();
    let consumer: PullConsumer = stream.get_consumer("payments").await.unwrap();
    let mut events = consumer.fetch().max_messages(3).messages().await.unwrap();
    while let Some(event) = events.next().await {
        let event = event.unwrap();
        if event.info().unwrap().stream_sequence > 1 {
            event.double_ack().await.unwrap();
        }
    }
    let rewind = Rewind { service: "payments".to_owned(), to: last.parse().unwrap(), yes: true };
    let target = target(&nats, nats.creds_file(OPERATOR).unwrap());
    let outcome = deploy::run(deploy::Verb::Rewind(rewind), &target, Format::Json).await.unwrap();
    assert_eq!((outcome, pending(&operator, "payments").await), (Outcome::Yes, 3));
}
