//! Replaces personal values for display.

use std::collections::BTreeSet;

use envelope::json::Json;

use super::tokens::{self, TokenKind};
use super::{PersonalValues, Scope};

const MASKED: &str = "[masked]";
/// A shorter value would be found inside unrelated words, so it is replaced only where it is the whole text.
const RECOGNISABLE_BYTES: usize = 4;
/// The shortest name of a person, which a log masks where it is a whole word.
const WORD_BYTES: usize = 2;

impl PersonalValues {
    /// No values yet, and the sensitivity that masking needs.
    pub fn for_masking() -> Self {
        Self::new(RECOGNISABLE_BYTES)
    }

    /// Every value of a body but its `key`, for whoever cannot know which fields are personal. A small number identifies nobody.
    pub fn of_all_fields(body: &[u8], key: &str) -> Self {
        let mut values = Self::new(WORD_BYTES);
        for token in tokens::scan(body, &BTreeSet::new()).into_iter().filter(tokens::Token::is_value) {
            let text = token.text();
            let is_small_number = token.kind == TokenKind::Number && text.len() < RECOGNISABLE_BYTES;
            if text != key && !is_small_number {
                values.insert(&text);
            }
        }
        values
    }

    /// Masks the values in a text.
    pub fn mask(&self, text: &str, scope: Scope) -> String {
        self.replace(text, scope, |_| MASKED.to_owned())
    }

    /// Masks the `personal` fields at any depth, and the values wherever else they appear.
    pub fn mask_json(&self, value: &mut Json, personal: &BTreeSet<String>) {
        match value {
            Json::Object(fields) => {
                for (name, value) in fields {
                    if personal.contains(name) {
                        *value = Json::String(MASKED.to_owned());
                    } else {
                        *name = self.mask(name, Scope::Name);
                        self.mask_json(value, personal);
                    }
                }
            }
            Json::Array(items) => items.iter_mut().for_each(|item| self.mask_json(item, personal)),
            Json::String(text) => *text = self.mask(text, Scope::Key),
            Json::Number(literal) if self.recognises(literal) => *value = Json::String(MASKED.to_owned()),
            _ => {}
        }
    }
}
