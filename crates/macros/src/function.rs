//! The common parts of `#[subscriber]`, `#[call]` and `#[operation]`, which turn an `async fn` into a struct with a trait.

use std::collections::HashMap;

use heck::ToUpperCamelCase;
use proc_macro2::{Span, TokenStream};
use quote::{ToTokens, quote, quote_spanned};
use syn::ext::IdentExt;
use syn::parse::{ParseStream, Parser};
use syn::spanned::Spanned;
use syn::{
    Attribute, Error, Expr, FnArg, GenericArgument, Ident, ItemFn, LitStr, PathArguments, Result, Token, Type,
    Visibility,
};

use crate::attributes::unknown_label;

/// The correct use of one attribute, for its errors.
pub(crate) struct Usage {
    /// The kind of handler, with its article.
    pub(crate) kind: &'static str,
    pub(crate) example: &'static str,
    pub(crate) options: &'static [&'static str],
    pub(crate) signature: &'static str,
}

impl Usage {
    pub(crate) fn arguments(&self) -> String {
        format!("write `{}`, and optionally `OPTION = VALUE` for {}", self.example, self.options.join(", "))
    }
}

/// The arguments of an attribute.
pub(crate) struct Arguments {
    name: LitStr,
    publishes: Option<Expr>,
    options: HashMap<String, Expr>,
}

