"""The events of a signup, which has three stages: a domain, its mailboxes and its site."""

from pydantic import Field
from sagamesh import Event


class SignupEvent(Event, key="domain"):
    domain: str = Field(description="The domain's name.")


class SignupReceived(SignupEvent, service="signups", entry=True):
    """A customer wants a domain, with mailboxes and a site."""


class DomainRegistered(SignupEvent, service="hosting", undone_by="domain_released"):
    """The domain is the customer's."""


class DomainRefused(SignupEvent, service="hosting", failure=True):
    """The domain is taken."""


class MailboxesRequested(SignupEvent, service="signups"):
    """The domain needs its mailboxes."""


class MailboxesCreated(SignupEvent, service="hosting", undone_by="mailboxes_deleted"):
    """The mailboxes take mail."""


class MailboxesRefused(SignupEvent, service="hosting", failure=True):
    """The provider has no room for the mailboxes."""


class SiteRequested(SignupEvent, service="signups"):
    """The domain needs its site."""


class SiteCreated(SignupEvent, service="hosting"):
    """The site is online."""


class SiteRefused(SignupEvent, service="hosting", failure=True):
    """The provider has no room for the site."""


class SignupCompleted(SignupEvent, service="signups", end=True):
    """The customer has everything."""


class MailboxesUnneeded(SignupEvent, service="signups"):
    """The mailboxes have to go."""


class MailboxesDeleted(SignupEvent, service="hosting", undo=True):
    """The mailboxes are gone."""


class DomainUnneeded(SignupEvent, service="signups"):
    """The domain has to be given back."""


class DomainReleased(SignupEvent, service="hosting", undo=True):
    """Anyone can register the domain again."""


class SignupFailed(SignupEvent, service="signups", undo=True, end=True):
    """Nothing is left of the signup."""
