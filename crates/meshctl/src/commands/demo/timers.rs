//! Lets time pass in a demo, by making scheduled events due.
//!
//! This changes the due time in the demo's own databases. An operator's act would do that too, but would become a part of the flow.

use std::time::Duration;

use flows::Timeline;
use project::Project;
use sqlx::{Connection, PgConnection};
use time::OffsetDateTime;

use crate::commands::dev::mesh::DevMesh;

const NEXT: &str = "
    select id, event, due_at from mesh.scheduled
    where (flow_id = $1 or partition_key = any ($2)) and event = coalesce($3, event)
    order by due_at, id limit 1";
const MAKE_DUE: &str = "update mesh.scheduled set due_at = now() where id = $1";

/// A scheduled event.
pub(super) struct Timer {
    /// `<domain>.<event>`.
    pub(super) event: String,
    id: i64,
    due_at: OffsetDateTime,
    database: PgConnection,
}

/// The scheduled events of a demo's services.
pub(super) struct Timers {
    database_urls: Vec<String>,
}

impl Timers {
    pub(super) fn of(project: &Project, mesh: &DevMesh) -> Self {
        let with_database = project.service_names().filter(|name| project.service(name).is_ok_and(|it| it.database));
        Self { database_urls: with_database.map(|name| mesh.database_url(name)).collect() }
    }

    /// The scheduled event of a flow that is due first, of all or of one name.
    pub(super) async fn next(&self, flow: &Timeline, name: Option<&str>) -> anyhow::Result<Option<Timer>> {
        let keys = Vec::from_iter(flow.events.iter().map(|event| event.key.clone()));
        let mut timers = Vec::new();
        for url in &self.database_urls {
            let mut database = PgConnection::connect(url).await?;
            // A service without the runtime has no such table.
            let has_table = sqlx::query_scalar::<_, bool>("select to_regclass('mesh.scheduled') is not null");
            if has_table.fetch_one(&mut database).await? {
                let next = sqlx::query_as(NEXT).bind(flow.flow_id).bind(&keys).bind(name);
                let next: Option<(i64, String, OffsetDateTime)> = next.fetch_optional(&mut database).await?;
                timers.extend(next.map(|(id, event, due_at)| Timer { event, id, due_at, database }));
            }
        }
        Ok(timers.into_iter().min_by_key(|timer| timer.due_at))
    }
}

impl Timer {
    pub(super) fn is_due_within(&self, time: Duration) -> bool {
        envelope::Timestamp::from_offset(self.due_at - time) <= cli_base::clock::now()
    }

    pub(super) async fn make_due(&mut self) -> anyhow::Result<()> {
        sqlx::query(MAKE_DUE).bind(self.id).execute(&mut self.database).await?;
        Ok(())
    }
}
