//! Connects through a pooler that refuses the start-up parameter `options`, as Neon's and RDS Proxy do.

use sqlx::postgres::PgConnectOptions;
use sqlx::{ConnectOptions, Connection};

use super::outage::ANSWER_WITHIN;

/// Whether a pooler has refused a start-up parameter. PgBouncer gives all its errors one code, so the message decides. RDS Proxy
/// answers that the feature is not supported.
pub(super) fn is_parameter_refused(error: &sqlx::Error) -> bool {
    error.as_database_error().is_some_and(|error| {
        error.message().contains("unsupported startup parameter") || error.code().as_deref() == Some("0A000")
    })
}

/// Returns `wanted`, or `plain` if the other side refuses a start-up parameter of `wanted`.
///
/// # Errors
/// When no connection can be made.
pub(crate) async fn accepted(wanted: PgConnectOptions, plain: PgConnectOptions) -> sqlx::Result<PgConnectOptions> {
    let try_out = async |options: &PgConnectOptions| {
        let closed = tokio::time::timeout(ANSWER_WITHIN, async { options.connect().await?.close().await }).await;
        closed.unwrap_or(Err(sqlx::Error::PoolTimedOut))
    };
    match try_out(&wanted).await {
        Err(error) if is_parameter_refused(&error) => match try_out(&plain).await {
            // The parameter is the URL's own. As an error of the connection it would be retried for ever.
            Err(error) if is_parameter_refused(&error) => Err(sqlx::Error::Configuration(error.to_string().into())),
            tried => tried.map(|()| plain),
        },
        tried => tried.map(|()| wanted),
    }
}
