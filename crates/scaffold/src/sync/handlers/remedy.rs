//! Explains an unsafe edit of a handler, with the remedy in the service's language.

use project::language::Language;
use project::{Program, Service};

use super::edits::{Edit, EditKind, Role};

/// Three lines: the harm, the safe way, and how to insist.
pub(super) fn explain(Edit { name, kind }: &Edit<'_>, service: &Service) -> String {
    let exception = match kind {
        EditKind::Renamed { .. } | EditKind::TakenOver { .. } => ", or both may handle the same input",
        EditKind::SagaRenamed { .. } | EditKind::OtherSaga { .. } => {
            ", or no flow is open or begins during the rollout"
        }
        EditKind::EventRenamed { .. } => ", or no such event is scheduled or published until the rollout has ended",
        EditKind::OtherKey { .. } => ", or both keys have the same value",
        EditKind::OtherEvent { .. } => "",
    };
    let harm = harm(name, kind);
    let remedy = remedy(name, kind, service);
    let service = &service.name;
    format!(
        "  {service}: {harm}.\n    {remedy}.\n    \
         If `{name}` was never deployed{exception}, run `meshctl sync --replace {service}/{name}`."
    )
}

fn harm(name: &str, kind: &EditKind<'_>) -> String {
    match kind {
        EditKind::Renamed { to, role: Role::Cron, .. } => format!(
            "the cron schedule `{name}` seems to be renamed to `{}`. In a rollout, a run would be published under both names",
            to.join("` or `")
        ),
        EditKind::Renamed { to, on, role } => {
            let repeated = match role {
                Role::Operation => "A request that is repeated across the rollout would run twice",
                _ => "In a rollout or a rollback, events would be handled twice, once under each name",
            };
            format!("`{name}` on {on} seems to be renamed to `{}`. {repeated}", to.join("` or `"))
        }
        EditKind::SagaRenamed { to } => {
            format!("the saga `{name}` seems to be renamed to `{to}`. Its open flows would lose their states")
        }
        EditKind::EventRenamed { from, to } => format!(
            "the event {from} seems to be renamed to {to}. Those that are scheduled or under way would not reach `{name}`, so \
             their flows would stay open"
        ),
        EditKind::OtherEvent { from, to } => {
            format!("`{name}` moves from {from} to {to}. In a rollout, each build would skip the other's events")
        }
        EditKind::OtherSaga { from, to } => {
            format!(
                "the step `{name}` moves from the saga `{from}` to `{to}`, which lacks the states of its open flows"
            )
        }
        EditKind::OtherKey { from, to } => {
            let [from, to] =
                [from, to].map(|key| key.map_or_else(|| "the event's key".to_owned(), |key| format!("`{key}`")));
            format!(
                "the step `{name}` selects its state by {to} instead of {from}. Its open flows would lose their states"
            )
        }
        EditKind::TakenOver { by, event } => {
            format!("`{by}` takes over {event} from `{name}`. In a rollout or a rollback, both would publish it")
        }
    }
}

fn remedy(name: &str, kind: &EditKind<'_>, service: &Service) -> String {
    match kind {
        EditKind::Renamed { role, .. } => format!("Keep the stored name: {}", naming(service, *role, name)),
        EditKind::SagaRenamed { .. } => format!("Keep the stored name: {}", naming(service, Role::Saga, name)),
        EditKind::EventRenamed { from, .. } => format!(
            "Keep the stored name, with {}, or keep `{name}` beside the new subscriber until those flows have ended",
            naming_of_event(service, from)
        ),
        EditKind::OtherEvent { .. } => {
            "Give it a new name, so that each event waits for the build that handles it".to_owned()
        }
        EditKind::OtherSaga { .. } | EditKind::OtherKey { .. } => {
            "Leave the step as it was until those flows have ended, and add a second saga for new flows".to_owned()
        }
        EditKind::TakenOver { .. } => {
            format!("Leave that work in `{name}`, or let `{name}` publish a new event whose subscriber does it")
        }
    }
}

/// The code that gives a handler or a saga this name.
fn naming(service: &Service, role: Role, name: &str) -> String {
    if matches!(service.program, Program::Cargo(_)) {
        return match role {
            Role::Subscriber => format!("`#[subscriber({name:?})]`, `#[call({name:?})]` or `NAME = {name:?}`"),
            Role::Step => format!("`#[step(name = {name:?})]`"),
            Role::Saga => format!("`#[saga({name:?})]`"),
            Role::Operation => format!("`#[operation({name:?})]` or `NAME = {name:?}`"),
            Role::Cron => format!("`.cron({name:?}, ...)`"),
        };
    }
    match (Language::of_service(service), role) {
        (Some(Language::Python), Role::Subscriber) => {
            format!("`@service.subscriber({name:?})` or `@service.call({name:?})`")
        }
        (Some(Language::Python), Role::Step) => format!("`@step({name:?})`"),
        (Some(Language::Python), Role::Saga) => format!("`class ...(Saga, name={name:?})`"),
        (Some(Language::Python), Role::Operation) => format!("`@service.operation(..., name={name:?})`"),
        (Some(Language::Python), Role::Cron) => format!("`@service.cron(..., name={name:?})`"),
        (Some(Language::TypeScript), Role::Cron) => format!("`service.cron({name:?}, ...)`"),
        (Some(Language::TypeScript), Role::Subscriber) => {
            format!("`service.subscriber({name:?}, ...)` or `service.call({name:?}, ...)`")
        }
        (Some(Language::TypeScript), Role::Step) => format!("`.on(..., {{ name: {name:?} }}, ...)`"),
        (Some(Language::TypeScript), Role::Saga) => format!("`service.saga({name:?}, ...)`"),
        (Some(Language::TypeScript), Role::Operation) => format!("`service.operation(..., {{ name: {name:?} }}, ...)`"),
        (None, Role::Subscriber) if service.describe.is_none() => format!("`[subscribers.{name}]`"),
        (None, _) => format!("declare it as `{name}`"),
    }
}

/// The code that gives an event's type the name `<domain>.<event>`.
fn naming_of_event(service: &Service, event: &str) -> String {
    let name = event.rsplit('.').next().unwrap_or_default();
    match (&service.program, Language::of_service(service)) {
        (Program::Cargo(_), _) => format!("`#[event(name = {name:?})]`"),
        (_, Some(Language::Python)) => format!("`class ...(Event, name={name:?})`"),
        (_, Some(Language::TypeScript)) => format!("`event({event:?}, ...)`"),
        (_, None) => format!("the type {event}"),
    }
}

/// The note on a new subscriber of an event that an old one consumes too.
pub(super) fn if_split(service: &Service, old: &str, new: &str) -> String {
    format!(
        "note: {}/{new} also gets the events that old replicas handle, so work that it takes over from a deployed `{old}` \
         is done twice. To split `{old}`, let it publish a new event for `{new}`",
        service.name
    )
}

pub(super) fn unchecked_sagas(service: &str) -> String {
    format!(
        "note: no earlier sync has recorded the keys of the sagas of {service}, so only later changes of them are noticed"
    )
}

pub(super) fn after_replacement(service: &str, name: &str) -> String {
    format!(
        "note: if {service}/{name} is deployed, it and its replacement both get every event, also across a rollback, until you \
         run `meshctl subscribers retire {service} {name}`"
    )
}
