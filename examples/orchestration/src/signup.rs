//! The orchestrator. Only one request is open at a time, so each step expects exactly one state and ignores the others.

use mesh::prelude::*;
use uuid::Uuid;

use crate::events::*;

/// Each state holds what the later requests need.
#[derive(Default, serde::Serialize, serde::Deserialize)]
pub(crate) enum Signup {
    #[default]
    New,
    RegisteringDomain {
        mailboxes: u8,
        gigabytes: u8,
    },
    CreatingMailboxes {
        gigabytes: u8,
    },
    CreatingSite,
    Completed,
    DeletingMailboxes,
    ReleasingDomain,
    Failed,
}

#[saga("signup", ends_when = matches!(self, Self::Completed | Self::Failed))]
impl Signup {
    #[step(publishes![DomainRequested])]
    fn ask_for_domain(&mut self, effects: &mut Effects, event: &SignupReceived) {
        let Self::New = self else { return };
        *self = Self::RegisteringDomain { mailboxes: event.mailboxes, gigabytes: event.gigabytes };
        effects.publish(DomainRequested { signup_id: event.signup_id, domain: event.domain.clone() });
    }

    #[step(on = [DomainRegistered], publishes![MailboxesRequested])]
    fn ask_for_mailboxes(&mut self, effects: &mut Effects, signup_id: Uuid) {
        let Self::RegisteringDomain { mailboxes, gigabytes } = *self else { return };
        *self = Self::CreatingMailboxes { gigabytes };
        effects.publish(MailboxesRequested { signup_id, mailboxes });
    }

    #[step(on = [MailboxesCreated], publishes![SiteRequested])]
    fn ask_for_site(&mut self, effects: &mut Effects, signup_id: Uuid) {
        let Self::CreatingMailboxes { gigabytes } = *self else { return };
        *self = Self::CreatingSite;
        effects.publish(SiteRequested { signup_id, gigabytes });
    }

    #[step(on = [SiteCreated], publishes![SignupCompleted])]
    fn complete(&mut self, effects: &mut Effects, signup_id: Uuid) {
        let Self::CreatingSite = self else { return };
        *self = Self::Completed;
        effects.publish(SignupCompleted { signup_id });
    }

    #[step(on = [SiteRefused], publishes![MailboxesUnneeded])]
    fn undo_mailboxes(&mut self, effects: &mut Effects, signup_id: Uuid) {
        let Self::CreatingSite = self else { return };
        *self = Self::DeletingMailboxes;
        effects.publish(MailboxesUnneeded { signup_id });
    }

    #[step(on = [MailboxesRefused, MailboxesDeleted], publishes![DomainUnneeded])]
    fn undo_domain(&mut self, effects: &mut Effects, signup_id: Uuid) {
        let (Self::CreatingMailboxes { .. } | Self::DeletingMailboxes) = self else { return };
        *self = Self::ReleasingDomain;
        effects.publish(DomainUnneeded { signup_id });
    }

    #[step(on = [DomainRefused, DomainReleased], publishes![SignupFailed])]
    fn fail(&mut self, effects: &mut Effects, signup_id: Uuid) {
        let (Self::RegisteringDomain { .. } | Self::ReleasingDomain) = self else { return };
        *self = Self::Failed;
        effects.publish(SignupFailed { signup_id });
    }
}
