"""Takes a signup through its stages, and back again after a refusal."""

from sagamesh import Effects, Saga, Service, step
from sagamesh.psycopg import Psycopg, Tx

import events as ev

service = Service("signups", Psycopg(), events=ev)


@service.operation("POST /signups/{domain}", only_publishes=True)
def sign_up(tx: Tx[ev.SignupReceived], domain: str) -> None:
    tx.publish(ev.SignupReceived(domain=domain))


@service.saga
class Signup(Saga):
    stage: str = "registering domain"

    def has_ended(self) -> bool:
        return self.stage in ("completed", "failed")

    @step()
    def ask_for_mailboxes(self, effects: Effects[ev.MailboxesRequested], event: ev.DomainRegistered) -> None:
        self.stage = "creating mailboxes"
        effects.publish(ev.MailboxesRequested(domain=event.domain))

    @step()
    def ask_for_site(self, effects: Effects[ev.SiteRequested], event: ev.MailboxesCreated) -> None:
        self.stage = "creating site"
        effects.publish(ev.SiteRequested(domain=event.domain))

    @step()
    def complete(self, effects: Effects[ev.SignupCompleted], event: ev.SiteCreated) -> None:
        self.stage = "completed"
        effects.publish(ev.SignupCompleted(domain=event.domain))

    @step()
    def undo_mailboxes(self, effects: Effects[ev.MailboxesUnneeded], event: ev.SiteRefused) -> None:
        self.stage = "deleting mailboxes"
        effects.publish(ev.MailboxesUnneeded(domain=event.domain))

    @step()
    def undo_domain(
        self, effects: Effects[ev.DomainUnneeded], event: ev.MailboxesRefused | ev.MailboxesDeleted
    ) -> None:
        self.stage = "releasing domain"
        effects.publish(ev.DomainUnneeded(domain=event.domain))

    @step()
    def fail(self, effects: Effects[ev.SignupFailed], event: ev.DomainRefused | ev.DomainReleased) -> None:
        self.stage = "failed"
        effects.publish(ev.SignupFailed(domain=event.domain))


if __name__ == "__main__":
    service.main()
