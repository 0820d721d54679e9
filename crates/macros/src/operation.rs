//! Expands `#[operation]` into a struct whose implementation of `Operation` calls the function.

use proc_macro2::TokenStream;
use quote::{ToTokens, quote};
use syn::{Result, Type};

use crate::function::{Arguments, Function, Usage, exclusive, future, inside, locals};

pub(crate) const USAGE: Usage = Usage {
    kind: "an operation",
    example: r#"#[operation("move-trip", publishes![TripMoved])]"#,
    options: &[
        "only_publishes",
        "shares_transactions",
        "recorded",
        "personal",
        "secret",
        "context",
        "user",
        "outcome",
        "wait",
        "is_backlogged",
    ],
    signature: "async fn move_trip(tx: &mut Tx, Path(trip_id): Path<Uuid>, body: NewDate) -> Result<Reply, Problem>",
};

pub(crate) fn expand(arguments: TokenStream, function: TokenStream) -> Result<TokenStream> {
    let arguments = Arguments::parse(arguments, &USAGE)?;
    let function = Function::parse(function, &USAGE)?;
    let Some((tx_type, rest)) = function.parameters.split_first() else { return Err(function.unfit) };
    let path_type = rest.first().and_then(|first| inside("Path", first));
    let (tx_type, body_type) = match (exclusive(tx_type), &rest[usize::from(path_type.is_some())..]) {
        (Some(tx_type), []) => (tx_type, None),
        (Some(tx_type), [body]) if !matches!(body, Type::Reference(_)) && inside("Path", body).is_none() => {
            (tx_type, Some(body))
        }
        _ => return Err(function.unfit),
    };
    let [tx, path, body] = locals(["tx", "path", "body"]);
    let inputs = path_type.map(|_| quote!(::sagamesh::http::Path(#path))).into_iter();
    let inputs = inputs.chain(body_type.map(|_| quote!(#body)));
    let call = function.call(&quote!(#tx #(, #inputs)*));
    let path_type = path_type.map_or(quote!(()), ToTokens::to_token_stream);
    let body_type = body_type.map_or(quote!(::sagamesh::http::NoBody), ToTokens::to_token_stream);
    let declaration = arguments.declaration();
    let hooks = hooks(&arguments);
    let flags = ["only_publishes", "shares_transactions", "recorded"].map(|option| arguments.flag(option));
    let personal = arguments.item("personal", |names| quote!(const PERSONAL: &'static [&'static str] = &#names;));
    let secret = arguments.item("secret", |names| quote!(const SECRET: &'static [&'static str] = &#names;));
    let wait = arguments.item("wait", |wait| quote!(const WAIT: ::core::time::Duration = #wait;));
    let reply = future(quote!(::sagamesh::http::Reply), quote!(::sagamesh::http::Problem));
    let items = quote! {
        type Path = #path_type;
        type Body = #body_type;
        #declaration
        #(#flags)*
        #personal
        #secret
        #wait
        #hooks

        fn execute(&self, #tx: &mut #tx_type, #path: Self::Path, #body: Self::Body) -> #reply {
            #call
        }
    };
    Ok(function.implement(&quote!(::sagamesh::http::Operation), &items))
}

/// The optional methods, each of which calls a function with its own parameters.
fn hooks(arguments: &Arguments) -> TokenStream {
    let [request, tx, key, pool] = locals(["request", "tx", "key", "pool"]);
    let problem = quote!(::sagamesh::http::Problem);
    let context = arguments.item("context", |hook| {
        let context = quote!(::core::result::Result<::sagamesh::FlowContext, #problem>);
        quote!(fn context(&self, #request: &::sagamesh::http::RequestHead) -> #context { #hook(#request) })
    });
    let user = arguments.item("user", |hook| {
        let user = quote!(::core::result::Result<::core::option::Option<::std::string::String>, #problem>);
        quote!(fn user(&self, #request: &::sagamesh::http::RequestHead) -> #user { #hook(#request) })
    });
    let outcome = arguments.item("outcome", |hook| {
        let reply = future(quote!(::core::option::Option<::sagamesh::http::Reply>), &problem);
        quote!(fn outcome(&self, #tx: &mut ::sagamesh::Tx, #key: &str) -> #reply { #hook(#tx, #key) })
    });
    let is_backlogged = arguments.item("is_backlogged", |hook| {
        let answer = future(quote!(bool), quote!(::sagamesh::derived::SqlError));
        quote!(fn is_backlogged(&self, #pool: &::sagamesh::derived::PgPool) -> #answer { #hook(#pool) })
    });
    quote!(#context #user #outcome #is_backlogged)
}
