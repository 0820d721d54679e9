//! Leases a job to one replica, and finds its next member. The lease only avoids contention: the row locks on the dead letters
//! decide what is done.

use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::claim::{Item, Letter};
use super::redrive::Redriver;
use crate::base::patience;
use crate::store::redrive::jobs::{Jobs, LEASE};
use crate::store::redrive::{End, LetterOutcome};

/// A redrive that this replica works on. A discard is done in the transaction that records it.
#[derive(Debug)]
pub(crate) struct LeasedJob {
    operation_id: Uuid,
    rate_per_second: i32,
}

/// The next member of a job.
#[derive(Debug)]
pub(crate) struct Member {
    letter: Letter,
    /// Work on it has begun, and no outcome is recorded.
    is_begun: bool,
}

impl Jobs for Redriver {
    type Error = sqlx::Error;
    type Job = LeasedJob;
    type Member = Member;

    /// A lease with more than twice its length left was written before the database's clock was set back.
    async fn take(&self) -> sqlx::Result<Option<LeasedJob>> {
        sqlx::query_as!(
            LeasedJob,
            r#"
            update mesh.operation set owner = $1, expires_at = clock_timestamp() + make_interval(secs => $2)
            where operation_id = (
                select operation_id from mesh.operation
                where state = 'running'
                  and (owner = $1
                       or not expires_at between clock_timestamp() and clock_timestamp() + 2 * make_interval(secs => $2))
                order by requested_at
                limit 1
                for update skip locked
            )
            returning operation_id, rate_per_second
            "#,
            self.engine.context().instance,
            patience::limit(LEASE).as_secs_f64(),
        )
        .fetch_optional(&self.pool)
        .await
    }

    fn rate(job: &LeasedJob) -> Option<u32> {
        Some(job.rate_per_second.unsigned_abs())
    }

    async fn renew(&self, job: &mut LeasedJob) -> sqlx::Result<bool> {
        let renew = sqlx::query!(
            r#"
            update mesh.operation set expires_at = clock_timestamp() + make_interval(secs => $3)
            where operation_id = $1 and owner = $2 and state = 'running'
            "#,
            job.operation_id,
            self.engine.context().instance,
            patience::limit(LEASE).as_secs_f64(),
        );
        Ok(renew.execute(&self.pool).await?.rows_affected() == 1)
    }

    async fn next(&self, job: &mut LeasedJob) -> sqlx::Result<Option<Member>> {
        if !self.renew(job).await? {
            return Ok(None);
        }
        let operation_id = job.operation_id;
        let select = sqlx::query!(
            r#"
            select position, member, begun_at is not null as "begun!"
            from mesh.operation_item
            where operation_id = $1 and outcome is null
            order by position
            limit 1
            "#,
            operation_id,
        );
        if let Some(row) = select.fetch_optional(&self.pool).await? {
            let item = Some(Item { operation_id, position: row.position });
            return Ok(Some(Member { letter: Letter { id: row.member, item }, is_begun: row.begun }));
        }
        let finish = sqlx::query!(
            r#"
            update mesh.operation set state = 'finished', finished_at = now()
            where operation_id = $1 and state = 'running'
            "#,
            operation_id,
        );
        finish.execute(&self.pool).await.map(|_| None)
    }

    /// A member that has begun was interrupted by a crash, unless this process remembers having tried it.
    async fn apply(&self, &Member { letter, is_begun }: &Member) -> sqlx::Result<End> {
        let tried = self.local().unconcluded.filter(|(id, _)| *id == letter.id);
        let is_counted = tried.is_some_and(|(_, is_counted)| is_counted);
        let ended = match tried {
            None if is_begun => self.record_interruption(letter).await,
            _ => self.run_letter(letter, is_counted).await,
        };
        self.local().unconcluded = Some((letter.id, is_counted || matches!(ended, Ok(End::Unended))));
        ended
    }

    async fn conclude(
        &self,
        _: &mut LeasedJob,
        member: &Member,
        outcome: &LetterOutcome,
        _: &CancellationToken,
    ) -> sqlx::Result<()> {
        // These two were recorded by the commit that changed the dead letter.
        if !matches!(outcome, LetterOutcome::Redriven | LetterOutcome::Failed { .. }) {
            member.letter.conclude(&self.pool, outcome.code(), outcome.detail()).await?;
        }
        self.local().unconcluded = None;
        Ok(())
    }

    async fn resign(&self, job: &mut LeasedJob) -> sqlx::Result<()> {
        let resign = sqlx::query!(
            "update mesh.operation set owner = null, expires_at = '-infinity' where operation_id = $1 and owner = $2",
            job.operation_id,
            self.engine.context().instance,
        );
        resign.execute(&self.pool).await.map(drop)
    }
}
