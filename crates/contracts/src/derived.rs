//! Support for the code that `#[derive(Event)]` generates. Not part of the API.

use envelope::Event;
pub use envelope::{Lift, Twin};
pub use serde_json::Value;

/// The length of `<domain>.<event>`.
pub const fn name_len<E: Event>() -> usize {
    E::DOMAIN.len() + 1 + E::NAME.len()
}

/// `<domain>.<event>` at compile time: `concat!` takes literals only, and the type may come from another crate.
pub const fn name<E: Event, const LEN: usize>() -> [u8; LEN] {
    let mut bytes = [b'.'; LEN];
    let (domain, rest) = bytes.split_at_mut(E::DOMAIN.len());
    domain.copy_from_slice(E::DOMAIN.as_bytes());
    rest.split_at_mut(1).1.copy_from_slice(E::NAME.as_bytes());
    bytes
}

/// The result of [`name`], as text.
pub const fn text(bytes: &'static [u8]) -> &'static str {
    match std::str::from_utf8(bytes) {
        Ok(text) => text,
        Err(_) => unreachable!(),
    }
}
