//! The handler context of a service without a database.

use std::sync::Arc;

use crate::base::context::ServiceContext;
use crate::nats::Broker;
use crate::nats::bucket::writes::Writes;
use crate::nats::bucket::{Bucket, bucket_name};

/// What a handler without a database works in: its delivery is claimed, and is settled when it returns.
///
/// There is no transaction. Whatever the handler does should be the same when it is done again, or be recognisable as a
/// repeat by the id of its fact.
#[derive(Debug)]
pub struct Kv {
    broker: Arc<Broker>,
    context: Arc<ServiceContext>,
    pub(crate) writes: Writes,
}

impl Kv {
    pub(crate) fn new(broker: Arc<Broker>, context: Arc<ServiceContext>) -> Self {
        let writes = Writes::of(context.clock.draw_id());
        Self { broker, context, writes }
    }

    /// The service's own bucket `<name>_<service>`.
    #[must_use]
    pub fn bucket(&self, name: &str) -> Bucket {
        Bucket::new(Arc::clone(&self.broker), &bucket_name(name, self.context.name)).noting(&self.writes)
    }
}
