//! Parses the arguments of `#[saga]` and `#[step]`.

use syn::parse::{Parse, ParseStream};
use syn::{Error, Expr, Ident, LitInt, LitStr, Pat, Result, Token, Type, bracketed, parenthesized, parse_quote};

use crate::attributes::unknown_label;

const SAGA: &str = r#"a saga takes `ends_when = CONDITION`, `default = STATE`, `key = FIELD`, `personal = ["FIELD"]`, `version = 2` and `upcast(from = 1, with = FUNCTION)`"#;
const STEP: &str = r#"a step takes `publishes![A, B]`, `on = [A, B]` or `A { field, .. } | B { field, .. } => VALUE`, `key = FIELD` and `name = "NAME"`"#;

syn::custom_keyword!(upcast);
syn::custom_keyword!(from);
syn::custom_keyword!(with);

pub(super) struct SagaArguments {
    pub(super) name: LitStr,
    pub(super) ends_when: Option<Expr>,
    pub(super) default: Option<Expr>,
    pub(super) key: Option<Ident>,
    pub(super) version: u16,
    pub(super) upcasts: Vec<(u16, Expr)>,
    pub(super) personal: Vec<LitStr>,
}

#[derive(Default)]
pub(super) struct StepArguments {
    pub(super) publishes: Option<Expr>,
    pub(super) on: Vec<Type>,
    pub(super) arms: Vec<Arm>,
    pub(super) key: Option<Ident>,
    pub(super) name: Option<LitStr>,
}

/// One event of `A | B => VALUE`.
pub(super) struct Arm {
    pub(super) event: Type,
    /// The pattern that binds the event's fields, if it has one.
    pub(super) fields: Option<Pat>,
    pub(super) value: Expr,
}

impl Parse for SagaArguments {
    fn parse(input: ParseStream<'_>) -> Result<Self> {
        if !input.peek(LitStr) {
            return Err(input.error(r#"a saga needs a name: write `#[saga("trip")]`"#));
        }
        let mut saga = Self {
            name: name(input)?,
            ends_when: None,
            default: None,
            key: None,
            version: 1,
            upcasts: Vec::new(),
            personal: Vec::new(),
        };
        let mut seen = Vec::new();
        while input.parse::<Option<Token![,]>>()?.is_some() && !input.is_empty() {
            let unexpected = input.error(SAGA);
            if input.parse::<Option<upcast>>()?.is_some() {
                saga.upcasts.push(upcast_arguments(input)?);
                continue;
            }
            match label(input, &mut seen)?.as_deref() {
                Some("ends_when") => saga.ends_when = Some(input.parse()?),
                Some("default") => saga.default = Some(input.parse()?),
                Some("key") => saga.key = Some(input.parse()?),
                Some("version") => saga.version = input.parse::<LitInt>()?.base10_parse()?,
                Some("personal") => saga.personal = list(input)?,
                Some(other) => {
                    let known = ["ends_when", "default", "key", "version", "personal"];
                    return Err(unknown_label(unexpected.span(), other, &known, SAGA));
                }
                None => return Err(unexpected),
            }
        }
        if let Some((older, function)) = saga.upcasts.iter().find(|(older, _)| *older >= saga.version) {
            return Err(Error::new_spanned(
                function,
                format!("this upcast would never run: raise `version` above {older}"),
            ));
        }
        Ok(saga)
    }
}

impl Parse for StepArguments {
    fn parse(input: ParseStream<'_>) -> Result<Self> {
        let mut step = Self::default();
        let mut seen = Vec::new();
        while !input.is_empty() {
            let unexpected = input.error(STEP);
            match label(input, &mut seen)?.as_deref() {
                None if is_arm(input) => step.arms.extend(arms(input)?),
                None if step.publishes.is_none() && !input.peek(LitStr) => step.publishes = Some(input.parse()?),
                Some("on") => step.on = list(input)?,
                Some("key") => step.key = Some(input.parse()?),
                Some("name") => step.name = Some(name(input)?),
                Some(other) => return Err(unknown_label(unexpected.span(), other, &["on", "key", "name"], STEP)),
                None => return Err(unexpected),
            }
            if !input.is_empty() {
                input.parse::<Token![,]>()?;
            }
        }
        if let Some(name) = step.name.as_ref().filter(|_| step.on.len() + step.arms.len() > 1) {
            return Err(Error::new(name.span(), "each event needs a name of its own: repeat `#[step]` for each"));
        }
        Ok(step)
    }
}

fn is_arm(input: ParseStream<'_>) -> bool {
    let ahead = input.fork();
    Pat::parse_multi(&ahead).is_ok() && ahead.peek(Token![=>])
}

fn arms(input: ParseStream<'_>) -> Result<Vec<Arm>> {
    let pattern = Pat::parse_multi(input)?;
    let _: Token![=>] = input.parse()?;
    let value: Expr = input.parse()?;
    let patterns = match pattern {
        Pat::Or(alternatives) => alternatives.cases.into_iter().collect(),
        single => vec![single],
    };
    let arm = |pattern: Pat| {
        let (path, fields): (syn::Path, _) = match pattern {
            Pat::Ident(name) if name.subpat.is_none() => (name.ident.into(), None),
            Pat::Path(name) => (name.path, None),
            Pat::Struct(fields) => (fields.path.clone(), Some(Pat::Struct(fields))),
            other => return Err(Error::new_spanned(other, "name an event: write `A`, or `A { field, .. }`")),
        };
        Ok(Arm { event: parse_quote!(#path), fields, value: value.clone() })
    };
    patterns.into_iter().map(arm).collect()
}

/// Parses `label =`, if that comes next.
fn label(input: ParseStream<'_>, seen: &mut Vec<Ident>) -> Result<Option<String>> {
    if !input.peek2(Token![=]) || input.peek2(Token![=>]) {
        return Ok(None);
    }
    let label: Ident = input.parse()?;
    let _: Token![=] = input.parse()?;
    if seen.contains(&label) {
        return Err(Error::new(label.span(), format!("`{label}` is given twice")));
    }
    seen.push(label.clone());
    Ok(Some(label.to_string()))
}

/// Parses a stored name, which ends up in headers and metrics.
fn name(input: ParseStream<'_>) -> Result<LitStr> {
    let name: LitStr = input.parse()?;
    let text = name.value();
    if (1..=64).contains(&text.len())
        && text.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_'))
    {
        return Ok(name);
    }
    Err(Error::new(name.span(), "a name has 1 to 64 lower-case letters, digits, hyphens and underscores"))
}

fn list<T: Parse>(input: ParseStream<'_>) -> Result<Vec<T>> {
    let items;
    bracketed!(items in input);
    Ok(items.parse_terminated(T::parse, Token![,])?.into_iter().collect())
}

fn upcast_arguments(input: ParseStream<'_>) -> Result<(u16, Expr)> {
    let inner;
    parenthesized!(inner in input);
    let _: from = inner.parse()?;
    let _: Token![=] = inner.parse()?;
    let version: LitInt = inner.parse()?;
    let _: Token![,] = inner.parse()?;
    let _: with = inner.parse()?;
    let _: Token![=] = inner.parse()?;
    let function: Expr = inner.parse()?;
    Ok((version.base10_parse()?, function))
}
