//! Replays a file, and notes the rows that each flow writes.

use std::collections::BTreeMap;

use replay::{Options, Sandbox};
use sandbox::rows::{Reader, Unstable};
use sandbox::servers::Servers;
use sandbox::source::Source;
use sqlx::{Connection, PgConnection};

use super::against::{REMOVED, Written};

/// Replays a file in a fresh mesh.
pub(super) async fn written(servers: &mut Servers, source: &Source, options: &Options) -> anyhow::Result<Written> {
    let (mut mesh, mut databases, mut written) = (servers.open().await?, Vec::new(), Written::new());
    for (service, url) in mesh.services().keys().filter_map(|it| Some((it.clone(), servers.superuser_url(it)?))) {
        let mut connection = PgConnection::connect(&url).await?;
        let reader = Reader::new(&mut connection).await?;
        let rows = reader.read(&mut connection).await?;
        databases.push((service, connection, reader, rows));
    }
    for part in source.parts()? {
        for flow in &part?.flows {
            replay::run(&mut mesh, flow, options).await.map_err(|error| anyhow::anyhow!("{error}"))?;
            let mut changes = BTreeMap::new();
            for (service, connection, reader, before) in &mut databases {
                let after = reader.read(connection).await?;
                let mut rows = after.without(before, &Unstable::default());
                for (table, row) in before.without(&after, &Unstable::default()).iter() {
                    rows.add(&format!("{table}{REMOVED}"), row.clone());
                }
                changes.insert(service.clone(), rows);
                *before = after;
            }
            written.push((flow.id, changes));
        }
    }
    Ok(written)
}
