//! The outages that take real time. Each meets a replica of its own, so that all of them pass at once.

use std::collections::BTreeMap;

use rig::{PATIENCE, execute};
use sagamesh_testkit::{Direction, Pooler, Proxy, wait};
use serde_json::json;
use sqlx::{Postgres, Transaction};

use crate::suite::deliveries::PAUSED;
use crate::suite::outages::{IMPORTED_ONCE, assert_no_attempt_used, import, until_unable};
use crate::suite::probe::{Probe, Replica};

const IMPORTED_TWICE: &str = "work work | batch_requested work_done batch_requested work_done";

/// The server restarts as a standby, and is then promoted.
pub(super) async fn a_standby_is_waited_for(probe: &Probe, replica: &Replica) {
    probe.postgres.stop().await.unwrap();
    std::fs::write(probe.postgres.data_directory().join("standby.signal"), "").unwrap();
    probe.postgres.restart().await.unwrap();
    until_unable(replica, "standby").await;
    replica.expect(503, "/work", &[], json!({ "id": "standby", "how": "ok" })).await;
    probe.postgres.execute("select pg_promote()").await.unwrap();
    probe.until("select mesh.awaits_recovery()", false).await;
    import(&probe.pool, &["standby"]).await;
    probe.until_stored("standby", IMPORTED_ONCE).await;
    assert_no_attempt_used(replica, "standby").await;
}

/// Each outage begins while its replica has a delivery inside a transaction.
pub(super) async fn long_ones_fail_no_attempt(probe: &Probe, hung: &Replica) {
    let direct = probe.database();
    let server = probe.postgres.address();
    let pooler = Pooler::in_transaction_mode(&probe.postgres, "probe", "default_pool_size = 1").await.unwrap();
    let (forgetting, of_pod, of_program) =
        tokio::try_join!(Proxy::start(server), Proxy::start(server), Proxy::start(server)).unwrap();
    let urls = [&forgetting, &of_pod, &of_program].map(|proxy| proxy.through(&direct));
    let through_pooler = pooler.through(&direct);
    let (forgotten, cut_off, silenced, pooled) = tokio::join!(
        probe.start_with(&urls[0], &urls[0]),
        probe.start_with(&urls[1], &urls[1]),
        probe.start_with(&urls[2], &direct),
        probe.start_with(&through_pooler, &direct),
    );
    let replicas = [&forgotten, &cut_off, &silenced, hung, &pooled];
    let keys = a_key_of_each(probe, &replicas).await;
    let keys = Vec::from_iter(keys.iter().map(String::as_str));
    pause_by_key(probe, keys[0]).await;
    let brief = lock(probe, &keys[..4]).await;
    let long = lock(probe, &keys[4..]).await;
    import(&probe.pool, &keys).await;
    probe.until(PAUSED, keys.len()).await;

    let failed_before = failed_attempts(&replicas);
    forgetting.forget();
    for direction in Direction::BOTH {
        of_pod.blackhole(direction);
        of_program.blackhole(direction);
    }
    hung.program.stop();
    brief.rollback().await.unwrap();
    tokio::join!(
        a_busy_pooler_ends_no_transaction(probe, &replicas, keys[4], long),
        until_unable(&silenced, ""),
        silenced.expect(503, "/work", &[], json!({ "id": "silenced", "how": "ok" })),
        cut_off.until_served("/readyz", 503, ""),
        hung.until_served("/readyz", 503, "the program hangs"),
        hung.until_served("/livez?of=program", 503, ""),
    );
    for key in &keys {
        probe.until_stored(key, IMPORTED_TWICE).await;
    }

    tokio::try_join!(of_pod.heal(), of_program.heal()).unwrap();
    hung.program.cont();
    for replica in replicas {
        replica.until_served("/readyz", 200, "").await;
        replica.until_served("/livez?of=program", 200, "").await;
    }
    for key in keys {
        probe.assert_stored(key, IMPORTED_TWICE).await;
    }
    assert_eq!(failed_attempts(&replicas), failed_before);
}

/// The failures that the sidecars have logged.
fn failed_attempts(replicas: &[&Replica]) -> usize {
    replicas.iter().map(|replica| replica.sidecar.log_tail(100_000).matches("the handler failed").count()).sum()
}

/// The handler has the pooler's only connection, for longer than a library waits for a silent one.
async fn a_busy_pooler_ends_no_transaction(
    probe: &Probe,
    replicas: &[&Replica],
    key: &str,
    lock: Transaction<'static, Postgres>,
) {
    let subject = format!(r#""subject":"{key}""#);
    let unavailable = || {
        let answers = replicas.iter().flat_map(|replica| replica.tap.answered("do-batch", &subject));
        answers.filter(|(_, status)| *status == 503).count()
    };
    let before = unavailable();
    probe.until(&format!("{PAUSED} and query_start < now() - interval '15 s'"), 1).await;
    lock.rollback().await.unwrap();
    probe.until_stored(key, IMPORTED_TWICE).await;
    assert_eq!(unavailable(), before);
}

/// Makes each write wait for the lock of its key. The server never ends the transaction of `unlimited`, so its program has to.
async fn pause_by_key(probe: &Probe, unlimited: &str) {
    let trigger = format!(
        "create function pause_by_key() returns trigger language plpgsql as $$
         begin
             perform set_config('idle_in_transaction_session_timeout', '0', true) where new.key = '{unlimited}';
             perform pg_advisory_xact_lock_shared(hashtext(new.key));
             return new;
         end $$;
         create trigger pause_by_key before insert on probe_row for each row execute function pause_by_key()"
    );
    execute(&probe.pool, &trigger).await;
}

async fn lock(probe: &Probe, keys: &[&str]) -> Transaction<'static, Postgres> {
    let mut holder = probe.pool.begin().await.unwrap();
    let lock = sqlx::query("select pg_advisory_xact_lock(hashtext(key)) from unnest($1::text[]) as key");
    lock.bind(keys).execute(&mut *holder).await.unwrap();
    holder
}

/// Waits until the replicas have divided the keys, and finds one that each has handled.
async fn a_key_of_each(probe: &Probe, replicas: &[&Replica]) -> Vec<String> {
    let divided = wait::until("a share for each replica", PATIENCE, || async {
        let mut shares = Vec::new();
        for replica in replicas {
            let (_, metrics) = replica.get_of_sidecar("/metrics").await.unwrap_or_default();
            let share = metrics
                .lines()
                .find_map(|line| line.strip_prefix("consumer_buckets")?.rsplit(' ').next()?.parse::<u16>().ok());
            shares.push(share.unwrap_or(0));
        }
        if !shares.contains(&0) && shares.iter().sum::<u16>() == 64 { Ok(()) } else { Err(format!("{shares:?}")) }
    });
    divided.await.unwrap();
    let mut found = BTreeMap::new();
    let mut count = 0;
    while found.len() < replicas.len() {
        let keys = Vec::from_iter((count..count + 16).map(|n| format!("shared-{n}")));
        count += keys.len();
        assert!(count < 1_000, "only these replicas handle events: {found:?}");
        import(&probe.pool, &Vec::from_iter(keys.iter().map(String::as_str))).await;
        probe.until("select count(*) from probe_row where key like 'shared-%'", count).await;
        for key in keys {
            let subject = format!(r#""subject":"{key}""#);
            let owner = replicas.iter().position(|replica| !replica.tap.answered("do-batch", &subject).is_empty());
            found.extend(owner.map(|owner| (owner, key)));
        }
    }
    found.into_values().collect()
}
