//! The languages that have a library.

use std::path::Path;

/// A language other than Rust for which Sagamesh has a library.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Language {
    /// TypeScript, on Node.js.
    TypeScript,
    /// Python 3.
    Python,
}

impl Language {
    /// The language of a service on a library, judged by its files and its command.
    pub fn of_service(service: &crate::Service) -> Option<Self> {
        let words = service.describe.as_ref()?.iter().map(Path::new);
        service.types.as_deref().into_iter().chain(words).find_map(|path| match path.file_stem()?.to_str()? {
            "python" | "python3" | "uv" | "poetry" => Some(Self::Python),
            "node" | "npm" | "npx" | "pnpm" | "yarn" => Some(Self::TypeScript),
            _ => Self::of_file(path),
        })
    }

    /// The language of a source file, judged by its extension.
    pub fn of_file(path: &Path) -> Option<Self> {
        [Self::TypeScript, Self::Python].into_iter().find(|it| path.extension() == Some(it.extension().as_ref()))
    }

    /// Its spelling in `--language`, which also names its folders in `libraries/` and `templates/`.
    pub fn name(self) -> &'static str {
        match self {
            Self::TypeScript => "typescript",
            Self::Python => "python",
        }
    }

    /// The extension of its source files, without the dot.
    pub fn extension(self) -> &'static str {
        match self {
            Self::TypeScript => "ts",
            Self::Python => "py",
        }
    }
}
