//! The three services that are asked. They decide by a fixed rule, and store nothing.

use mesh::prelude::*;

use crate::events::*;

#[subscriber("register-domain", publishes![DomainRegistered, DomainRefused])]
pub(crate) async fn register_domain(tx: &mut Tx, event: DomainRequested) -> Result<Handled, Failure> {
    if event.domain.ends_with(".example") {
        tx.publish(&DomainRegistered { signup_id: event.signup_id })?;
    } else {
        tx.publish(&DomainRefused { signup_id: event.signup_id })?;
    }
    Ok(Handled::Effect)
}

#[subscriber("create-mailboxes", publishes![MailboxesCreated, MailboxesRefused])]
pub(crate) async fn create_mailboxes(tx: &mut Tx, event: MailboxesRequested) -> Result<Handled, Failure> {
    if event.mailboxes <= 10 {
        tx.publish(&MailboxesCreated { signup_id: event.signup_id })?;
    } else {
        tx.publish(&MailboxesRefused { signup_id: event.signup_id })?;
    }
    Ok(Handled::Effect)
}

#[subscriber("create-site", publishes![SiteCreated, SiteRefused])]
pub(crate) async fn create_site(tx: &mut Tx, event: SiteRequested) -> Result<Handled, Failure> {
    if event.gigabytes <= 10 {
        tx.publish(&SiteCreated { signup_id: event.signup_id })?;
    } else {
        tx.publish(&SiteRefused { signup_id: event.signup_id })?;
    }
    Ok(Handled::Effect)
}

#[subscriber("delete-mailboxes", publishes![MailboxesDeleted])]
pub(crate) async fn delete_mailboxes(tx: &mut Tx, event: MailboxesUnneeded) -> Result<Handled, Failure> {
    tx.publish(&MailboxesDeleted { signup_id: event.signup_id })?;
    Ok(Handled::Compensated("release"))
}

#[subscriber("release-domain", publishes![DomainReleased])]
pub(crate) async fn release_domain(tx: &mut Tx, event: DomainUnneeded) -> Result<Handled, Failure> {
    tx.publish(&DomainReleased { signup_id: event.signup_id })?;
    Ok(Handled::Compensated("release"))
}
