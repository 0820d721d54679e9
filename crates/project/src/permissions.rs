//! The least permissions that each NATS user needs, derived from the catalogue.
//!
//! A service may publish its own events, check that the stream still holds them, pull from and acknowledge on its own
//! durable consumer, reach its own replicas, use its own buckets and answer requests. It may not create a consumer, read
//! another's, or publish another's events. The operator reads everything and administers JetStream, but may not publish
//! events.
//!
//! NATS does not check reply subjects, so the server itself can be made to publish where a user may not:
//! an account for each service prevents that.

use protocol::nats::Api;
use sagamesh_contracts::catalogue::ServiceEntry;

use crate::nats::{Permissions, Rule, User, Users};

/// The NATS user of `meshctl`.
pub const OPERATOR: &str = "operator";

/// The user of `meshctl observer`. No service can have this name.
pub const OBSERVER: &str = capture::erasure::OBSERVER;

/// Ends the name of each team's read-only user, and names the inbox that these share. No service can have this name.
pub const READ_ONLY: &str = "read-only";

/// The users of a mesh of these services on the stream `stream`. A bucket belongs to the service that ends its name,
/// `inbox_<service>` for instance.
pub fn users(services: &[ServiceEntry], stream: &str, buckets: &[String]) -> Users {
    let service = |entry: &ServiceEntry| {
        let names = || services.iter().map(|entry| entry.service.as_str());
        let is_own = |bucket: &&String| bucket_owner(bucket, names()) == Some(entry.service.as_str());
        let roles = Roles { publishes: !entry.events.is_empty(), consumes: !entry.reactions.is_empty() };
        service(&entry.service, roles, stream, buckets.iter().filter(is_own))
    };
    let mut users: Vec<User> = services.iter().map(service).collect();
    users.sort_by(|a, b| a.name.cmp(&b.name));
    users.push(operator());
    Users { users }
}

/// The service that a bucket belongs to. The longest name wins: `inbox_order_history` is not a bucket of `history`.
pub fn bucket_owner<'a>(bucket: &str, services: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    services.into_iter().filter(|service| bucket.ends_with(&format!("_{service}"))).max_by_key(|service| service.len())
}

/// Extends the permissions to a JetStream domain reached from a leaf node. Servers in the domain check the plain subjects.
pub fn extend_to_domain(users: &mut Users, domain: &Api) {
    for allow in users.users.iter_mut().map(|user| &mut user.permissions.publish.allow) {
        let routed = allow.iter().map(|subject| domain.route(subject.clone()));
        let routed: Vec<String> = routed.filter(|subject| !allow.contains(subject)).collect();
        allow.extend(routed);
    }
}

/// The sorted subject filters of a service's consumer, one for each event that it consumes. They cover every major version,
/// because a publisher that is rolled back publishes only an older one.
pub fn filters(entry: &ServiceEntry) -> Vec<String> {
    let mut subjects: Vec<String> = entry.reactions.iter().map(|reaction| format!("evt.{}.*.*", reaction.on)).collect();
    subjects.sort();
    subjects.dedup();
    subjects
}

/// The prefix of a user's reply subjects. With the shared default, any user could read its replies and pulled events.
pub fn inbox_prefix(user: &str) -> String {
    // A key does not name its user. With one prefix for all teams, a read-only key works outside its project too.
    let user = if user.ends_with(READ_ONLY) { READ_ONLY } else { user };
    // Every service may reply below `_INBOX.`, so adding the observer changes no other user.
    if user == OBSERVER { format!("_INBOX.{user}") } else { format!("_INBOX_{user}") }
}

/// The user with which a service's Helm release creates its consumer and buckets. No service can have this name.
pub fn deploy_user(service: &str) -> String {
    format!("{service}-deploy")
}

/// The observer's user. It reads the stream, the declarations and the heartbeats, and calls the control endpoints that the
/// page needs. It may not publish an event, acknowledge, or change a stream. A mesh without an observer does not need it.
pub fn observer(stream: &str) -> User {
    let reads = [stream, "DECLARATIONS"].into_iter();
    let reads = reads.flat_map(|stream| [format!("STREAM.INFO.{stream}"), format!("STREAM.MSG.GET.{stream}")]);
    // Without a name in the subject it creates ephemeral consumers only. The server names those, hence the wildcards.
    let consumers = [("CREATE", ""), ("LIST", ""), ("INFO", ".*"), ("MSG.NEXT", ".*")];
    let consumers = consumers.map(|(action, name)| format!("CONSUMER.{action}.{stream}{name}"));
    let endpoints = [
        "explain",
        "capture",
        "dead.list",
        "dead.show",
        "dead.preview",
        "dead.redrive",
        "dead.discard",
        "operation.show",
        "subscriber.list",
        "subscriber.pause",
        "subscriber.resume",
        "act.list",
        "act.preview",
        "act.apply",
    ];
    let mut publish: Vec<String> = reads.chain(consumers).map(|request| format!("$JS.API.{request}")).collect();
    publish.extend(endpoints.map(|endpoint| format!("mesh.ctl.*.{endpoint}")));
    publish.extend(["$SRV.INFO", "$SRV.INFO.*"].map(str::to_owned));
    // It answers `meshctl erase`, and reads its index for the operator and for its own captures. No other inbox gets a reply.
    let inbox = format!("{}.>", inbox_prefix(OBSERVER));
    let index = format!("mesh.ctl.{OBSERVER}.index");
    publish.extend([format!("{}.>", inbox_prefix(OPERATOR)), inbox.clone(), index.clone()]);
    user(OBSERVER, publish, vec![inbox, "mesh.ops.*".to_owned(), capture::erasure::subject(OBSERVER), index])
}

