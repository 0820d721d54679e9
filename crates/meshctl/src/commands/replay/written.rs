//! The runs of `--against`: they replay a file, and note the rows that each flow writes.

use std::collections::{BTreeMap, HashMap};

use capture::{Flow, Options, Replayed, Sandbox, Services};
use sandbox::rows::{Reader, Unstable};
use sandbox::servers::Servers;
use sandbox::source::Source;
use sqlx::{Connection, PgConnection};

use super::against::{REMOVED, Written};
use super::verdict::{Baseline, Evidence};

/// Replays a file twice with the other build. Returns the rows of both runs, and the flows that it has reproduced.
pub(super) async fn baseline(
    servers: &mut Servers,
    source: &Source,
    options: &Options,
) -> anyhow::Result<([Written; 2], Baseline)> {
    let header = source.header.as_ref();
    let mut first_runs = HashMap::new();
    let mut reproduced = Baseline::new();
    let evidence = Evidence::new(None, servers.inputs(), header, None);
    let first =
        written(servers, source, options, |flow, replayed, _| drop(first_runs.insert(flow.id, replayed.flow))).await?;
    let second = written(servers, source, options, |mut flow, replayed, services| {
        let mut notes = flow.notes();
        notes.varying.extend(
            first_runs.get(&flow.id).into_iter().flat_map(|it| capture::varying_fields(it, &replayed.flow, |_| true)),
        );
        flow.set_notes(&notes);
        if capture::compare(&flow, header, &replayed, services).is_empty() {
            reproduced.insert(flow.id, evidence.as_reproduced(notes));
        }
    });
    Ok(([first, second.await?], reproduced))
}

/// Replays a file in a fresh mesh, and hands each flow and its result to `inspect`.
pub(super) async fn written(
    servers: &mut Servers,
    source: &Source,
    options: &Options,
    mut inspect: impl FnMut(Flow, Replayed, &Services),
) -> anyhow::Result<Written> {
    let mut mesh = servers.open().await?;
    let mut databases = Vec::new();
    let mut written = Written::new();
    for (service, url) in mesh.services().keys().filter_map(|it| Some((it.clone(), servers.superuser_url(it)?))) {
        let mut connection = PgConnection::connect(&url).await?;
        let reader = Reader::new(&mut connection).await?;
        let rows = reader.read(&mut connection).await?;
        databases.push((service, connection, reader, rows));
    }
    for part in source.parts()? {
        for flow in part?.flows {
            let replayed = capture::run(&mut mesh, &flow, options).await.map_err(|error| anyhow::anyhow!("{error}"))?;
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
            inspect(flow, replayed, mesh.services());
        }
    }
    Ok(written)
}
