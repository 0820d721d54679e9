//! Replaces personal values for display.

use std::collections::BTreeSet;

use envelope::json::Json;

use super::{PersonalValues, Scope};

const MASKED: &str = "[masked]";
/// A shorter value would be found inside unrelated words, so it is replaced only where it is the whole text.
const RECOGNISABLE_BYTES: usize = 4;

impl PersonalValues {
    /// No values yet, and the sensitivity that masking needs.
    pub fn for_masking() -> Self {
        Self::new(RECOGNISABLE_BYTES)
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