impl Arguments {
    pub(crate) fn parse(tokens: TokenStream, usage: &Usage) -> Result<Self> {
        let form = usage.arguments();
        let parser = |input: ParseStream<'_>| {
            let name = input.parse().map_err(|_| input.error(format!("{} needs a name: {form}", usage.kind)))?;
            let mut arguments = Self { name, publishes: None, options: HashMap::new() };
            while input.parse::<Option<Token![,]>>()?.is_some() && !input.is_empty() {
                let unexpected = input.error(format!("unexpected argument: {form}"));
                let replaced = if input.peek2(Token![=]) {
                    let option = input.parse::<Ident>()?.to_string();
                    if !usage.options.contains(&option.as_str()) {
                        return Err(unknown_label(unexpected.span(), &option, usage.options, &form));
                    }
                    input.parse::<Token![=]>()?;
                    arguments.options.insert(option, input.parse()?)
                } else {
                    arguments.publishes.replace(input.parse()?)
                };
                if replaced.is_some() {
                    return Err(unexpected);
                }
            }
            Ok(arguments)
        };
        parser.parse2(tokens)
    }

    /// The trait item for an option, if that is given.
    pub(crate) fn item(&self, option: &str, item: impl FnOnce(&Expr) -> TokenStream) -> Option<TokenStream> {
        self.options.get(option).map(item)
    }

    /// The constant for an option that is `true` or `false`, which has the option's name.
    pub(crate) fn flag(&self, option: &str) -> Option<TokenStream> {
        let constant = Ident::new(&option.to_uppercase(), Span::call_site());
        self.item(option, |value| quote!(const #constant: bool = #value;))
    }

    /// The items that every handler has.
    pub(crate) fn declaration(&self) -> TokenStream {
        let name = &self.name;
        let publishes = self.publishes.iter();
        quote! {
            const NAME: &'static str = #name;
            #(const PUBLISHES: ::sagamesh::Publishes = #publishes;)*
        }
    }

    /// The items that say when a subscriber of any kind runs.
    pub(crate) fn pacing(&self) -> TokenStream {
        let option = quote!(::core::option::Option);
        let items = [
            self.item("policy", |policy| quote!(fn policy(&self) -> ::sagamesh::Policy { #policy })),
            self.item("rate_limit", |it| quote!(fn rate_limit(&self) -> #option<::sagamesh::Rate> { (#it).into() })),
            self.item("fairness", |it| quote!(fn fairness(&self) -> #option<::sagamesh::Fairness> { (#it).into() })),
        ];
        quote!(#(#items)*)
    }
}

/// The function below an attribute.
pub(crate) struct Function {
    item: ItemFn,
    visibility: Visibility,
    documentation: Vec<Attribute>,
    /// The `T` of a first parameter `&T`, which becomes the struct's field.
    field: Option<Type>,
    /// The types of the other parameters.
    pub(crate) parameters: Vec<Type>,
    /// The error for a signature that does not fit.
    pub(crate) unfit: Error,
}

impl Function {
    pub(crate) fn parse(tokens: TokenStream, usage: &Usage) -> Result<Self> {
        let mut item: ItemFn = syn::parse2(tokens)?;
        let Usage { kind, signature, .. } = usage;
        let unfit = Error::new_spanned(&item.sig, format!("this function cannot be {kind}: write `{signature}`"));
        let typed = item.sig.inputs.iter().map(|input| match input {
            FnArg::Typed(input) => Ok((*input.ty).clone()),
            FnArg::Receiver(_) => Err(unfit.clone()),
        });
        let mut parameters = typed.collect::<Result<Vec<Type>>>()?;
        if item.sig.asyncness.is_none() || !item.sig.generics.params.is_empty() {
            return Err(unfit);
        }
        let field = parameters.first().and_then(shared).cloned();
        parameters.drain(..usize::from(field.is_some()));
        // The struct is what other modules register, so it takes over the function's visibility and documentation.
        let visibility = std::mem::replace(&mut item.vis, Visibility::Inherited);
        let documentation = item.attrs.extract_if(.., |attribute| attribute.path().is_ident("doc")).collect();
        Ok(Self { item, visibility, documentation, field, parameters, unfit })
    }

    /// The `T` of a return type that is written `Result<T, ...>`.
    pub(crate) fn output(&self) -> Option<&Type> {
        let syn::ReturnType::Type(_, output) = &self.item.sig.output else { return None };
        inside("Result", output)
    }

    /// Calls the function from a method of the struct.
    pub(crate) fn call(&self, arguments: &TokenStream) -> TokenStream {
        let name = &self.item.sig.ident;
        let field = self.field.as_ref().map(|_| quote!(&self.0,));
        quote_spanned!(self.item.sig.output.span()=> #name(#field #arguments))
    }

    /// The function, its struct, and the struct's implementation of a trait.
    pub(crate) fn implement(&self, implemented: &TokenStream, items: &TokenStream) -> TokenStream {
        let Self { item, visibility, documentation, field, .. } = self;
        let name = Ident::new(&item.sig.ident.unraw().to_string().to_upper_camel_case(), item.sig.ident.span());
        let definition = match field {
            Some(field) => quote!(#visibility struct #name(#visibility #field);),
            None => quote!(#[derive(Debug)] #visibility struct #name;),
        };
        quote! {
            #item

            #(#documentation)*
            #definition

            impl #implemented for #name { #items }
        }
    }
}

/// Names for generated parameters. With this span they cannot hide a function of the same name.
pub(crate) fn locals<const N: usize>(names: [&str; N]) -> [Ident; N] {
    names.map(|name| Ident::new(name, Span::mixed_site()))
}

/// The return type of a trait's asynchronous method.
pub(crate) fn future(ok: impl ToTokens, error: impl ToTokens) -> TokenStream {
    quote!(impl ::core::future::Future<Output = ::core::result::Result<#ok, #error>> + Send)
}

/// The `T` of a type that is written `&T`.
pub(crate) fn shared(input: &Type) -> Option<&Type> {
    let Type::Reference(reference) = input else { return None };
    reference.mutability.is_none().then_some(&reference.elem)
}

/// The `T` of a type that is written `&mut T`.
pub(crate) fn exclusive(input: &Type) -> Option<&Type> {
    let Type::Reference(reference) = input else { return None };
    reference.mutability.is_some().then_some(&reference.elem)
}

/// The `T` of a type that is written `Wrapper<T, ...>`.
pub(crate) fn inside<'a>(wrapper: &str, input: &'a Type) -> Option<&'a Type> {
    let Type::Path(path) = input else { return None };
    let last = path.path.segments.last().filter(|last| last.ident == wrapper)?;
    let PathArguments::AngleBracketed(generics) = &last.arguments else { return None };
    let GenericArgument::Type(inner) = generics.args.first()? else { return None };
    Some(inner)
}

#[cfg(test)]
mod tests;
