//! Generates the implementations of `Event` and `Contract`.

use proc_macro2::TokenStream;
use quote::{format_ident, quote, quote_spanned};
use syn::spanned::Spanned;
use syn::{DeriveInput, Result};

use crate::attributes::{Attributes, Role};
use crate::fields;

pub(crate) fn event(input: &DeriveInput) -> Result<TokenStream> {
    let fields = fields::parse(input)?;
    let Attributes { domain, name, key, major, revision, roles, marks, upcasts, also_published } =
        Attributes::parse(input)?;
    let key = fields::key(&fields, &key)?;
    let ident = &input.ident;
    let key_ident = key.ident;
    let key_name = &key.json_name;
    // With the span of the type, a key that is not `Display` is reported at its field.
    let key_text = quote_spanned!(key.ty.span()=> ::std::string::ToString::to_string);
    let personal = fields.iter().filter(|field| field.personal).map(|field| &field.json_name);
    let is_entry = roles.iter().any(|role| matches!(role, Role::Plain("Entry")));
    let outcomes = roles.iter().map(outcome);
    let marks = marks.iter().map(|mark| format_ident!("{mark}"));
    let upcasts = upcasts.iter().map(|(from, with)| quote!((#from, #with)));
    Ok(quote! {
        #[automatically_derived]
        impl ::sagamesh_contracts::Event for #ident {
            const DOMAIN: &'static str = #domain;
            const NAME: &'static str = #name;
            const MAJOR: u16 = #major;
            const REVISION: u16 = #revision;
            const LIFTS: &'static [(u16, ::sagamesh_contracts::derived::Lift)] = &[#(#upcasts),*];
            const TWINS: &'static [::sagamesh_contracts::derived::Twin<Self>] =
                &[#(::sagamesh_contracts::derived::Twin::of::<#also_published>()),*];
            const KEY_FIELD: ::std::option::Option<&'static str> = ::std::option::Option::Some(#key_name);
            const IS_ENTRY: bool = #is_entry;
            const PERSONAL_FIELDS: &'static [&'static str] = <Self as ::sagamesh_contracts::Contract>::PERSONAL;

            fn key(&self) -> ::std::string::String {
                #key_text(&self.#key_ident)
            }

            fn body_schema() -> ::std::option::Option<::sagamesh_contracts::derived::Value> {
                ::std::option::Option::Some(::sagamesh_contracts::declare::<Self>().schema)
            }
        }

        #[automatically_derived]
        impl ::sagamesh_contracts::Contract for #ident {
            const KEY: &'static str = #key_name;
            const OUTCOMES: &'static [::sagamesh_contracts::Outcome] = &[#(#outcomes),*];
            const PERSONAL: &'static [&'static str] = &[#(#personal),*];
            #(const #marks: bool = true;)*

            fn twins() -> ::std::vec::Vec<::sagamesh_contracts::TwinDeclaration> {
                ::std::vec![#(::sagamesh_contracts::twin::<#also_published>()),*]
            }
        }
    })
}

fn outcome(role: &Role) -> TokenStream {
    match role {
        Role::Plain(variant) => {
            let variant = format_ident!("{variant}");
            quote!(::sagamesh_contracts::Outcome::#variant)
        }
        Role::Effect(undo) => quote! {
            ::sagamesh_contracts::Outcome::Effect {
                undone_by: {
                    const NAME: [u8; ::sagamesh_contracts::derived::name_len::<#undo>()] = ::sagamesh_contracts::derived::name::<#undo, _>();
                    ::sagamesh_contracts::derived::text(&NAME)
                },
            }
        },
    }
}
