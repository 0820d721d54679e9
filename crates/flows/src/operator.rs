//! Plans, previews and applies an operator's acts, for `meshctl flows` and the observer. It is not part of the API.
//!
//! A tool reads its input into a [`Wish`], and its flows into [`Target`]s. A [`Batch`] then does the work, and reaches
//! the mesh only through the tool's [`Services`]. Nothing here is masked or escaped, so the tool does that when it shows
//! an act.

mod batch;
mod planned;
mod target;
mod wish;

use std::fmt::Display;
use std::time::Duration;

use async_trait::async_trait;
use protocol::Request;

pub use batch::Batch;
pub use planned::{PlannedAct, Status};
pub use target::Target;
pub use wish::{OfferError, Subject, Wish};

/// A tool's way to the control endpoints of the services.
#[async_trait]
pub trait Services: Sync {
    /// The error of a request.
    type Error: Display + Send;

    /// Sends a request to any one replica of a service.
    async fn call<R: Request>(&self, service: &str, request: &R) -> Result<R::Reply, Self::Error>;

    /// The service's reason, if it has refused the request with a code from 400 to 499.
    fn refusal(error: &Self::Error) -> Option<String>;

    /// Whether NATS has denied the request, so that no service has seen it.
    fn is_denied(_error: &Self::Error) -> bool {
        false
    }

    /// The length of a time limit in this process.
    fn limit(usual: Duration) -> Duration {
        usual
    }
}
