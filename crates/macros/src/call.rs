//! Expands `#[call]` into a struct whose implementation of `CallSubscriber` calls the function, and then its `record`.

use proc_macro2::{Span, TokenStream};
use quote::{quote, quote_spanned};
use syn::spanned::Spanned;
use syn::{Error, Result};

use crate::function::{Arguments, Function, Usage, future, inside, locals, shared};

pub(crate) const USAGE: Usage = Usage {
    kind: "an outside call",
    example: r#"#[call("charge-card", publishes![CardCharged], record = note_charge)]"#,
    options: &["record", "give_up", "give_up_after", "policy", "concurrency", "rate_limit", "fairness"],
    signature: "async fn charge_card(call: Call, event: &TripRequested) -> Result<Charge, Failure>",
};

const NO_RECORD: &str = "an outside call has to record its result: add `record = FUNCTION`, with \
                         `async fn note_charge(tx: &mut Tx, event: TripRequested, charge: Charge) -> Result<Handled, Failure>`";

const NO_GIVE_UP: &str = "`give_up_after` needs a function to run: add `give_up = FUNCTION`, with \
                          `async fn abandon(tx: &mut Tx, event: TripRequested, gave_up: GaveUp) -> Result<Handled, Failure>`";

pub(crate) fn expand(arguments: TokenStream, function: TokenStream) -> Result<TokenStream> {
    let arguments = Arguments::parse(arguments, &USAGE)?;
    let function = Function::parse(function, &USAGE)?;
    let [_, input_type] = &function.parameters[..] else { return Err(function.unfit) };
    let Some((input_type, output_type)) = shared(input_type).zip(function.output()) else {
        return Err(function.unfit);
    };
    let [attempt, tx, received, output] = locals(["attempt", "tx", "received", "output"]);
    let (event_type, call) = match inside("Received", input_type) {
        Some(event_type) => (event_type, function.call(&quote!(#attempt, #received))),
        None => (input_type, function.call(&quote!(#attempt, &#received.event))),
    };
    let input = quote!(::sagamesh::derived::FromReceived::from_received(#received));
    let record = arguments.item("record", |record| quote_spanned!(record.span()=> #record(#tx, #input, #output)));
    let record = record.ok_or_else(|| Error::new(Span::call_site(), NO_RECORD))?;
    let declaration = arguments.declaration();
    let pacing = arguments.pacing();
    let concurrency = arguments.item("concurrency", |calls| {
        quote! {
            fn concurrency(&self) -> ::core::num::NonZeroUsize {
                const { ::core::num::NonZeroUsize::new(#calls).expect("`concurrency` is at least 1") }
            }
        }
    });
    let failure = quote!(::sagamesh::Failure);
    let called = future(output_type, &failure);
    let handled = future(quote!(::sagamesh::Handled), &failure);
    let give_up = give_up(&arguments, &handled)?;
    let items = quote! {
        type Event = #event_type;
        type Output = #output_type;
        #declaration
        #pacing
        #concurrency
        #give_up

        fn call(&self, #attempt: ::sagamesh::Call, #received: &::sagamesh::Received<#event_type>) -> #called {
            #call
        }

        fn record(&self, #tx: &mut ::sagamesh::Tx, #received: ::sagamesh::Received<#event_type>, #output: #output_type) -> #handled {
            #record
        }
    };
    Ok(function.implement(&quote!(::sagamesh::CallSubscriber), &items))
}

/// The trait items of a call that can give up. `handled` is the return type of its function.
fn give_up(arguments: &Arguments, handled: &TokenStream) -> Result<TokenStream> {
    let [tx, received, gave_up] = locals(["tx", "received", "gave_up"]);
    let input = quote!(::sagamesh::derived::FromReceived::from_received(#received));
    let function = arguments.item("give_up", |function| {
        let call = quote_spanned!(function.span()=> #function(#tx, #input, #gave_up));
        quote! {
            const GIVES_UP: bool = true;

            fn give_up(&self, #tx: &mut ::sagamesh::Tx, #received: ::sagamesh::Received<Self::Event>, #gave_up: ::sagamesh::GaveUp) -> #handled {
                #call
            }
        }
    });
    let limit = arguments.item("give_up_after", |limit| {
        quote! {
            fn give_up_after(&self) -> ::core::option::Option<::core::time::Duration> {
                (#limit).into()
            }
        }
    });
    if function.is_none() && limit.is_some() {
        return Err(Error::new(Span::call_site(), NO_GIVE_UP));
    }
    Ok(quote!(#function #limit))
}
