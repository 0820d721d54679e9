//! Keeps the message of a handler's panic off the standard error. It may quote any value, as `unwrap` on a refused row does. The
//! runtime catches such a panic, and logs the message [redacted](super::redaction).

use std::backtrace::{Backtrace, BacktraceStatus};

tokio::task_local! {
    static IS_REPORTED: ();
}

/// Marks `handler` as work whose panic the caller catches and reports.
pub(crate) fn reported<F: Future>(handler: F) -> impl Future<Output = F::Output> {
    IS_REPORTED.scope((), handler)
}

/// Makes a [reported] panic log only its place. Any other goes to the previous hook.
pub(crate) fn install_hook() {
    let previous = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if IS_REPORTED.try_with(|()| ()).is_err() {
            return previous(panic);
        }
        let backtrace = Some(Backtrace::capture()).filter(|it| it.status() == BacktraceStatus::Captured);
        let place = panic.location().map(ToString::to_string);
        tracing::error!(place, backtrace = backtrace.map(tracing::field::display), "a handler panicked");
    }));
}
