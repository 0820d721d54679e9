"""Carries out each stage and each undo. This provider always agrees, and `explore.json` lists its refusals."""

from sagamesh import Call, Service
from sagamesh.psycopg import Psycopg, Tx

import events as ev

service = Service("hosting", Psycopg(), events=ev)


def note_domain(tx: Tx[ev.DomainRegistered | ev.DomainRefused], event: ev.SignupReceived, agreed: bool) -> None:
    answer = ev.DomainRegistered if agreed else ev.DomainRefused
    tx.publish(answer(domain=event.domain))


@service.call(record=note_domain)
def register_domain(call: Call, event: ev.SignupReceived) -> bool:
    return True


def note_mailboxes(
    tx: Tx[ev.MailboxesCreated | ev.MailboxesRefused], event: ev.MailboxesRequested, agreed: bool
) -> None:
    answer = ev.MailboxesCreated if agreed else ev.MailboxesRefused
    tx.publish(answer(domain=event.domain))


@service.call(record=note_mailboxes)
def create_mailboxes(call: Call, event: ev.MailboxesRequested) -> bool:
    return True


def note_site(tx: Tx[ev.SiteCreated | ev.SiteRefused], event: ev.SiteRequested, agreed: bool) -> None:
    answer = ev.SiteCreated if agreed else ev.SiteRefused
    tx.publish(answer(domain=event.domain))


@service.call(record=note_site)
def create_site(call: Call, event: ev.SiteRequested) -> bool:
    return True


@service.subscriber()
def delete_mailboxes(tx: Tx[ev.MailboxesDeleted], event: ev.MailboxesUnneeded) -> None:
    tx.publish(ev.MailboxesDeleted(domain=event.domain))


@service.subscriber()
def release_domain(tx: Tx[ev.DomainReleased], event: ev.DomainUnneeded) -> None:
    tx.publish(ev.DomainReleased(domain=event.domain))


if __name__ == "__main__":
    service.main()
