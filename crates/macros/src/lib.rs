//! The macros `#[derive(Event)]`, `#[subscriber]`, `#[call]`, `#[operation]` and `#[saga]`. The crates `contracts` and `mesh`
//! re-export and document them.
//!
//! This crate is a part of `contracts` and `mesh`, and has no stable interface of its own.

mod attributes;
mod call;
mod expand;
mod fields;
mod function;
mod names;
mod operation;
mod saga;
mod subscriber;

use proc_macro::TokenStream;
use syn::{DeriveInput, parse_macro_input};

/// Implements `Event` and `Contract` for a struct with named fields.
#[proc_macro_derive(Event, attributes(event))]
pub fn derive_event(input: TokenStream) -> TokenStream {
    names::finish(expand::event(&parse_macro_input!(input as DeriveInput)))
}

/// Implements `Subscriber` for a new struct that is named after the function.
#[proc_macro_attribute]
pub fn subscriber(arguments: TokenStream, function: TokenStream) -> TokenStream {
    names::finish(subscriber::expand(arguments.into(), function.into()))
}

/// Implements `CallSubscriber` for a new struct that is named after the function.
#[proc_macro_attribute]
pub fn call(arguments: TokenStream, function: TokenStream) -> TokenStream {
    names::finish(call::expand(arguments.into(), function.into()))
}

/// Implements `Operation` for a new struct that is named after the function.
#[proc_macro_attribute]
pub fn operation(arguments: TokenStream, function: TokenStream) -> TokenStream {
    names::finish(operation::expand(arguments.into(), function.into()))
}

/// Implements `Saga` for the type of an `impl` block, whose methods marked `#[step]` consume events.
#[proc_macro_attribute]
pub fn saga(arguments: TokenStream, block: TokenStream) -> TokenStream {
    names::finish(saga::expand(arguments.into(), block.into()))
}

#[cfg(test)]
mod tests;
