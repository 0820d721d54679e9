//! The words of JSON Schema, by which a misspelt one is told from one that is only not allowed.

use cli_base::names::nearest;

/// The keywords of draft 2020-12, and those of earlier drafts that generators still write.
const KEYWORDS: &str = "$anchor $comment $defs $dynamicAnchor $dynamicRef $id $ref $schema $vocabulary additionalItems \
    additionalProperties allOf anyOf const contains contentEncoding contentMediaType contentSchema default definitions dependencies \
    dependentRequired dependentSchemas deprecated description else enum examples exclusiveMaximum exclusiveMinimum format if items \
    maxContains maxItems maxLength maxProperties maximum minContains minItems minLength minProperties minimum multipleOf not oneOf \
    pattern patternProperties prefixItems properties propertyNames readOnly required then title type unevaluatedItems \
    unevaluatedProperties uniqueItems writeOnly x-event x-headers";

pub(super) const TYPES: [&str; 7] = ["array", "boolean", "integer", "null", "number", "object", "string"];

const FORMATS: &str = "date date-time duration email hostname idn-email idn-hostname ipv4 ipv6 iri iri-reference json-pointer \
    regex relative-json-pointer time uri uri-reference uri-template uuid";

pub(super) fn is_keyword(word: &str) -> bool {
    KEYWORDS.split(' ').any(|keyword| keyword == word)
}

/// Whether JSON Schema defines this format.
pub(crate) fn is_format(word: &str) -> bool {
    FORMATS.split(' ').any(|format| format == word)
}

/// The keyword that `word` misspells.
pub(super) fn meant(word: &str) -> Option<&'static str> {
    nearest(word, KEYWORDS.split(' ')).filter(|_| !is_keyword(word))
}

/// The format that `word` misspells. Validators ignore a format that they do not know.
pub(super) fn meant_format(word: &str) -> Option<&'static str> {
    nearest(word, FORMATS.split(' ')).filter(|_| !is_format(word))
}