/// A service's uses of events, from which its permissions follow.
#[derive(Clone, Copy)]
struct Roles {
    publishes: bool,
    consumes: bool,
}

/// Adds to a service's user what it would need for its first event and its first subscriber.
pub fn extend_to_every_role(user: &mut User, stream: &str) {
    let Permissions { publish, subscribe, .. } =
        service(&user.name, Roles { publishes: true, consumes: true }, stream, [].iter()).permissions;
    for (own, mut needed) in [(&mut user.permissions.publish, publish), (&mut user.permissions.subscribe, subscribe)] {
        needed.allow.retain(|subject| !own.allow.contains(subject));
        own.allow.extend(needed.allow);
    }
}

fn service<'a>(name: &str, roles: Roles, stream: &str, buckets: impl Iterator<Item = &'a String>) -> User {
    let Roles { publishes, consumes } = roles;
    let buckets: Vec<String> = buckets.flat_map(|bucket| of_bucket(bucket)).collect();
    // A subscriber without a bucket has its inbox in a database, and so also an outbox, which is relayed even if unused.
    let has_outbox = publishes || (consumes && buckets.is_empty());
    let mut publish = Vec::new();
    if publishes {
        publish.push(format!("evt.{name}.>"));
    }
    if publishes || consumes {
        // The relay uses the stream's creation time to detect a replaced stream. The janitor uses its maximum age to know how
        // long a handled event can be redelivered.
        publish.push(format!("$JS.API.STREAM.INFO.{stream}"));
        // To compare its database with the stream, and to read the unsettled events of keys that a replica takes over.
        // Nothing narrower works: a consumer of its own events would always show lag, and a direct get from a stale replica would
        // look like a loss. It may not create consumers, since a push consumer makes the server publish anywhere.
        publish.push(format!("$JS.API.STREAM.MSG.GET.{stream}"));
    }
    publish.extend(buckets);
    if consumes {
        publish.push(format!("$JS.API.CONSUMER.INFO.{stream}.{name}"));
        publish.push(format!("$JS.API.CONSUMER.MSG.NEXT.{stream}.{name}"));
        // A stopping replica unpins itself, so that the next one need not wait on a consumer that serves one client at a time.
        publish.push(format!("$JS.API.CONSUMER.UNPIN.{stream}.{name}"));
        if has_outbox {
            // For `meshctl sidecar`, to redeliver messages whose effects a database lost. The catalogue does not show who uses it.
            publish.push(format!("$JS.API.CONSUMER.RESET.{stream}.{name}"));
        }
        publish.push(format!("$JS.ACK.{stream}.{name}.>"));
        // The longer acknowledgement subject, which a server can be configured to use (`js_ack_fc_v2`).
        publish.push(format!("$JS.ACK.*.*.{stream}.{name}.>"));
    }
    let mut subscribe = vec![format!("{}.>", inbox_prefix(name))];
    if has_outbox {
        publish.push(format!("mesh.wake.{name}"));
        subscribe.push(format!("mesh.wake.{name}"));
    }
    if consumes {
        publish.push(format!("mesh.replicas.{name}"));
        subscribe.push(format!("mesh.replicas.{name}"));
    }
    publish.push(format!("mesh.ops.{name}"));
    publish.push(format!("mesh.ops.{name}.events"));
    // Replies to control requests go to the operator's inbox, or to the default inbox of other tools.
    publish.push(format!("{}.>", inbox_prefix(OPERATOR)));
    publish.push("_INBOX.>".to_owned());
    subscribe.push(format!("mesh.ctl.{name}.>"));
    subscribe.push("$SRV.>".to_owned());
    user(name, publish, subscribe)
}

/// The subjects to inspect a bucket, read its entries from the leader, and write them; not to reconfigure or purge it.
fn of_bucket(bucket: &str) -> [String; 3] {
    let api = |action| format!("$JS.API.STREAM.{action}.KV_{bucket}");
    [api("INFO"), api("MSG.GET"), format!("$KV.{bucket}.>")]
}

fn operator() -> User {
    // The operator acknowledges messages of its own consumers, and transfers the chunks of a backup or restore. This adds no
    // power: an administrator of consumers and streams can already skip or replace events.
    let publish = ["$JS.API.>", "$JS.ACK.>", "$JS.FC.>", "$JS.SNAPSHOT.>", "$SRV.>", "mesh.ctl.>"];
    // It may subscribe to everything, including the default inbox, so that any tool works with these credentials as is.
    user(OPERATOR, publish.map(str::to_owned).into(), vec![">".to_owned()])
}

/// A user that may publish and subscribe to these subjects only.
pub fn user(name: &str, publish: Vec<String>, subscribe: Vec<String>) -> User {
    // `allow_responses` would allow any reply subject of a received message, and a service can send itself such a message.
    let allow_responses = false;
    let permissions =
        Permissions { publish: Rule { allow: publish }, subscribe: Rule { allow: subscribe }, allow_responses };
    User { name: name.to_owned(), inbox_prefix: inbox_prefix(name), permissions }
}

#[cfg(test)]
mod tests;
