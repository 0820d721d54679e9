//! Replica counts. The declared count is a minimum: a stream that was given more replicas keeps them. Pure.

use serde_json::Value;

use super::plan::Live;
use crate::project::nats::{Config, Declaration};

const COPIES: &str = "num_replicas";

/// The declaration with as many copies as the server has, where those are more. An update sends every member of a
/// configuration, so that one for the sake of another member would lower this one, too.
pub(super) fn kept(declaration: &Declaration, live: &Live) -> Declaration {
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
    let copies = |config: &Config| config.get(COPIES).and_then(Value::as_u64).unwrap_or(1);
    let living = live.map_or(0, copies);
    if living > copies(declared) {
        declared.insert(COPIES.to_owned(), living.into());
    }
}
