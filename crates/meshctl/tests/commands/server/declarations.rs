//! A declaration is either applied, or refused with the name of the offending field before anything changes.

use super::*;

/// The declaration with these fields set in `EVT`, a bucket or a consumer. A `null` removes the field.
fn with(asset: &str, fields: &Value) -> Declaration {
    changed(declared(), asset, fields)
}

fn changed(mut declaration: Declaration, asset: &str, fields: &Value) -> Declaration {
    let Declaration { stream, buckets, consumers, .. } = &mut declaration;
    let config = consumers.get_mut(asset).or(buckets.get_mut(asset)).unwrap_or(stream);
    config.extend(fields.as_object().unwrap().clone());
    config.retain(|_, value| !value.is_null());
    declaration
}

/// Returns the plan that refuses the field, and asserts that `apply` also refuses and leaves the server unchanged.
async fn refusal(operator: &Broker, declaration: &Declaration, field: &str) -> String {
    let before = deploy::live(operator, declaration).await.unwrap();
    let planned = plan(operator, declaration).await;
    assert!(planned.refused().any(|(_, change)| change.field == field), "{field}: {planned}");
    let applied = deploy::apply(operator, declaration).await.unwrap();
    assert!(!applied.applied, "{applied}");
    assert_eq!(deploy::live(operator, declaration).await.unwrap(), before);
    planned.to_string()
}

/// Invalid changes: the asset, the fields to set, the field that is refused, and a part of the reason.
fn unusable() -> Vec<(&'static str, Value, &'static str, &'static str)> {
    vec![
        ("payments", json!({ "max_deliver": 5 }), "max_deliver", "drops a message"),
        ("payments", json!({ "ack_wait": 30_000 }), "ack_wait", "30µs, shorter than 10 s"),
        ("payments", json!({ "ack_wait": null, "backoff": ["1s", "1m"] }), "backoff", "begins with 1s"),
        ("payments", json!({ "backoff": ["1m"] }), "backoff", "does not begin with ack_wait"),
        ("payments", json!({ "ack_policy": null }), "ack_policy", "not explicit"),
        ("payments", json!({ "inactive_threshold": "1h" }), "inactive_threshold", "idle durable"),
        ("payments", json!({ "headers_only": true }), "headers_only", "body"),
        ("payments", json!({ "deliver_subject": "push" }), "deliver_subject", "pulls"),
        ("payments", json!({ "mem_storage": true }), "mem_storage", "position"),
        ("payments", json!({ "priority_policy": "pinned_client" }), "priority_policy", "0 groups"),
        ("payments", json!({ "priority_timeout": "1m" }), "priority_timeout", "needs priority_policy"),
        ("payments", json!({ "opt_start_seq": 7 }), "opt_start_seq", "by_start_sequence"),
        ("payments", json!({ "num_replicas": 3 }), "num_replicas", "num_replicas is above"),
        ("payments", json!({ "filter_subjects": ["evt.>", "evt.a.*"] }), "filter_subjects", "overlap"),
        (
            "payments",
            json!({ "filter_subjects": ["evt. a"] }),
            "filter_subjects",
            "filter_subjects[0] has to be a subject",
        ),
        ("payments", json!({ "max_ack_pending": 6.5 }), "max_ack_pending", "a whole number"),
        ("EVT", json!({ "max_byte": 1_000 }), "max_byte", "did you mean max_bytes?"),
        ("EVT", json!({ "placement": { "tag": ["ssd"] } }), "placement", "placement.tag is not a JetStream field"),
        ("EVT", json!({ "max_age": "a fortnight" }), "max_age", "has to be a duration"),
        ("EVT", json!({ "compression": "gzip" }), "compression", "one of none, s2"),
        ("EVT", json!({ "discard": "old" }), "discard", "unread events"),
        ("EVT", json!({ "storage": "memory" }), "storage", "loses every event"),
        ("EVT", json!({ "max_msgs_per_subject": 1_000 }), "max_msgs_per_subject", "unread events"),
        ("EVT", json!({ "no_ack": true }), "no_ack", "confirmed"),
        ("EVT", json!({ "allow_atomic": false, "persist_mode": "async" }), "persist_mode", "on disk"),
        ("EVT", json!({ "duplicate_window": "15d" }), "duplicate_window", "longer than max_age"),
        ("EVT", json!({ "num_replicas": 3 }), "num_replicas", "no cluster"),
        ("EVT", json!({ "max_consumers": 3 }), "name", "consumer 4 of the 3"),
        // The bucket's file is unchanged, but its service would no longer start.
        ("EVT", json!({ "max_age": "16d" }), "max_age", "twice the age of EVT"),
        ("dead_notifications", json!({ "max_age": "90d" }), "max_age", "drops dead letters"),
        ("inbox_notifications", json!({ "deny_purge": true }), "allow_rollup_hdrs", "deny_purge"),
    ]
}

#[tokio::test]
async fn an_invalid_configuration_is_neither_created_nor_updated() {
    let (_nats, operator) = server(&declared()).await;
    for is_there in [false, true] {
        // Lowering `max_consumers` removes no existing consumer, so that case applies only on creation.
        for (asset, fields, field, why) in unusable().into_iter().filter(|case| !is_there || case.2 != "name") {
            let refused = refusal(&operator, &with(asset, &fields), field).await;
            assert!(refused.contains(why), "{fields}: {refused}");
        }
        applies(&operator, &declared()).await;
    }
}

