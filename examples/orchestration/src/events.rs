//! The events of a signup. The orchestrator's requests are events of its own domain, to which one service subscribes.

use contracts::{Event, Flow, Step};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// A customer ordered a domain with mailboxes and a site.
#[derive(Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "signups", key = signup_id, entry)]
pub(crate) struct SignupReceived {
    /// The signup.
    pub(crate) signup_id: Uuid,
    /// The domain name.
    #[schemars(pattern(r"\S"))]
    pub(crate) domain: String,
    /// How many mailboxes.
    pub(crate) mailboxes: u8,
    /// The size of the site.
    pub(crate) gigabytes: u8,
}

/// Asks `domains` to register the domain.
#[derive(Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "signups", key = signup_id)]
pub(crate) struct DomainRequested {
    /// The signup.
    pub(crate) signup_id: Uuid,
    /// The domain name.
    #[schemars(pattern(r"\S"))]
    pub(crate) domain: String,
}

/// The domain is registered.
#[derive(Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "domains", key = signup_id, effect(undone_by = DomainReleased))]
pub(crate) struct DomainRegistered {
    /// The signup.
    pub(crate) signup_id: Uuid,
}

/// The domain is not available.
#[derive(Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "domains", key = signup_id, failure)]
pub(crate) struct DomainRefused {
    /// The signup.
    pub(crate) signup_id: Uuid,
}

/// Asks `mailboxes` to create the mailboxes.
#[derive(Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "signups", key = signup_id)]
pub(crate) struct MailboxesRequested {
    /// The signup.
    pub(crate) signup_id: Uuid,
    /// How many mailboxes.
    pub(crate) mailboxes: u8,
}

/// The mailboxes exist.
#[derive(Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "mailboxes", key = signup_id, effect(undone_by = MailboxesDeleted))]
pub(crate) struct MailboxesCreated {
    /// The signup.
    pub(crate) signup_id: Uuid,
}

/// There are too many mailboxes.
#[derive(Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "mailboxes", key = signup_id, failure)]
pub(crate) struct MailboxesRefused {
    /// The signup.
    pub(crate) signup_id: Uuid,
}

/// Asks `sites` to create the site.
#[derive(Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "signups", key = signup_id)]
pub(crate) struct SiteRequested {
    /// The signup.
    pub(crate) signup_id: Uuid,
    /// The size of the site.
    pub(crate) gigabytes: u8,
}

/// The site exists.
#[derive(Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "sites", key = signup_id)]
pub(crate) struct SiteCreated {
    /// The signup.
    pub(crate) signup_id: Uuid,
}

/// The site is too large.
#[derive(Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "sites", key = signup_id, failure)]
pub(crate) struct SiteRefused {
    /// The signup.
    pub(crate) signup_id: Uuid,
}

/// Asks `mailboxes` to delete the mailboxes.
#[derive(Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "signups", key = signup_id)]
pub(crate) struct MailboxesUnneeded {
    /// The signup.
    pub(crate) signup_id: Uuid,
}

/// The mailboxes are gone.
#[derive(Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "mailboxes", key = signup_id, undo)]
pub(crate) struct MailboxesDeleted {
    /// The signup.
    pub(crate) signup_id: Uuid,
}

/// Asks `domains` to release the domain.
#[derive(Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "signups", key = signup_id)]
pub(crate) struct DomainUnneeded {
    /// The signup.
    pub(crate) signup_id: Uuid,
}

/// The domain is free again.
#[derive(Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "domains", key = signup_id, undo)]
pub(crate) struct DomainReleased {
    /// The signup.
    pub(crate) signup_id: Uuid,
}

/// The customer has all three.
#[derive(Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "signups", key = signup_id, end)]
pub(crate) struct SignupCompleted {
    /// The signup.
    pub(crate) signup_id: Uuid,
}

/// A service refused, and everything before it is undone.
#[derive(Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "signups", key = signup_id, end)]
pub(crate) struct SignupFailed {
    /// The signup.
    pub(crate) signup_id: Uuid,
}

/// The expected order, by which `meshctl flows stuck` finds the service that has not answered.
pub(crate) fn flow() -> Flow {
    Flow::new::<SignupReceived>("signup")
        .step(Step::after::<SignupReceived>().expect::<DomainRequested>())
        .step(Step::after::<DomainRequested>().expect::<DomainRegistered>().or::<DomainRefused>())
        .step(Step::after::<DomainRegistered>().expect::<MailboxesRequested>())
        .step(Step::after::<MailboxesRequested>().expect::<MailboxesCreated>().or::<MailboxesRefused>())
        .step(Step::after::<MailboxesCreated>().expect::<SiteRequested>())
        .step(Step::after::<SiteRequested>().expect::<SiteCreated>().or::<SiteRefused>())
        .step(Step::after::<SiteCreated>().expect::<SignupCompleted>())
        .step(Step::after::<SiteRefused>().expect::<MailboxesUnneeded>())
        .step(Step::after::<MailboxesUnneeded>().expect::<MailboxesDeleted>())
        .step(Step::after::<MailboxesDeleted>().expect::<DomainUnneeded>())
        .step(Step::after::<MailboxesRefused>().expect::<DomainUnneeded>())
        .step(Step::after::<DomainUnneeded>().expect::<DomainReleased>())
        .step(Step::after::<DomainReleased>().expect::<SignupFailed>())
        .step(Step::after::<DomainRefused>().expect::<SignupFailed>())
        .ends_with::<SignupCompleted>()
        .ends_with::<SignupFailed>()
}
