//! Dead letters whose event has a [major version](crate::delivery::versions) that their subscriber does not read.

use sqlx::PgPool;

use super::{header_list, text};
use crate::delivery::Incoming;
use crate::delivery::versions::UNREAD;

/// The dead letter keeps its stream sequence, and with it its place in its key's order.
pub(crate) async fn replace(pool: &PgPool, subscriber: &str, readable: &Incoming) -> sqlx::Result<()> {
    let update = sqlx::query!(
        r#"
        update mesh.dead_letter
        set event_type = $3, subject = $4, headers = $5, payload = $6,
            reason = case when reason = any ($7) then 'retrying' else reason end
        where event_id = $1 and subscriber = $2 and state = 'parked'
        "#,
        readable.id(),
        subscriber,
        text(&readable.event_type_text()),
        text(&readable.raw().subject),
        header_list(readable.raw())?,
        readable.raw().body,
        &UNREAD as &[&str],
    );
    update.execute(pool).await.map(drop)
}
