//! Writes to customers what became of their orders: one mail for each fact. Has no database.
//!
//! | hears | does |
//! |---|---|
//! | `OrderCreated` | remembers whose order it is, sends what was held back |
//! | `OrderConfirmed`, `OrderCancelled`, `RefundIssued` | sends a mail, or holds it back until the customer is known |
//!
//! [`domain`] decides and words, [`recipients`] remembers, [`mail`] sends. `docs/services/notifications.md` is the page for
//! people.

use std::process::ExitCode;
use std::sync::Arc;

use mesh::{KvService, Service};
#[cfg(feature = "workspace")]
use shared_features as _;

pub mod domain;
pub mod mail;
pub mod recipients;
pub mod settings;
pub mod subscribers;

pub use settings::{Settings, SettingsError};

/// The service, ready to run.
///
/// # Errors
/// When the settings name a mail server or an address that cannot be used.
pub fn service(settings: Settings) -> Result<KvService, SettingsError> {
    let post = Arc::new(mail::Post::new(settings)?);
    Ok(Service::without_database("notifications", env!("CARGO_PKG_VERSION"))
        .bucket(recipients::BUCKET)
        .subscribe(subscribers::RememberCustomer(Arc::clone(&post)))
        .subscribe(subscribers::MailConfirmation(Arc::clone(&post)))
        .subscribe(subscribers::MailCancellation(Arc::clone(&post)))
        .subscribe(subscribers::MailRefund(post)))
}

/// What the runtime ends with when it cannot be configured.
const USAGE: u8 = 2;

/// The whole program: reads the command line and the environment, and runs the service until it is told to end.
pub async fn run() -> ExitCode {
    match Settings::from_environment().and_then(service) {
        Ok(service) => service.main().await,
        Err(error) => {
            eprintln!("notifications: {error}");
            ExitCode::from(USAGE)
        }
    }
}
