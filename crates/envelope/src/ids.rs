//! Deterministic ids.
//!
//! Handling an event twice must publish the same events with the same ids: after a crash, after the broker lost its
//! newest messages, or in a replay. So an id is a function of the causing event, the publisher, and the event's
//! position among those that the handler publishes. The leading 48 bits are the millisecond of the flow's root, which
//! keeps database indexes in time order.

use std::ops::RangeInclusive;

use sha1_smol::Sha1;
use sha2::{Digest, Sha256};
use uuid::{Builder, Uuid, Version};

/// Domain separators for the hash, so that no label can produce the id of an event.
const EVENT_FAMILY: &[u8] = b"mesh.event.1";
const NAMED_FAMILY: &[u8] = b"mesh.named.1";
const MAJOR_FAMILY: &[u8] = b"mesh.major.1";
const SOURCE_FAMILY: &[u8] = b"mesh.source.1";

/// Frozen: another prefix would split every stored flow in two.
const FLOW_PREFIX: &[u8] = b"urn:mesh:flow:";
/// Frozen: with another prefix, inboxes would not recognise the events that they have seen.
const FOREIGN_PREFIX: &[u8] = b"urn:mesh:event:";

/// The last six bytes of a flow's id, which tell user 1 from order 1.
const KIND_BITS: u128 = (1 << 48) - 1;

/// The id of event number `ordinal` (from 0) that `emitter` publishes while it handles the event `cause`.
///
/// `emitter` is `<service>/<subscriber or endpoint>`. A trailing `@<build>` is left out of the hash, so a new build
/// handles a redelivery with the same ids.
pub fn derive(cause: Uuid, emitter: &str, ordinal: u32) -> Uuid {
    assemble(cause, EVENT_FAMILY, emitter, &ordinal.to_be_bytes())
}

/// A business id (`payment_id`, `refund_id`) that `emitter` creates while it handles `cause`, distinguished by `label`.
pub fn derive_named(cause: Uuid, emitter: &str, label: &str) -> Uuid {
    assemble(cause, NAMED_FAMILY, emitter, label.as_bytes())
}

/// The id of `occurrence` when it is published in this major version.
///
/// Version 1 has the occurrence's own id. Later versions derive theirs from it alone, so the ids do not depend on which
/// versions a build dual-publishes.
pub fn of_major(occurrence: Uuid, major: u16) -> Uuid {
    match major {
        0 | 1 => occurrence,
        later => assemble(occurrence, MAJOR_FAMILY, "", &later.to_be_bytes()),
    }
}

/// The id of the flow that starts from `key`, without the kind of the key.
///
/// A UUID is its own flow id. Any other key, such as a booking code, gets the UUIDv5 of `urn:mesh:flow:<key>` in the URL
/// namespace. A service replaces the last six bytes of that with the kind, so compare a flow with a key by [`is_flow_of`].
///
/// ```
/// assert_eq!(envelope::ids::flow("BK-7Q2X").to_string(), "c8567ccf-e62e-5ef9-bbcf-b28ef1515996");
/// ```
pub fn flow(key: &str) -> Uuid {
    key.parse().unwrap_or_else(|_| v5(FLOW_PREFIX, key))
}

/// The ids of all flows that start from the same key as `flow`, such as those of user 1 and of order 1.
pub fn namesakes(flow: Uuid) -> RangeInclusive<Uuid> {
    let kind = if flow.get_version() == Some(Version::Sha1) { KIND_BITS } else { 0 };
    Uuid::from_u128(flow.as_u128() & !kind)..=Uuid::from_u128(flow.as_u128() | kind)
}

/// The lowest id among the [`namesakes`] of a flow, which stands for all of them.
pub fn first_namesake(flow: Uuid) -> Uuid {
    *namesakes(flow).start()
}

/// Whether a flow starts from this key, whatever its kind.
pub fn is_flow_of(flow_id: Uuid, key: &str) -> bool {
    key.parse().map_or_else(|_| namesakes(flow_id).contains(&v5(FLOW_PREFIX, key)), |id: Uuid| id == flow_id)
}

/// The id that a flow of the key `old` has with the key `new`, and the same kind.
pub fn with_key(flow_id: Uuid, old: &str, new: &str) -> Uuid {
    if flow_id == flow(old) || Uuid::try_parse(new).is_ok() {
        return flow(new);
    }
    Uuid::from_u128(flow(new).as_u128() & !KIND_BITS | flow_id.as_u128() & KIND_BITS)
}

/// The id under which the mesh knows the event `id` of another producer.
///
/// A UUID other than nil is itself. Any other id gets the UUIDv5 of `urn:mesh:event:<source> <id>` in the URL namespace.
pub fn foreign(source: &str, id: &str) -> Uuid {
    let uuid = id.parse().ok().filter(|id: &Uuid| !id.is_nil());
    // A source has no space, so no two pairs give the same name.
    uuid.unwrap_or_else(|| v5(FOREIGN_PREFIX, &format!("{} {id}", as_uri(source))))
}

/// The occurrence id of the event to which `source`, a producer outside the mesh, gave the UUID `id`.
///
/// CloudEvents identifies an event by its source and its id together.
pub fn of_source(id: Uuid, source: &str) -> Uuid {
    assemble(id, SOURCE_FAMILY, "", as_uri(source).as_bytes())
}

/// A source is a URI reference. It reads with a space when an SDK did not encode the `%` of a `%20`.
fn as_uri(source: &str) -> String {
    source.replace(' ', "%20")
}

fn v5(prefix: &[u8], name: &str) -> Uuid {
    let name = [Uuid::NAMESPACE_URL.as_bytes().as_slice(), prefix, name.as_bytes()].concat();
    let mut bytes = [0; 16];
    bytes.copy_from_slice(&Sha1::from(name).digest().bytes()[..16]);
    Builder::from_sha1_bytes(bytes).into_uuid()
}

/// The milliseconds since 1970 that a time-ordered id begins with.
pub fn millis(id: Uuid) -> u64 {
    u64::try_from(id.as_u128() >> 80).unwrap_or(u64::MAX)
}

fn assemble(cause: Uuid, family: &[u8], emitter: &str, discriminator: &[u8]) -> Uuid {
    let name = emitter.split_once('@').map_or(emitter, |(name, _build)| name);
    let mut hash = Sha256::new();
    // Each part is prefixed with its length, so that different inputs never give the same bytes.
    for part in [family, cause.as_bytes().as_slice(), name.as_bytes(), discriminator] {
        hash.update(u64::try_from(part.len()).unwrap_or(u64::MAX).to_be_bytes());
        hash.update(part);
    }
    let digest = hash.finalize();
    let mut bytes = *cause.as_bytes();
    bytes[6..].copy_from_slice(&digest[..10]);
    Builder::from_custom_bytes(bytes).into_uuid()
}

#[cfg(test)]
mod tests;
