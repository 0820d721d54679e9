//! The handler context of a service without a database.

use std::sync::Arc;

use crate::base::context::ServiceContext;
use crate::nats::Broker;
use crate::nats::bucket::writes::Writes;
use crate::nats::bucket::{Bucket, bucket_name};

/// The context of a handler without a database. The delivery is already claimed, and is settled when the handler returns.
///
/// There is no transaction. The handler should be idempotent, or its effects should be recognisable as duplicates by the
/// event id.
///
/// The effect happens at least once. It repeats if the process dies before the result is recorded, if the process loses NATS for
/// longer than the handler's timeout, or if NATS loses the record or one of the handler's writes. A repeat may come after later
/// events of its key. Give the other system `received.metadata.id` as an idempotency key, and return
/// [`Failure::Outage`](crate::Failure::Outage) while that system is down.
///
/// Keep state in a [bucket](Kv::bucket). When an update meets another revision, the handler runs again without using an attempt.
/// Writes carry the header `Mesh-Execution`, by which the runtime checks them after a lost connection. In a test, start the
/// service on a real NATS server with `testing::RunningKv`.
///
/// # Examples
/// ```
/// use sagamesh::{Failure, Handled, Kv, Lifetime, Received, Subscriber};
/// # #[derive(serde::Serialize, serde::Deserialize)]
/// # struct TripRequested { trip: String }
/// # impl envelope::Event for TripRequested {
/// #     const DOMAIN: &'static str = "trips"; const NAME: &'static str = "trip_requested";
/// #     const MAJOR: u16 = 1; const REVISION: u16 = 1;
/// #     fn key(&self) -> String { self.trip.clone() }
/// # }
///
/// struct RecordTrip;
///
/// impl Subscriber<Kv> for RecordTrip {
///     type Event = TripRequested;
///     const NAME: &'static str = "record-trip";
///
///     async fn handle(&self, kv: &mut Kv, received: Received<TripRequested>) -> Result<Handled, Failure> {
///         let trips = kv.bucket("trips");
///         let key = received.metadata.id.to_string();
///         if trips.get::<String>(&key).await?.is_some() {
///             return Ok(Handled::NoEffect("already_recorded"));
///         }
///         trips.create(&key, &received.event.trip, Lifetime::OfBucket).await?;
///         Ok(Handled::Effect)
///     }
/// }
/// ```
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

    /// Returns the service's bucket `<name>_<service>`.
    #[must_use]
    pub fn bucket(&self, name: &str) -> Bucket {
        Bucket::new(Arc::clone(&self.broker), &bucket_name(name, self.context.name)).recording_writes(&self.writes)
    }
}
