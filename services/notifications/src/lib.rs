//! The notifications service: emails the customer when an order is confirmed, cancelled or refunded, one mail per event. It has
//! no database and publishes no events.
//!
//! `domain` decides and writes the text, `recipients` stores each order's state in a key-value bucket, and `mail` sends.
//!
#![doc = include_str!("service.md")]

use std::process::ExitCode;
use std::sync::Arc;

use sagamesh::{KvService, Service};
#[cfg(feature = "workspace")]
use shared_features as _;

#[doc(hidden)]
pub mod domain;
#[doc(hidden)]
pub mod mail;
#[doc(hidden)]
pub mod recipients;
pub mod settings;
#[doc(hidden)]
pub mod subscribers;

pub use settings::{Settings, SettingsError};

/// Builds the service with its bucket and subscribers.
///
/// # Errors
/// When the mail server's URL or an address in the settings is invalid.
pub fn service(settings: Settings) -> Result<KvService, SettingsError> {
    let post = Arc::new(mail::Post::new(settings)?);
    Ok(Service::without_database("notifications", env!("CARGO_PKG_VERSION"))
        .bucket(recipients::BUCKET)
        .subscribe(subscribers::RememberCustomer(Arc::clone(&post)))
        .subscribe(subscribers::MailConfirmation(Arc::clone(&post)))
        .subscribe(subscribers::MailCancellation(Arc::clone(&post)))
        .subscribe(subscribers::MailRefund(post)))
}

/// The exit code for invalid configuration, the same as the runtime's.
const USAGE: u8 = 2;

/// Reads the command line and the environment, then runs the service until shutdown.
pub async fn run() -> ExitCode {
    match Settings::from_environment().and_then(service) {
        Ok(service) => service.main().await,
        Err(error) => {
            eprintln!("notifications: {error}");
            ExitCode::from(USAGE)
        }
    }
}
