//! Expands `#[subscriber]` into a unit struct whose implementation of `Subscriber` calls the function.

use heck::ToUpperCamelCase;
use proc_macro2::{Span, TokenStream};
use quote::{quote, quote_spanned};
use syn::ext::IdentExt;
use syn::parse::{Parse, ParseStream};
use syn::spanned::Spanned;
use syn::{
    Error, Expr, FnArg, GenericArgument, Ident, ItemFn, LitBool, LitStr, PathArguments, Result, Token, Type, Visibility,
};

use crate::attributes::unknown_label;

const OPTIONS: [&str; 4] = ["shares_transactions", "rate_limit", "fairness", "reset"];
const ARGUMENTS: &str = r#"write `#[subscriber("book-flight", publishes![FlightBooked])]`, and optionally `shares_transactions = false`, `rate_limit = RATE`, `fairness = FAIRNESS` or `reset = FUNCTION`"#;
const SIGNATURE: &str = "write `async fn book_flight(tx: &mut Tx, event: TripRequested) -> Result<Handled, Failure>`";

/// The arguments of the attribute.
struct Arguments {
    name: LitStr,
    publishes: Option<Expr>,
    shares_transactions: Option<LitBool>,
    rate_limit: Option<Expr>,
    fairness: Option<Expr>,
    reset: Option<Expr>,
}

impl Parse for Arguments {
    fn parse(input: ParseStream<'_>) -> Result<Self> {
        let name = input.parse().map_err(|_| input.error(format!("a subscriber needs a name: {ARGUMENTS}")))?;
        let mut arguments =
            Self { name, publishes: None, shares_transactions: None, rate_limit: None, fairness: None, reset: None };
        while input.parse::<Option<Token![,]>>()?.is_some() && !input.is_empty() {
            let unexpected = input.error(format!("unexpected argument: {ARGUMENTS}"));
            let is_repeated = if input.peek2(Token![=]) {
                let option = input.parse::<Ident>()?.to_string();
                input.parse::<Token![=]>()?;
                match option.as_str() {
                    "shares_transactions" => arguments.shares_transactions.replace(input.parse()?).is_some(),
                    "rate_limit" => arguments.rate_limit.replace(input.parse()?).is_some(),
                    "fairness" => arguments.fairness.replace(input.parse()?).is_some(),
                    "reset" => arguments.reset.replace(input.parse()?).is_some(),
                    other => return Err(unknown_label(unexpected.span(), other, &OPTIONS, ARGUMENTS)),
                }
            } else {
                arguments.publishes.replace(input.parse()?).is_some()
            };
            if is_repeated {
                return Err(unexpected);
            }
        }
        Ok(arguments)
    }
}

pub(crate) fn expand(arguments: TokenStream, function: TokenStream) -> Result<TokenStream> {
    let Arguments { name, publishes, shares_transactions, rate_limit, fairness, reset } = syn::parse2(arguments)?;
    let mut function: ItemFn = syn::parse2(function)?;
    // The struct is what other modules register, so it takes over the function's visibility and documentation.
    let visibility = std::mem::replace(&mut function.vis, Visibility::Inherited);
    let documentation: Vec<_> = function.attrs.extract_if(.., |attribute| attribute.path().is_ident("doc")).collect();
    let (context_type, input_type) = parameters(&function)?;
    let handler = &function.sig.ident;
    let subscriber = Ident::new(&handler.unraw().to_string().to_upper_camel_case(), handler.span());

    // With this span the two names cannot hide a function of the same name.
    let [context, received] = ["context", "received"].map(|name| Ident::new(name, Span::mixed_site()));
    let (event_type, input) = match event_in_received(input_type) {
        Some(event_type) => (event_type, quote!(#received)),
        None => (input_type, quote!(#received.event)),
    };
    let call = quote_spanned!(function.sig.output.span()=> #handler(#context, #input));
    let publishes = publishes.map(|events| quote!(const PUBLISHES: ::mesh::Publishes = #events;));
    let shares_transactions = shares_transactions.map(|shares| quote!(const SHARES_TRANSACTIONS: bool = #shares;));
    let rate_limit =
        rate_limit.map(|rate| quote!(fn rate_limit(&self) -> ::core::option::Option<::mesh::Rate> { (#rate).into() }));
    let fairness =
        fairness.map(|it| quote!(fn fairness(&self) -> ::core::option::Option<::mesh::Fairness> { (#it).into() }));
    let reset = reset.map(|hook| {
        quote! {
            const REBUILDS: bool = true;

            async fn reset(&self, #context: &mut #context_type) -> ::core::result::Result<(), ::mesh::Failure> {
                #hook(#context).await
            }
        }
    });
    Ok(quote! {
        #function

        #(#documentation)*
        #[derive(Debug)]
        #visibility struct #subscriber;

        impl ::mesh::Subscriber<#context_type> for #subscriber {
            type Event = #event_type;
            const NAME: &'static str = #name;
            #publishes
            #shares_transactions
            #rate_limit
            #fairness
            #reset

            fn handle(
                &self,
                #context: &mut #context_type,
                #received: ::mesh::Received<#event_type>,
            ) -> impl ::core::future::Future<Output = ::core::result::Result<::mesh::Handled, ::mesh::Failure>> + Send {
                #call
            }
        }
    })
}

/// The types of the context, without `&mut`, and of the second parameter.
fn parameters(function: &ItemFn) -> Result<(&Type, &Type)> {
    let signature = &function.sig;
    if signature.asyncness.is_some()
        && signature.generics.params.is_empty()
        && let [FnArg::Typed(context), FnArg::Typed(input)] = Vec::from_iter(&signature.inputs)[..]
        && let Type::Reference(context) = &*context.ty
        && context.mutability.is_some()
        && !matches!(*input.ty, Type::Reference(_))
    {
        return Ok((&context.elem, &input.ty));
    }
    Err(Error::new_spanned(signature, format!("this function cannot be a subscriber: {SIGNATURE}")))
}

/// The `E` of a type that is written `Received<E>`.
pub(crate) fn event_in_received(input: &Type) -> Option<&Type> {
    let Type::Path(path) = input else { return None };
    let last = path.path.segments.last().filter(|last| last.ident == "Received")?;
    let PathArguments::AngleBracketed(generics) = &last.arguments else { return None };
    let GenericArgument::Type(event) = generics.args.first()? else { return None };
    Some(event)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(arguments: &str, function: &str) -> String {
        expand(arguments.parse().unwrap(), function.parse().unwrap()).unwrap_err().to_string()
    }

    #[test]
    fn a_mistake_in_the_arguments_shows_their_form() {
        for arguments in ["", "book_flight", r#""a", retries = 3"#, r#""a", publishes![A], publishes![B]"#] {
            let refusal = refusal(arguments, "async fn f(tx: &mut Tx, event: E) {}");
            assert!(refusal.ends_with(ARGUMENTS), "{arguments}: {refusal}");
        }
    }

    #[test]
    fn a_mistake_in_the_signature_shows_its_form() {
        for signature in [
            "fn f(tx: &mut Tx, event: E)",
            "async fn f(event: E)",
            "async fn f(tx: &Tx, event: E)",
            "async fn f(tx: &mut Tx, event: &E)",
            "async fn f<E>(tx: &mut Tx, event: E)",
        ] {
            let refusal = refusal(r#""a""#, &format!("{signature} {{}}"));
            assert!(refusal.ends_with(SIGNATURE), "{signature}: {refusal}");
        }
    }
}
