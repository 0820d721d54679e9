//! Validates a user-supplied name, and converts it to the spellings that Rust, subjects and the inbox need.

use std::path::Path;

use cli_base::outcome::Failure;
use envelope::EventType;
use heck::{ToKebabCase, ToSnakeCase, ToUpperCamelCase};

/// Words that cannot name a module or a field.
const KEYWORDS: &str = "abstract as async await become box break const continue crate do dyn else enum extern false final fn for \
    gen if impl in let loop macro match mod move mut override priv pub ref return self static struct super trait true try type \
    typeof unsafe unsized use virtual where while yield";

/// Modules and crates that the generated code refers to.
const TAKEN: &str =
    "contracts core event events lib main mesh schemars serde serde_json sqlx std testkit tests tokio tracing uuid";

/// Types that an event's file refers to.
const IN_EVENT_FILE: [&str; 6] = ["Deserialize", "JsonSchema", "Option", "Serialize", "String", "Vec"];

/// A snake-case name that is valid as a module, a type and a subject token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Name(String);

impl Name {
    /// A clap value parser that accepts `send-mail`, `send_mail` and `SendMail` alike.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let snake = text.to_snake_case();
        let plain = text.chars().all(|character| character.is_ascii_alphanumeric() || "-_".contains(character));
        if !plain || !envelope::is_token(&snake) {
            return Err("begin with a letter, and use at most 32 letters, digits, - and _".to_owned());
        }
        if is_keyword(&snake) || TAKEN.split(' ').any(|taken| taken == snake) {
            return Err(format!("`{snake}` has a meaning in the generated code: choose another name"));
        }
        Ok(Self(snake))
    }

    /// Like [`Self::parse`], with the additional restrictions on an event's type name.
    pub(super) fn parse_event(text: &str) -> Result<Self, String> {
        let name = Self::parse(text)?;
        if IN_EVENT_FILE.contains(&name.camel().as_str()) {
            return Err(format!("`{}` has a meaning in the generated code: choose another name", name.camel()));
        }
        Ok(name)
    }

    /// Like [`Self::parse_event`], for a name that begins with a saga's.
    pub(super) fn of_saga_event(text: &str) -> anyhow::Result<Self> {
        let refusal = |why| Failure::usage(format!("rename the saga, whose event cannot be called {text}: {why}"));
        Self::parse_event(text).map_err(refusal)
    }

    /// The names for the type of another project's event, in order of preference. That event cannot be renamed, so its
    /// domain or its version is added where its name is reserved or taken.
    pub(super) fn candidates(event: &EventType, has_other_version: bool) -> impl Iterator<Item = Self> {
        let qualified = Self(format!("{}_{}", event.domain, event.name).to_snake_case());
        let suffix = if has_other_version { format!("_v{}", event.major) } else { String::new() };
        Self::parse_event(&event.name).into_iter().chain([qualified]).map(move |name| Self(name.0 + &suffix))
    }

    pub(super) fn snake(&self) -> &str {
        &self.0
    }

    pub(super) fn kebab(&self) -> String {
        self.0.to_kebab_case()
    }

    pub(super) fn camel(&self) -> String {
        self.0.to_upper_camel_case()
    }
}

/// Derives from the folder's name a project name that is valid as a Cargo package, a Docker image and a Kubernetes namespace.
pub(super) fn project_name(root: &Path) -> anyhow::Result<String> {
    let folder = root.file_name().unwrap_or_default().to_string_lossy().to_lowercase().replace("__", "-");
    let words = folder.split(|character: char| !character.is_ascii_alphanumeric() && character != '_');
    let name = words.map(|word| word.trim_matches('_')).filter(|word| !word.is_empty()).collect::<Vec<_>>().join("-");
    if name.starts_with(|first: char| first.is_ascii_lowercase()) && name.len() <= 63 {
        return Ok(name);
    }
    let rule = "choose a folder whose name begins with a letter and has at most 63 characters";
    Err(Failure::usage(format!("{} cannot name a project: {rule}", root.display())))
}

fn is_keyword(word: &str) -> bool {
    KEYWORDS.split(' ').any(|keyword| keyword == word)
}

/// The Rust identifier for a body field.
pub(super) fn ident(json_name: &str) -> String {
    let snake: String = json_name.to_snake_case().chars().filter(char::is_ascii).collect();
    let usable = snake.starts_with(|first: char| first.is_ascii_lowercase()) && !is_keyword(&snake);
    if usable { snake } else { format!("field_{snake}") }
}

/// The declaration of a body field with the type `kind`.
pub(super) fn declaration(ident: &str, json_name: &str, kind: &str) -> String {
    let rename = if ident == json_name { String::new() } else { format!("#[serde(rename = {json_name:?})]\n    ") };
    format!("{rename}pub {ident}: {kind}")
}
