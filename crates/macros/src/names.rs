//! Adapts generated code to the names under which a project depends on our crates.

use proc_macro_crate::{FoundCrate, crate_name};
use proc_macro2::{Group, Ident, TokenStream, TokenTree};

const PACKAGES: [&str; 2] = ["sagamesh", "sagamesh-contracts"];

/// The expansion, or its error as a compile error.
pub(crate) fn finish(expansion: syn::Result<TokenStream>) -> proc_macro::TokenStream {
    let mut tokens = expansion.unwrap_or_else(syn::Error::into_compile_error);
    for package in PACKAGES {
        let usual = package.replace('-', "_");
        if let Ok(FoundCrate::Name(chosen)) = crate_name(package)
            && chosen != usual
        {
            tokens = renamed(tokens, &usual, &chosen);
        }
    }
    tokens.into()
}

/// Replaces the crate in each path that begins with `::usual`. A user's own code cannot have one, since that crate has another name.
fn renamed(tokens: TokenStream, usual: &str, chosen: &str) -> TokenStream {
    let mut output = Vec::new();
    for token in tokens {
        let follows_colons = matches!(&output[..], [.., TokenTree::Punct(first), TokenTree::Punct(second)]
            if first.as_char() == ':' && second.as_char() == ':');
        output.push(match token {
            TokenTree::Ident(name) if follows_colons && name == usual => Ident::new(chosen, name.span()).into(),
            TokenTree::Group(group) => {
                let mut replacement = Group::new(group.delimiter(), renamed(group.stream(), usual, chosen));
                replacement.set_span(group.span());
                replacement.into()
            }
            other => other,
        });
    }
    output.into_iter().collect()
}
