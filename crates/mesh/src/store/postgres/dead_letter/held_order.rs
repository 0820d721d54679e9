//! The order of a held key's dead letters, which spans subscribers.
//!
//! Other dead letters wait only for earlier ones of their own subscriber. After a rollback that is not enough: a cancellation that
//! ran before the lost charge would record that there was no charge, and the charge could never be repeated.

use sqlx::{PgExecutor, PgPool};
use uuid::Uuid;

use super::claim::Letter;
use crate::delivery::dead_letter::refusal::AUTO_RETRIED;
use crate::store::postgres::held::PUBLISHES_ON_HELD_KEY;

/// The event of the held dead letter, of any subscriber, that has to be redriven or discarded before dead letter `id`.
///
/// A dead letter *holds* when the stream has events of its lost transaction; their keys then count as its own.
///
/// An earlier dead letter that publishes on a held key cannot succeed before the holder has. So a holder waits neither for that one
/// nor for the mere deliveries that may be waiting for it.
///
/// Deliveries of different keys overtake each other. So one that was in the stream before a holder published may have been handled
/// first, like an answer that a failed join then undoes. It goes first once a redrive of the holder has failed without it.
pub(crate) async fn waits_for(executor: impl PgExecutor<'_>, id: i64) -> sqlx::Result<Option<Uuid>> {
    let select = sqlx::query_scalar!(
        r#"
        with holder as not materialized (
            select d.id, d.state, d.partition_key as cause_key, h.partition_key as key, h.stream_sequence as published_at
            from mesh.held_event h
            join mesh.dead_letter d on d.event_id = h.letter_event_id and d.subscriber = h.subscriber
        ), own as (
            select d.id, d.stream_sequence, d.partition_key, exists (select from holder where id = d.id) as holds,
                   array(select key from holder where id = d.id) || d.partition_key as keys
            from mesh.dead_letter d where d.id = $1
        ), related as (
            select id, bool_or(holds) as holds
            from (select e.id, false as holds from mesh.dead_letter e, own
                  where e.reason = 'diverged' and e.state = 'dead' and e.partition_key = any (own.keys)
                  union all
                  select h.id, true from holder h, own
                  where h.state <> 'discarded' and (h.key = any (own.keys) or h.cause_key = any (own.keys))) found
            group by id
        ), earlier as (
            select e.id, e.event_id, e.stream_sequence, r.holds, starts_with(e.detail, $2) as needs_holder
            from related r join mesh.dead_letter e on e.id = r.id, own
            where (e.stream_sequence, e.id) < (own.stream_sequence, own.id)
              and not (r.holds and e.attempts > 1 and e.partition_key <> own.partition_key
                       and own.stream_sequence < (select min(published_at) from holder where id = e.id))
        )
        select e.event_id as "event_id!" from earlier e, own
        where not (own.holds and (e.needs_holder or not e.holds and exists (select from earlier where needs_holder)))
        order by e.stream_sequence desc, e.id desc
        limit 1
        "#,
        id,
        PUBLISHES_ON_HELD_KEY,
    );
    select.fetch_optional(executor).await
}

impl Letter {
    /// As [`waits_for`]. A parked delivery that has to wait joins the held ones: it would otherwise stay due, and crowd out the
    /// retries of other keys.
    pub(super) async fn wait_for_held(self, pool: &PgPool) -> sqlx::Result<Option<Uuid>> {
        let earlier = waits_for(pool, self.id).await?;
        if let Some(event) = earlier {
            let join_held = sqlx::query!("update mesh.dead_letter
                 set state = 'dead', reason = 'diverged', retry_at = null, behind_event = $2::uuid,
                     detail = 'it waits for event ' || $2 || ' of the same key, which is held after a rollback of the database'
                 where id = $1 and state = 'parked' and reason = any ($3)", self.id, event, &AUTO_RETRIED.map(str::to_owned),);
            join_held.execute(pool).await?;
        }
        Ok(earlier)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::postgres::schema;

    /// Cy's refusal has failed a join, and withdrawn the parts of Dan and Eve. Dan's answer had overtaken it.
    const LETTERS: &str = "
        insert into mesh.dead_letter (id, subscriber, event_id, event_type, partition_key, state, reason, detail, attempts, subject,
                                      headers, payload, stream_sequence, build)
        overriding system value
        select n, 's', gen_random_uuid(), '', key, 'dead', 'diverged', '', 1, '', '', '', n, ''
        from (values (1, 'cy'), (2, 'dan'), (3, 'cy'), (6, 'eve')) given (n, key);
        insert into mesh.held_event (letter_event_id, subscriber, event_id, event_type, partition_key, payload, stream_sequence)
        select event_id, 's', gen_random_uuid(), '', key, '', n
        from mesh.dead_letter, (values (4, 'dan'), (5, 'eve')) given (n, key) where id = 1";

    #[tokio::test]
    async fn a_delivery_that_may_have_overtaken_a_holder_goes_first_once_that_has_failed() {
        let database = schema::migrated().await;
        let pool = database.pool();
        let waits = async |id| waits_for(pool, id).await.unwrap().is_some();
        sqlx::raw_sql(LETTERS).execute(pool).await.unwrap();
        assert_eq!([waits(1).await, waits(2).await, waits(3).await, waits(6).await], [false, true, true, true]);
        sqlx::raw_sql("update mesh.dead_letter set attempts = 2 where id = 1").execute(pool).await.unwrap();
        assert_eq!([waits(1).await, waits(2).await, waits(3).await, waits(6).await], [false, false, true, true]);
    }
}
