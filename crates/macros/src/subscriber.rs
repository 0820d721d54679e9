//! Expands `#[subscriber]` into a struct whose implementation of `Subscriber` calls the function.

use proc_macro2::TokenStream;
use quote::quote;
use syn::{Result, Type};

use crate::function::{Arguments, Function, Usage, exclusive, future, inside, locals};

pub(crate) const USAGE: Usage = Usage {
    kind: "a subscriber",
    example: r#"#[subscriber("book-flight", publishes![FlightBooked])]"#,
    options: &["policy", "shares_transactions", "rate_limit", "fairness", "reset", "read_model"],
    signature: "async fn book_flight(tx: &mut Tx, event: TripRequested) -> Result<Handled, Failure>",
};

pub(crate) fn expand(arguments: TokenStream, function: TokenStream) -> Result<TokenStream> {
    let arguments = Arguments::parse(arguments, &USAGE)?;
    let function = Function::parse(function, &USAGE)?;
    let [context_type, input_type] = &function.parameters[..] else { return Err(function.unfit) };
    let Some(context_type) = exclusive(context_type).filter(|_| !matches!(input_type, Type::Reference(_))) else {
        return Err(function.unfit);
    };
    let [context, received] = locals(["context", "received"]);
    let (event_type, call) = match inside("Received", input_type) {
        Some(event_type) => (event_type, function.call(&quote!(#context, #received))),
        None => (input_type, function.call(&quote!(#context, #received.event))),
    };
    let reports_nothing = matches!(function.output(), Some(Type::Tuple(tuple)) if tuple.elems.is_empty());
    let call = if reports_nothing { as_effect(&call) } else { call };
    let declaration = arguments.declaration();
    let pacing = arguments.pacing();
    let shares_transactions = arguments.flag("shares_transactions");
    let read_model = arguments.item(
        "read_model",
        |name| quote!(const READ_MODEL: ::core::option::Option<&'static str> = ::core::option::Option::Some(#name);),
    );
    let reset = arguments.item("reset", |hook| {
        quote! {
            const REBUILDS: bool = true;

            async fn reset(&self, #context: &mut #context_type) -> ::core::result::Result<(), ::sagamesh::Failure> {
                #hook(#context).await
            }
        }
    });
    let handled = future(quote!(::sagamesh::Handled), quote!(::sagamesh::Failure));
    let items = quote! {
        type Event = #event_type;
        #declaration
        #shares_transactions
        #read_model
        #pacing
        #reset

        fn handle(&self, #context: &mut #context_type, #received: ::sagamesh::Received<#event_type>) -> #handled {
            #call
        }
    };
    Ok(function.implement(&quote!(::sagamesh::Subscriber<#context_type>), &items))
}

/// Turns the future of a function that returns `Result<(), Failure>` into that of a handler.
fn as_effect(call: &TokenStream) -> TokenStream {
    let [handling] = locals(["handling"]);
    quote! {
        let #handling = #call;
        async move { #handling.await.map(|()| ::sagamesh::Handled::Effect) }
    }
}
