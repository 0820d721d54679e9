//! The files of `web/`, built into the program: templates, the style sheet and the script.

use std::borrow::Cow;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::PathBuf;
use std::sync::LazyLock;

use axum::extract::Path;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use include_dir::{Dir, include_dir};
use minijinja::{AutoEscape, Environment, UndefinedBehavior, Value};

use super::format;

static EMBEDDED: Dir<'_> = include_dir!("$CARGO_MANIFEST_DIR/web");

const ASSETS: [(&str, &str); 3] = [
    ("observer.css", "text/css; charset=utf-8"),
    ("observer.js", "text/javascript; charset=utf-8"),
    ("icon.svg", "image/svg+xml"),
];

/// A debug build reads the files from this folder at every request, so that working on them needs no compiler.
static FOLDER: LazyLock<Option<PathBuf>> =
    LazyLock::new(|| std::env::var_os("OBSERVER_WEB_DIR").filter(|_| cfg!(debug_assertions)).map(PathBuf::from));

fn file(path: &str) -> Option<Cow<'static, str>> {
    match &*FOLDER {
        Some(folder) => std::fs::read_to_string(folder.join(path)).ok().map(Cow::Owned),
        None => EMBEDDED.get_file(path)?.contents_utf8().map(Cow::Borrowed),
    }
}

pub(super) fn render(template: &str, values: Value) -> Result<String, minijinja::Error> {
    static TEMPLATES: LazyLock<Environment<'static>> = LazyLock::new(environment);
    if FOLDER.is_some() {
        return environment().get_template(template)?.render(values);
    }
    TEMPLATES.get_template(template)?.render(values)
}

fn environment() -> Environment<'static> {
    let mut environment = Environment::new();
    environment.set_loader(|name| Ok(file(&format!("templates/{name}")).map(Cow::into_owned)));
    environment.set_auto_escape_callback(|_| AutoEscape::Html);
    environment.set_undefined_behavior(UndefinedBehavior::Strict);
    environment.add_filter("number", format::number);
    environment.add_filter("duration", format::duration);
    environment.add_filter("ago", format::ago);
    environment.add_filter("event_name", |event: &str| flows::display_name(event));
    environment.add_filter("json", |value: Value| serde_json::to_string_pretty(&value).unwrap_or_default());
    environment.add_function("is_dead_letter", |state: &str, reason: &str| flows::is_dead_letter(state, reason));
    environment.add_global("reason_chars_max", protocol::act::TEXT_CHARS_MAX);
    // The addresses of the assets change with their content, so browsers can keep them.
    let mut hasher = DefaultHasher::new();
    ASSETS.map(|(name, _)| file(&format!("assets/{name}"))).hash(&mut hasher);
    environment.add_global("assets_version", format!("{:x}", hasher.finish()));
    environment
}

pub(super) async fn asset(Path(name): Path<String>) -> Response {
    let known = ASSETS.iter().find(|(known, _)| *known == name);
    match known.and_then(|(name, media_type)| Some((*media_type, file(&format!("assets/{name}"))?))) {
        Some((media_type, text)) => {
            let kept = (header::CACHE_CONTROL, "private, max-age=31536000, immutable");
            ([(header::CONTENT_TYPE, media_type), kept], text).into_response()
        }
        None => StatusCode::NOT_FOUND.into_response(),
    }
}

#[cfg(test)]
mod tests {
    use minijinja::context;

    use super::*;

    #[test]
    fn values_are_escaped_and_a_misspelt_one_is_an_error() {
        let values = context! { key => "<a href=\"x\">" };
        assert_eq!(environment().render_str("{{ key }}", values.clone()).unwrap(), "&lt;a href=&quot;x&quot;&gt;");
        assert!(environment().render_str("{{ kye }}", values).is_err());
    }

    #[test]
    fn every_template_compiles_and_none_turns_escaping_off() {
        let environment = environment();
        for template in EMBEDDED.get_dir("templates").unwrap().files() {
            let name = template.path().file_name().unwrap().to_str().unwrap();
            environment.get_template(name).unwrap();
            let text = template.contents_utf8().unwrap().replace(' ', "");
            assert!(!text.contains("|safe") && !text.contains("autoescape"), "{name}");
        }
    }
}
