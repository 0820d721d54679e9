//! Expands `#[saga]` into an implementation of `Saga`, with one hidden type for each step and event.

mod arguments;

use proc_macro2::TokenStream;
use quote::{format_ident, quote, quote_spanned};
use syn::ext::IdentExt;
use syn::spanned::Spanned;
use syn::{Error, FnArg, ImplItem, ItemImpl, Meta, Result, ReturnType, Signature, Type};

use crate::function::inside;
use arguments::{Arm, SagaArguments, StepArguments};

const SIGNATURE: &str = "write `fn booked(&mut self, effects: &mut Effects, event: &FlightBooked)`, or an `async fn` that \
                         takes `tx: &mut Tx`; with `on = [A, B]`, take the key by value in place of the event; \
                         with `A => VALUE`, take the key and then the value";

pub(crate) fn expand(arguments: TokenStream, block: TokenStream) -> Result<TokenStream> {
    let SagaArguments { name, ends_when, default, key, version, upcasts, personal } = syn::parse2(arguments)?;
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
            let mut arguments = if is_bare { StepArguments::default() } else { attribute.parse_args()? };
            arguments.key = arguments.key.or_else(|| key.clone());
            for (event, input) in inputs(&block.self_ty, &method.sig, &arguments)? {
                steps.push(step(&block.self_ty, &method.sig, &arguments, event, &input));
            }
        }
    }
    if steps.is_empty() {
        return Err(Error::new(name.span(), "a saga needs a method that is marked `#[step]`"));
    }
    let state = &block.self_ty;
    let has_ended = ends_when.map(|condition| quote!(fn has_ended(&self) -> bool { #condition }));
    let default =
        default.map(|value| quote!(impl ::core::default::Default for #state { fn default() -> Self { #value } }));
    let upcasts = upcasts.iter().map(|(from, with)| quote!((#from, #with)));
    Ok(quote! {
        #block
        #default

        impl ::sagamesh::Saga for #state {
            const NAME: &'static str = #name;
            const VERSION: u16 = #version;
            const UPCASTS: &'static [(u16, ::sagamesh::derived::Lift)] = &[#(#upcasts),*];
            const PERSONAL: &'static [&'static str] = &[#(#personal),*];
            #has_ended

            fn visit_steps(visitor: &mut impl ::sagamesh::derived::StepVisitor<Self>) {
                #({ #steps })*
            }
        }
    })
}

/// The arguments of a step's method, after its context.
struct Input {
    /// The statements that compute them.
    prepared: TokenStream,
    passed: TokenStream,
}

/// The events that a method consumes, each with its arguments.
fn inputs<'a>(state: &Type, method: &'a Signature, arguments: &'a StepArguments) -> Result<Vec<(&'a Type, Input)>> {
    let refused = || Error::new_spanned(method, format!("this method cannot be a step: {SIGNATURE}"));
    let inputs = Vec::from_iter(&method.inputs);
    let [FnArg::Receiver(_), FnArg::Typed(_), FnArg::Typed(input), ref rest @ ..] = inputs[..] else {
        return Err(refused());
    };
    let plain = |passed| Input { prepared: TokenStream::new(), passed };
    let key = |key: &Type| quote!(::sagamesh::derived::parse_key::<Self, #key>(&received.event)?);
    match (&*input.ty, &arguments.on[..], &arguments.arms[..], rest) {
        (Type::Reference(input), [], [], []) => Ok(vec![match inside("Received", &input.elem) {
            Some(event) => (event, plain(quote!(received))),
            None => (&*input.elem, plain(quote!(&received.event))),
        }]),
        (Type::Reference(_), ..) => Err(refused()),
        (key_type, events @ [_, ..], [], []) => Ok(events.iter().map(|event| (event, plain(key(key_type)))).collect()),
        (key_type, [], arms @ [_, ..], [FnArg::Typed(value)]) => {
            let key = key(key_type);
            let input = |arm| Input { prepared: evaluate(state, arm, &value.ty), passed: quote!(#key, value) };
            Ok(arms.iter().map(|arm| (&arm.event, input(arm))).collect())
        }
        _ => Err(refused()),
    }
}

/// Evaluates an arm into `value`. It runs in a method of the state, so that it can use `self`.
fn evaluate(state: &Type, Arm { event, fields, value }: &Arm, value_type: &Type) -> TokenStream {
    let fields = fields.as_ref().map_or(quote!(_), |fields| quote!(#fields));
    let result = quote!(::core::result::Result<#value_type, ::sagamesh::Failure>);
    quote! {
        trait __Arm {
            fn evaluate(&mut self, event: &#event) -> #result;
        }

        impl __Arm for #state {
            fn evaluate(&mut self, #fields: &#event) -> #result {
                let value = #value;
                ::core::result::Result::Ok(value)
            }
        }

        let value = __Arm::evaluate(state, &received.event)?;
    }
}

/// Defines the type of one step, and passes it to the visitor.
fn step(state: &Type, method: &Signature, arguments: &StepArguments, event: &Type, input: &Input) -> TokenStream {
    let step = format_ident!("__Step");
    let derived_name = quote!({
        const NAME: [u8; ::sagamesh::derived::step_name_len::<#step>()] = ::sagamesh::derived::step_name::<#step, _>();
        ::sagamesh::derived::text(&NAME)
    });
    let name = arguments.name.as_ref().map_or(derived_name, |name| quote!(#name));
    let publishes = arguments.publishes.as_ref().map_or(quote!(::sagamesh::publishes![]), |events| quote!(#events));
    let key = arguments.key.iter().map(|field| {
        let field_name = field.unraw().to_string();
        quote! {
            const KEY_FIELD: ::std::option::Option<&'static str> = ::std::option::Option::Some(#field_name);
            fn key(event: &#event) -> ::std::string::String {
                ::std::string::ToString::to_string(&event.#field)
            }
        }
    });
    let ident = &method.ident;
    let Input { prepared, passed } = input;
    let passed = quote!(state, context, #passed);
    let call = quote_spanned!(method.span()=> <#state>::#ident(#passed));
    let (kind, visit, context, output, body) = match (&method.asyncness, &method.output) {
        (Some(_), _) => (quote!(TxStep), quote!(with_tx), quote!(Tx), quote!(::sagamesh::Handled), quote!(#call.await)),
        (None, returns) => {
            let ok = matches!(returns, ReturnType::Default).then(|| quote!(; ::core::result::Result::Ok(())));
            (quote!(PureStep), quote!(pure), quote!(Effects), quote!(()), quote!(#call #ok))
        }
    };
    let asyncness = &method.asyncness;
    quote! {
        struct #step;

        impl ::sagamesh::derived::Step for #step {
            type Saga = #state;
            type Event = #event;
            const NAME: &'static str = #name;
            const PUBLISHES: ::sagamesh::Publishes = #publishes;
            #(#key)*
        }

        impl ::sagamesh::derived::#kind for #step {
            #asyncness fn run(
                state: &mut #state,
                context: &mut ::sagamesh::#context,
                received: &::sagamesh::Received<#event>,
            ) -> ::core::result::Result<#output, ::sagamesh::Failure> {
                #prepared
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
            (r#""a""#, &with("#[step(A => 1)]", "key: Uuid"), SIGNATURE),
            (r#""a""#, &with("#[step(on = [A])]", "key: Uuid, value: u8"), SIGNATURE),
            (r#""a""#, &with("#[step(_ => 1)]", "key: Uuid, value: u8"), "name an event"),
            (r#""a""#, &with("#[step(retries = 3)]", "event: &E"), "`key = FIELD`"),
            (r#""a""#, &with(r#"#[step(name = "b", on = [A, B])]"#, "key: Uuid"), "repeat `#[step]`"),
        ] {
            let refusal = expand(arguments.parse().unwrap(), block.parse().unwrap()).unwrap_err().to_string();
            assert!(refusal.contains(remedy), "{arguments} {block}: {refusal}");
        }
    }
}
