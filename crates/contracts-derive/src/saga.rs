//! Expands `#[saga]` into an implementation of `Saga`, with one hidden type for each step and event.

mod arguments;

use proc_macro2::TokenStream;
use quote::{format_ident, quote, quote_spanned};
use syn::spanned::Spanned;
use syn::{Error, FnArg, ImplItem, ItemImpl, Meta, Result, ReturnType, Signature, Type};

use crate::subscriber::event_in_received;
use arguments::{SagaArguments, StepArguments};

const SIGNATURE: &str = "write `fn booked(&mut self, effects: &mut Effects, event: &FlightBooked)`, or an `async fn` that \
                         takes `tx: &mut Tx`; with `on = [A, B]`, take the key by value in place of the event";

pub(crate) fn expand(arguments: TokenStream, block: TokenStream) -> Result<TokenStream> {
    let SagaArguments { name, ends_when, version, upcasts, personal } = syn::parse2(arguments)?;
    let misplaced =
        |span| Error::new(span, "put `#[saga]` on a plain `impl` block of the state's type, with the steps");
    let mut block: ItemImpl = syn::parse2(block).map_err(|error| misplaced(error.span()))?;
    if block.trait_.is_some() || !block.generics.params.is_empty() {
        return Err(misplaced(block.self_ty.span()));
    }
    let mut steps = Vec::new();
    for item in &mut block.items {
        let ImplItem::Fn(method) = item else { continue };
        for attribute in method.attrs.extract_if(.., |attribute| attribute.path().is_ident("step")) {
            let is_bare = matches!(attribute.meta, Meta::Path(_));
            let arguments = if is_bare { StepArguments::default() } else { attribute.parse_args()? };
            for (event, input) in inputs(&method.sig, &arguments)? {
                steps.push(step(&block.self_ty, &method.sig, &arguments, event, &input));
            }
        }
    }
    if steps.is_empty() {
        return Err(Error::new(name.span(), "a saga needs a method that is marked `#[step]`"));
    }
    let state = &block.self_ty;
    let has_ended = ends_when.map(|condition| quote!(fn has_ended(&self) -> bool { #condition }));
    let upcasts = upcasts.iter().map(|(from, with)| quote!((#from, #with)));
    Ok(quote! {
        #block

        impl ::mesh::Saga for #state {
            const NAME: &'static str = #name;
            const VERSION: u16 = #version;
            const UPCASTS: &'static [(u16, ::mesh::derived::Lift)] = &[#(#upcasts),*];
            const PERSONAL: &'static [&'static str] = &[#(#personal),*];
            #has_ended

            fn visit_steps(visitor: &mut impl ::mesh::derived::StepVisitor<Self>) {
                #({ #steps })*
            }
        }
    })
}

/// The events that a method consumes, each with the expression for its last argument.
fn inputs<'a>(method: &'a Signature, arguments: &'a StepArguments) -> Result<Vec<(&'a Type, TokenStream)>> {
    let refused = || Error::new_spanned(method, format!("this method cannot be a step: {SIGNATURE}"));
    let [FnArg::Receiver(_), FnArg::Typed(_), FnArg::Typed(input)] = Vec::from_iter(&method.inputs)[..] else {
        return Err(refused());
    };
    match (&*input.ty, &arguments.on[..]) {
        (Type::Reference(input), []) => Ok(vec![match event_in_received(&input.elem) {
            Some(event) => (event, quote!(received)),
            None => (&*input.elem, quote!(&received.event)),
        }]),
        (Type::Reference(_), _) | (_, []) => Err(refused()),
        (key, events) => {
            let parsed = quote!(::mesh::derived::parse_key::<Self, #key>(&received.event)?);
            Ok(events.iter().map(|event| (event, parsed.clone())).collect())
        }
    }
}

/// Defines the type of one step, and passes it to the visitor.
fn step(state: &Type, method: &Signature, arguments: &StepArguments, event: &Type, input: &TokenStream) -> TokenStream {
    let step = format_ident!("__Step");
    let derived_name = quote!({
        const NAME: [u8; ::mesh::derived::step_name_len::<#step>()] = ::mesh::derived::step_name::<#step, _>();
        ::mesh::derived::text(&NAME)
    });
    let name = arguments.name.as_ref().map_or(derived_name, |name| quote!(#name));
    let publishes = arguments.publishes.as_ref().map_or(quote!(::mesh::publishes![]), |events| quote!(#events));
    let key = arguments.key.iter().map(|field| {
        quote! {
            const IS_KEYED_BY_FIELD: bool = true;
            fn key(event: &#event) -> ::std::string::String {
                ::std::string::ToString::to_string(&event.#field)
            }
        }
    });
    let (ident, passed) = (&method.ident, quote!(state, context, #input));
    let call = quote_spanned!(method.span()=> <#state>::#ident(#passed));
    let (kind, visit, context, output, body) = match (&method.asyncness, &method.output) {
        (Some(_), _) => (quote!(TxStep), quote!(with_tx), quote!(Tx), quote!(::mesh::Handled), quote!(#call.await)),
        (None, returns) => {
            let ok = matches!(returns, ReturnType::Default).then(|| quote!(; ::core::result::Result::Ok(())));
            (quote!(PureStep), quote!(pure), quote!(Effects), quote!(()), quote!(#call #ok))
        }
    };
    let asyncness = &method.asyncness;
    quote! {
        struct #step;

        impl ::mesh::derived::Step for #step {
            type Saga = #state;
            type Event = #event;
            const NAME: &'static str = #name;
            const PUBLISHES: ::mesh::Publishes = #publishes;
            #(#key)*
        }

        impl ::mesh::derived::#kind for #step {
            #asyncness fn run(
                state: &mut #state,
                context: &mut ::mesh::#context,
                received: &::mesh::Received<#event>,
            ) -> ::core::result::Result<#output, ::mesh::Failure> {
                #body
            }
        }

        visitor.#visit::<#step>();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistake_is_refused_with_its_remedy() {
        let with =
            |step: &str, input: &str| format!("impl T {{ {step} fn f(&mut self, e: &mut Effects, {input}) {{}} }}");
        let plain = with("#[step]", "event: &E");
        for (arguments, block, remedy) in [
            ("", &*plain, "a saga needs a name"),
            (r#""My Trip""#, &plain, "lower-case letters"),
            (r#""a", ends = true"#, &plain, "`ends_when = CONDITION`"),
            (r#""a", personnal = ["b"]"#, &plain, "did you mean `personal`?"),
            (r#""a", version = 2, version = 3"#, &plain, "is given twice"),
            (r#""a", upcast(from = 1, with = f)"#, &plain, "raise `version`"),
            (r#""a""#, "struct T;", "`impl` block"),
            (r#""a""#, &with("", "event: &E"), "marked `#[step]`"),
            (r#""a""#, &with("#[step]", "event: E"), SIGNATURE),
            (r#""a""#, &with("#[step(on = [A, B])]", "event: &A"), SIGNATURE),
            (r#""a""#, &with("#[step(retries = 3)]", "event: &E"), "`key = FIELD`"),
            (r#""a""#, &with(r#"#[step(name = "b", on = [A, B])]"#, "key: Uuid"), "repeat `#[step]`"),
        ] {
            let refusal = expand(arguments.parse().unwrap(), block.parse().unwrap()).unwrap_err().to_string();
            assert!(refusal.contains(remedy), "{arguments} {block}: {refusal}");
        }
    }
}