#[tokio::test]
async fn equivalent_spellings_of_a_configuration_are_accepted() {
    let (_nats, operator) = server(&declared()).await;
    let stream = json!({
        "max_age": "336h0m0s", "duplicate_window": 1.2e11, "sealed": false, "consumer_limits": {}, "placement": { "cluster": "" },
        "metadata": { "_nats.level": "1" }, "persist_mode": "default",
    });
    let consumer = json!({
        "ack_wait": "30s", "max_waiting": 64.0, "filter_subject": "", "pause_until": "0001-01-01T00:00:00Z",
        "priority_policy": "none", "backoff": [],
    });
    applies(&operator, &changed(with("EVT", &stream), "payments", &consumer)).await;
    let plain = plan(&operator, &declared()).await;
    assert!(plain.is_empty(), "they mean the same: {plain}");
}

#[tokio::test]
async fn server_defaults_and_pauses_are_not_drift() {
    let (_nats, operator) = server(&declared()).await;
    for (fields, field, expected) in [
        (
            json!({ "priority_policy": "pinned_client", "priority_groups": ["one"] }),
            "priority_timeout",
            json!(120_000_000_000_u64),
        ),
        (json!({ "ack_wait": null, "backoff": ["20s", "1s"] }), "ack_wait", json!(20_000_000_000_u64)),
        (json!({ "max_ack_pending": null }), "max_ack_pending", json!(1_000)),
        (json!({ "max_ack_pending": -1 }), "max_ack_pending", json!(-1)),
        (json!({ "max_batch": 10 }), "max_batch", json!(10)),
        (json!({}), "max_batch", Value::Null),
    ] {
        applies(&operator, &with("payments", &fields)).await;
        let info = operator.api("CONSUMER.INFO.EVT.payments", &json!({})).await.unwrap();
        assert_eq!(info["config"][field], expected, "{fields}");
    }
    for (end, is_reported) in [("2200-01-01T00:00:00Z", true), ("2020-01-01T00:00:00Z", false)] {
        operator.api("CONSUMER.PAUSE.EVT.payments", &json!({ "pause_until": end })).await.unwrap();
        applies(&operator, &with("payments", &json!({ "description": end }))).await;
        assert_eq!(plan(&operator, &declared()).await.to_string().contains("consumer resume"), is_reported);
    }
    refusal(&operator, &with("payments", &json!({ "pause_until": "2200-01-01T00:00:00Z" })), "pause_until").await;
}

#[tokio::test]
async fn a_bucket_that_was_declared_without_markers_gets_them() {
    let (_nats, operator) = server(&declared()).await;
    applies(&operator, &with("inbox_notifications", &json!({ "subject_delete_marker_ttl": null }))).await;
    let info = operator.api("STREAM.INFO.KV_inbox_notifications", &json!({})).await.unwrap();
    assert_eq!(info["config"]["subject_delete_marker_ttl"], 1_000_000_000);
}

#[tokio::test]
async fn a_limit_must_exceed_the_streams_contents_and_is_not_removed_silently() {
    let (nats, operator) = server(&declared()).await;
    applies(&operator, &declared()).await;
    let orders = broker(&nats, "orders").await;
    for _ in 0..3 {
        publish_event(&orders, &operator, "evt.orders.order_created.v1.7").await;
    }
    assert!(refusal(&operator, &with("EVT", &json!({ "max_msgs": 2 })), "max_msgs").await.contains("holds 3 messages"));
    assert!(refusal(&operator, &with("EVT", &json!({ "max_bytes": 100 })), "max_bytes").await.contains("deleted"));
    applies(&operator, &with("EVT", &json!({ "max_bytes": 1_000_000, "max_age": "7d" }))).await;
    assert_eq!(operator.api("STREAM.INFO.EVT", &json!({})).await.unwrap()["state"]["messages"], 3);
    assert!(refusal(&operator, &declared(), "max_bytes").await.contains("declare the limit"));
}

#[tokio::test]
async fn the_limits_of_a_hosted_account_are_named_before_anything_is_created() {
    let limits = json!({ "max_bytes_required": true, "max_file": 100_000_000, "max_mem": 1_000_000 });
    let accounts = json!({ "hosted": { "jetstream": limits, "users": [{ "user": "tenant", "password": "unused" }] } });
    let options = NatsOptions::new().setting("accounts", accounts).setting("no_auth_user", json!("tenant"));
    let (_nats, operator) = open_server(options).await;
    let mut declaration = with("EVT", &json!({ "max_bytes": 1_000_000 }));
    let refused = refusal(&operator, &declaration, "max_bytes").await;
    assert_eq!(refused.matches("max_bytes is required").count(), 3, "each bucket: {refused}");
    for bucket in declaration.buckets.values_mut() {
        bucket.insert("max_bytes".into(), json!(1_000_000));
    }
    // Too much together with the 64 MiB of OPS.
    let greedy = changed(declaration.clone(), "EVT", &json!({ "max_bytes": 50_000_000 }));
    assert!(refusal(&operator, &greedy, "max_bytes").await.contains("reserved bytes of 100000000"));
    applies(&operator, &declaration).await;
}

#[tokio::test]
async fn server_limits_are_not_drift_and_are_named_when_exceeded() {
    let limits = json!({ "max_request_batch": 100, "max_ack_pending": 500 });
    let (_nats, operator) = open_server(NatsOptions::new().jetstream("limits", limits)).await;
    let mut declaration = declared();
    declaration.consumers.values_mut().for_each(|consumer| drop(consumer.remove("max_ack_pending")));
    applies(&operator, &declaration).await;
    assert!(refusal(&operator, &declared(), "max_ack_pending").await.contains("limit of 500"));
    let greedy = changed(declaration, "payments", &json!({ "max_batch": 101 }));
    assert!(refusal(&operator, &greedy, "max_batch").await.contains("limit of 100"));
    assert_eq!(deploy::consumers(&operator, "EVT").await.unwrap().len(), 4, "no trial is left behind");
}
