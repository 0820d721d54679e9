//! The `#[event(...)]` attributes of the struct.

use heck::ToSnakeCase;
use proc_macro2::Span;
use quote::ToTokens;
use syn::ext::IdentExt;
use syn::meta::ParseNestedMeta;
use syn::parse::Parse;
use syn::{DeriveInput, Error, Ident, LitInt, LitStr, Path, Result, Token, token};

/// Every attribute, with an example of its form.
const FORMS: [(&str, &str); 16] = [
    ("domain", r#"domain = "flights""#),
    ("key", "key = trip_id"),
    ("name", r#"name = "flight_booked""#),
    ("major", "major = 2"),
    ("revision", "revision = 2"),
    ("upcast", "upcast(from = 1, with = v1::upcast)"),
    ("also_publish", "also_publish = v1::FlightBooked"),
    ("entry", "entry"),
    ("note", "note"),
    ("effect", "effect(undone_by = FlightCancelled)"),
    ("failure", "failure"),
    ("undo", "undo"),
    ("end", "end"),
    ("rests", "rests"),
    ("after_end", "after_end"),
    ("offered", "offered"),
];

/// The attributes that may be given more than once.
const REPEATABLE: [&str; 2] = ["upcast", "also_publish"];

const MAJOR_MAX: u16 = 999;
const TOKEN_RULE: &str = "at most 32 lower-case letters, digits and `_`, beginning with a letter";

/// The part that an event plays in its flow.
pub(crate) enum Role {
    /// A variant of `Outcome` without fields.
    Plain(&'static str),
    /// An effect, with the type of the event that undoes it.
    Effect(Path),
}

/// The parsed attributes, with the defaults filled in.
pub(crate) struct Attributes {
    pub(crate) domain: String,
    pub(crate) name: String,
    pub(crate) key: Ident,
    pub(crate) major: u16,
    pub(crate) revision: u16,
    pub(crate) roles: Vec<Role>,
    /// The constants of `Contract` that are true, such as `RESTS`.
    pub(crate) marks: Vec<&'static str>,
    /// Each older major version with its upcast function, the oldest first.
    pub(crate) upcasts: Vec<(u16, Path)>,
    pub(crate) also_published: Vec<Path>,
}

#[derive(Default)]
struct Given {
    seen: Vec<String>,
    domain: Option<String>,
    name: Option<String>,
    key: Option<Ident>,
    major: Option<u16>,
    revision: Option<u16>,
    roles: Vec<Role>,
    marks: Vec<&'static str>,
    upcasts: Vec<(u16, Path, Span)>,
    also_published: Vec<Path>,
}

impl Attributes {
    pub(crate) fn parse(input: &DeriveInput) -> Result<Self> {
        let mut given = Given::default();
        for attribute in input.attrs.iter().filter(|attribute| attribute.path().is_ident("event")) {
            attribute.parse_nested_meta(|meta| given.take(&meta))?;
        }
        let missing = |name: &str, meaning: &str| {
            let message = format!("an event needs a {name}, {meaning}: add `#[event({})]`", form(name));
            Error::new(input.ident.span(), message)
        };
        let domain = given.domain.ok_or_else(|| missing("domain", "the service that publishes it"))?;
        let key = given.key.ok_or_else(|| missing("key", "the field by which events are ordered"))?;
        let name = given.name.map_or_else(|| default_name(&input.ident), Ok)?;
        let major = given.major.unwrap_or(1);
        if ["rests", "end"].iter().all(|role| given.seen.iter().any(|seen| seen == role)) {
            let message = "a flow that has ended waits for nobody: remove `rests`, and mark the events that may follow \
                           with `after_end`";
            return Err(Error::new(input.ident.span(), message));
        }
        if given.roles.is_empty() {
            given.roles.push(Role::Plain("Note"));
        }
        Ok(Self {
            domain,
            name,
            key,
            major,
            revision: given.revision.unwrap_or(1),
            roles: given.roles,
            marks: given.marks,
            upcasts: chain(given.upcasts, major)?,
            also_published: given.also_published,
        })
    }
}

impl Given {
    fn take(&mut self, meta: &ParseNestedMeta<'_>) -> Result<()> {
        let name = meta.path.to_token_stream().to_string();
        if self.seen.contains(&name) && !REPEATABLE.contains(&name.as_str()) {
            return Err(meta.error(format!("`{name}` is given twice: remove one")));
        }
        let form = form(&name);
        match name.as_str() {
            "domain" => self.domain = Some(token(&value(meta, form)?)?),
            "name" => self.name = Some(token(&value(meta, form)?)?),
            "key" => self.key = Some(value(meta, form)?),
            "major" => self.major = Some(number(&value(meta, form)?, MAJOR_MAX)?),
            "revision" => self.revision = Some(number(&value(meta, form)?, u16::MAX)?),
            "upcast" => self.upcasts.push(upcast(meta)?),
            "also_publish" => self.also_published.push(value(meta, form)?),
            "effect" => self.roles.push(effect(meta)?),
            "entry" => self.roles.push(Role::Plain("Entry")),
            "note" => self.roles.push(Role::Plain("Note")),
            "failure" => self.roles.push(Role::Plain("Failure")),
            "undo" => self.roles.push(Role::Plain("Undo")),
            "end" => self.roles.push(Role::Plain("End")),
            "rests" => self.marks.push("RESTS"),
            "after_end" => self.marks.push("AFTER_END"),
            "offered" => self.marks.push("OFFERED"),
            _ => return Err(meta.error(unknown(&name))),
        }
        if !meta.input.is_empty() && !meta.input.peek(Token![,]) {
            return Err(meta.input.error(format!("write `{form}`, and a comma before the next attribute")));
        }
        self.seen.push(name);
        Ok(())
    }
}

fn form(name: &str) -> &'static str {
    FORMS.iter().find(|(known, _)| *known == name).map_or("", |(_, form)| form)
}

fn unknown(name: &str) -> String {
    match name {
        "personal" => return "`personal` marks a field: put `#[event(personal)]` above the field".to_owned(),
        "undone_by" => return format!("`undone_by` belongs to an effect: write `{}`", form("effect")),
        _ => {}
    }
    let known = FORMS.map(|(known, _)| known);
    match nearest(name, known) {
        Some(near) => format!("unknown attribute `{name}`: did you mean `{}`?", form(near)),
        None => format!("unknown attribute `{name}`: use one of {}", known.join(", ")),
    }
}

/// The candidate that `written` is most likely a typo of.
pub(crate) fn nearest<'a>(written: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let distances = candidates.into_iter().map(|name| (strsim::damerau_levenshtein(written, name), name));
    distances.min().filter(|(distance, _)| *distance <= 2).map(|(_, name)| name)
}

/// The error for an unknown `label = ...`. `usage` shows the known ones.
pub(crate) fn unknown_label(span: Span, label: &str, known: &[&str], usage: &str) -> Error {
    let meant = nearest(label, known.iter().copied()).map(|meant| format!("did you mean `{meant}`? Otherwise "));
    Error::new(span, format!("unknown argument `{label}`: {}{usage}", meant.unwrap_or_default()))
}

/// Parses the value after `=`. On failure it shows the correct form, which `syn`'s own error does not.
fn value<T: Parse>(meta: &ParseNestedMeta<'_>, form: &str) -> Result<T> {
    let message = format!("write it as `{form}`");
    let input = meta.value().map_err(|_| meta.error(&message))?;
    input.parse().map_err(|error| Error::new(error.span(), message))
}

/// Duplicates `envelope::is_token`, which would refuse the name much later and without a span.
fn is_token(text: &str) -> bool {
    let allowed = |letter: char| letter.is_ascii_lowercase() || letter.is_ascii_digit() || letter == '_';
    text.len() <= 32 && text.starts_with(|first: char| first.is_ascii_lowercase()) && text.chars().all(allowed)
}

fn token(literal: &LitStr) -> Result<String> {
    let text = literal.value();
    if is_token(&text) {
        return Ok(text);
    }
    let snake = text.to_snake_case();
    let example = if is_token(&snake) { format!(", such as {snake:?}") } else { String::new() };
    Err(Error::new(literal.span(), format!("{text:?} cannot be part of a subject: use {TOKEN_RULE}{example}")))
}

fn default_name(ident: &Ident) -> Result<String> {
    let name = ident.unraw().to_string().to_snake_case();
    if is_token(&name) {
        return Ok(name);
    }
    let message = format!("{name:?} cannot be part of a subject: add `#[event(name = \"...\")]` with {TOKEN_RULE}");
    Err(Error::new(ident.span(), message))
}

fn number(literal: &LitInt, most: u16) -> Result<u16> {
    let number = literal.base10_parse().ok().filter(|number| (1..=most).contains(number));
    number.ok_or_else(|| Error::new(literal.span(), format!("use a number from 1 to {most}")))
}

fn effect(meta: &ParseNestedMeta<'_>) -> Result<Role> {
    let message = format!("an effect names the event that undoes it: write `{}`", form("effect"));
    let mut undone_by = None;
    if meta.input.peek(token::Paren) {
        meta.parse_nested_meta(|inner| {
            if !inner.path.is_ident("undone_by") {
                return Err(inner.error(&message));
            }
            undone_by = Some(value(&inner, form("effect"))?);
            Ok(())
        })?;
    }
    undone_by.map(Role::Effect).ok_or_else(|| meta.error(message))
}

fn upcast(meta: &ParseNestedMeta<'_>) -> Result<(u16, Path, Span)> {
    let form = form("upcast");
    let message = format!("an upcast names the older major version and a function: write `{form}`");
    let mut from = None::<LitInt>;
    let mut with = None;
    if meta.input.peek(token::Paren) {
        meta.parse_nested_meta(|inner| {
            if inner.path.is_ident("from") {
                from = Some(value(&inner, form)?);
            } else if inner.path.is_ident("with") {
                with = Some(value(&inner, form)?);
            } else {
                return Err(inner.error(&message));
            }
            Ok(())
        })?;
    }
    let (from, with) = from.zip(with).ok_or_else(|| meta.error(message))?;
    Ok((number(&from, MAJOR_MAX)?, with, from.span()))
}

/// Checks that the upcasts reach the current major version without a gap, since each advances by one version.
fn chain(mut upcasts: Vec<(u16, Path, Span)>, major: u16) -> Result<Vec<(u16, Path)>> {
    upcasts.sort_by_key(|(from, ..)| *from);
    let mut reached = major;
    for (from, _, span) in upcasts.iter().rev() {
        let message = if *from >= major {
            format!("major version {from} is not older than this event's: add `major = {}`", from + 1)
        } else if *from == reached {
            format!("there are two upcasts from major version {from}: remove one")
        } else if from + 1 < reached {
            format!("an upcast leads to the next major version only: add `upcast(from = {}, with = ...)`", reached - 1)
        } else {
            reached = *from;
            continue;
        };
        return Err(Error::new(*span, message));
    }
    Ok(upcasts.into_iter().map(|(from, with, _)| (from, with)).collect())
}
