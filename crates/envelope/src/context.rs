//! The context of a flow: named values, such as a tenant, that every event inherits from its cause.
//!
//! Each value is a CloudEvents extension of its own, `ce-ctx<name>`, so that any SDK reads it without a parser.

use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::marker::PhantomData;
use std::str::FromStr;

use crate::headers::CE_CONTEXT_PREFIX;
use crate::limits::{CONTEXT_BYTES_MAX, CONTEXT_VALUES_MAX};
use crate::{Metadata, subject};

/// With `ctx` before it, a name has the 20 characters that CloudEvents recommends at most.
const NAME_BYTES_MAX: usize = 17;

/// Declares the name and the type of a context value. The value travels as text, through [`Display`] and [`FromStr`].
///
/// # Examples
/// ```
/// use envelope::{ContextKey, FlowContext};
///
/// const TENANT: ContextKey<u32> = ContextKey::new("tenant");
///
/// let context = FlowContext::new().with(TENANT, &7).unwrap();
/// assert_eq!(context.get(TENANT), Ok(7));
/// ```
pub struct ContextKey<T> {
    name: &'static str,
    value: PhantomData<fn() -> T>,
}

impl<T> ContextKey<T> {
    /// Declares a value. Its name is stored in events, so it must not change.
    ///
    /// # Panics
    /// Unless the name is 1 to 17 lower-case letters and digits. In a `const`, that is a compile error.
    pub const fn new(name: &'static str) -> Self {
        assert!(is_name(name), "the name of a context value must be 1 to 17 lower-case letters and digits");
        Self { name, value: PhantomData }
    }

    /// Like [`ContextKey::new`], for a name from a file. `None` if the name is invalid.
    pub const fn checked(name: &'static str) -> Option<Self> {
        if is_name(name) { Some(Self { name, value: PhantomData }) } else { None }
    }

    /// The name of the value.
    pub const fn name(self) -> &'static str {
        self.name
    }
}

impl<T> Clone for ContextKey<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for ContextKey<T> {}

impl<T> fmt::Debug for ContextKey<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ContextKey").field(&self.name).finish()
    }
}

/// Why a context value cannot be set or read. A retry gives the same error.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ContextError {
    /// The context has no value of this name.
    #[error("the context has no value `{0}`")]
    Missing(&'static str),
    /// The value of this name does not parse as the type of its key.
    #[error("the context value `{0}` does not have the type that its key declares")]
    Unreadable(&'static str),
    /// The value of this name cannot be a header.
    #[error("the context value `{0}` must be 1 to 128 visible ASCII characters without % and \"")]
    Invalid(String),
    /// The context is over its limits.
    #[error(
        "the context may have at most {CONTEXT_VALUES_MAX} values, and {CONTEXT_BYTES_MAX} bytes of names and values"
    )]
    TooLarge,
}

/// The context values of one event or request. [`ContextKey`] has an example.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FlowContext(BTreeMap<String, String>);

impl FlowContext {
    /// A context without values.
    pub const fn new() -> Self {
        Self(BTreeMap::new())
    }

    /// The context that an event carries. Another producer may have exceeded the limits; see [`FlowContext::check`].
    pub fn of(metadata: &Metadata) -> Self {
        let value = |(header, value): &(String, String)| {
            let name = header.strip_prefix(CE_CONTEXT_PREFIX).filter(|name| is_name(name) && !value.is_empty())?;
            Some((name.to_owned(), value.clone()))
        };
        Self(metadata.extensions.iter().filter_map(value).collect())
    }

    /// Adds or replaces a value.
    ///
    /// # Errors
    /// As [`FlowContext::check`].
    pub fn with<T: Display>(mut self, key: ContextKey<T>, value: &T) -> Result<Self, ContextError> {
        self.0.insert(key.name.to_owned(), value.to_string());
        self.check().map(|()| self)
    }

    /// Reads a value.
    ///
    /// # Errors
    /// When it is missing, or does not parse as a `T`.
    pub fn get<T: FromStr>(&self, key: ContextKey<T>) -> Result<T, ContextError> {
        let text = self.0.get(key.name).ok_or(ContextError::Missing(key.name))?;
        text.parse().map_err(|_| ContextError::Unreadable(key.name))
    }

    /// The names and values, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// The values as headers, in the form of [`Metadata::extensions`].
    pub fn headers(&self) -> impl Iterator<Item = (String, String)> {
        self.iter().map(|(name, value)| (format!("{CE_CONTEXT_PREFIX}{name}"), value.to_owned()))
    }

    /// Checks that the context can be published.
    ///
    /// # Errors
    /// When a value cannot be a header, or the context exceeds [`CONTEXT_VALUES_MAX`] or [`CONTEXT_BYTES_MAX`].
    pub fn check(&self) -> Result<(), ContextError> {
        if let Some((name, _)) = self.iter().find(|(_, value)| !subject::is_key(value)) {
            return Err(ContextError::Invalid(name.to_owned()));
        }
        let bytes: usize = self.iter().map(|(name, value)| name.len() + value.len()).sum();
        if self.0.len() > CONTEXT_VALUES_MAX || bytes > CONTEXT_BYTES_MAX {
            Err(ContextError::TooLarge)
        } else {
            Ok(())
        }
    }
}

impl Metadata {
    /// Reads a value of the event's context.
    ///
    /// # Errors
    /// As [`FlowContext::get`].
    pub fn context<T: FromStr>(&self, key: ContextKey<T>) -> Result<T, ContextError> {
        FlowContext::of(self).get(key)
    }
}

const fn is_name(name: &str) -> bool {
    let mut rest = name.as_bytes();
    while let [b'a'..=b'z' | b'0'..=b'9', others @ ..] = rest {
        rest = others;
    }
    rest.is_empty() && !name.is_empty() && name.len() <= NAME_BYTES_MAX
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filled(values: usize, text: &str) -> Result<FlowContext, ContextError> {
        let mut names = ["a", "b", "c", "d", "e", "f", "g", "h", "i"].into_iter().take(values);
        names.try_fold(FlowContext::new(), |context, name| context.with(ContextKey::new(name), &text))
    }

    #[test]
    fn a_context_is_accepted_up_to_its_limits() {
        for (values, bytes, error) in [
            (8, 63, None),
            (8, 64, Some(ContextError::TooLarge)),
            (9, 1, Some(ContextError::TooLarge)),
            (1, 128, None),
            (1, 129, Some(ContextError::Invalid("a".to_owned()))),
        ] {
            assert_eq!(filled(values, &"x".repeat(bytes)).err(), error, "{values} values of {bytes} bytes");
        }
        for text in ["", "a b", "a\r\nce-id: 1", "100%", "\"a\"", "é"] {
            assert_eq!(filled(1, text), Err(ContextError::Invalid("a".to_owned())), "{text:?}");
        }
    }

    #[test]
    fn a_missing_value_and_one_of_another_type_are_named() {
        let context = filled(1, "acme").unwrap();
        assert_eq!(context.get::<u32>(ContextKey::new("a")), Err(ContextError::Unreadable("a")));
        assert_eq!(context.get::<u32>(ContextKey::new("b")), Err(ContextError::Missing("b")));
    }
}
