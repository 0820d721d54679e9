//! An example service that awards loyalty points for payments and revokes them on a refund. It publishes no events.
//!
//! | Consumes | Action |
//! |---|---|
//! | `PaymentProcessed` | awards one point per whole currency unit paid |
//! | `RefundIssued` | revokes the order's points, even if they have not been awarded yet |
//!
//! The result is the same whichever of the two events arrives first.

use sagamesh::Service;

mod award_points;
mod take_back_points;

pub use award_points::AwardPoints;
pub use take_back_points::TakeBackPoints;

/// Builds the service with its two subscribers.
#[must_use]
pub fn service() -> Service {
    Service::new("loyalty", env!("CARGO_PKG_VERSION"), sqlx::migrate!())
        .subscribe(AwardPoints)
        .subscribe(TakeBackPoints)
}

#[cfg(test)]
mod tests;
