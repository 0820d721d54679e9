//! Treats the declared replica count as a minimum: a stream that was given more replicas keeps them. Does no I/O.

use project::nats::{Config, Declaration};
use serde_json::Value;

use crate::plan::Live;

const REPLICAS: &str = "num_replicas";

/// Raises the declared replica counts to the server's, where those are higher. An update sends the whole configuration, so
/// changing another field would otherwise lower the count.
pub(crate) fn kept(declaration: &Declaration, live: &Live) -> Declaration {
    let mut kept = declaration.clone();
    raise(&mut kept.stream, live.stream.as_ref());
    for (name, declared) in &mut kept.side_streams {
        raise(declared, live.side_streams.get(name));
    }
    for (name, declared) in &mut kept.buckets {
        raise(declared, live.buckets.get(name));
    }
    kept
}

fn raise(declared: &mut Config, live: Option<&Config>) {
    let copies = |config: &Config| config.get(REPLICAS).and_then(Value::as_u64).unwrap_or(1);
    let living = live.map_or(0, copies);
    if living > copies(declared) {
        declared.insert(REPLICAS.to_owned(), living.into());
    }
}
